"""Compare the speed and cost of backups and restores with pgBackRest, barman-cloud and pg_dump in one run.

    python3 bench/backup.py                    4 GB, some minutes; as root on Debian 12
    python3 bench/backup.py --size 0.2 --json

Runs from a fresh clone: it creates the project's environment and installs PostgreSQL 15, pgBackRest and openssl if
necessary. Half of the data comes from pgbench, and half resembles application rows. Each tool writes encrypted data
over TLS to one real S3 server on this machine, with --jobs threads or processes. The exceptions are the pg_dump
pipeline, which writes a file, and barman-cloud, which does not encrypt.

The tools alternate, and the median of the rounds is reported. barman-cloud, delta restores (`--parts delta`,
bench/backups/delta_restore.py) and incremental backups (`--parts incremental`, bench/backups/incremental_peers.py) are
measured only once. The incremental backups share one PostgreSQL 17 with a table of at most 2 GB. Matriarch's WAL
archiving is measured on the shipped PostgreSQL (bench/backups/wal_archive.py), and the peers' on a version that they
support.

Progress goes to stderr. The last line of stdout is a JSON object. Speed ratios above 1 and size ratios below 1 favour
Matriarch, except that `logical_vs_pgdump_alone` is Matriarch's time divided by that of pg_dump to /dev/null. After a
failure, the object has `error` and the results so far.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a script, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parent.parent)
    from bench.environment import enter

    enter("bench.backup", also=("peers",))

import argparse
import contextlib
import json
import os
import platform
import subprocess
import tempfile
from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from bench.backups import barman, delta_restore, incremental_peers, wal_archive, wal_peers
from bench.backups.peers import BackupEnvironment, files_in, server, warm
from bench.common.commandline import AbortCatcher, positive
from bench.common.timed import GB, HEAD, Run, median_run
from dev.host import DevError
from dev.machine.privileges import need_privileges
from dev.servers import s3
from matriarch.common.errors import MatriarchError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

PARTS = ("physical", "delta", "logical", "barman", "incremental", "wal", "walpeers")
MATRIARCH = "ours"
PGBACKREST_GZIP = "gz"
PGBACKREST_ZSTD = "zst"


RESULT_KEYS = {
    "physical": (
        "physical_vs_pgbackrest",
        "physical_vs_pgbackrest_zstd",
        "restore_vs_pgbackrest",
        "physical_size_ratio",
    ),
    "logical": ("logical_vs_pgdump_alone", "logical_vs_pipeline", "logical_size_ratio"),
    "incremental": ("incremental_vs_pgbackrest",),
    "wal": ("wal_segments_per_s",),
}
"""The keys that the JSON result always has for a requested part. They are null if the part failed."""


def parser() -> argparse.ArgumentParser:
    cli = argparse.ArgumentParser(
        prog="bench/backup.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    cli.add_argument("--size", type=float, default=4.0, help="minimum data size in GB (10^9 bytes); default: 4")
    cli.add_argument(
        "--parts", nargs="+", choices=PARTS, default=PARTS, help="physical includes the restores; all by default"
    )
    cli.add_argument("--rounds", type=positive, default=1)
    cli.add_argument("--jobs", type=positive, default=2, help="threads or processes per tool")
    cli.add_argument("--level", type=int, default=1, help="zstd level for Matriarch and pgBackRest")
    cli.add_argument("--segments", type=positive, default=200, help="WAL segments to archive")
    cli.add_argument(
        "--blocks-only", action="store_true", help="incremental: compare only with repo-block, and restore nothing"
    )
    cli.add_argument("--zstd-only", action="store_true", help="skip pgBackRest's slow default, gzip")
    cli.add_argument("--json", action="store_true", help="print only JSON on stdout")
    return cli


def physical(bed: BackupEnvironment, rounds: int, *, gzip: bool) -> Iterator[dict[str, tuple[Run, Run]]]:
    """Back up and restore with each tool. Yield the running medians after each round."""
    runs: dict[str, list[tuple[Run, Run]]] = defaultdict(list)
    for _ in range(rounds):
        runs[MATRIARCH].append(bed.our_physical())
        if gzip:
            runs[PGBACKREST_GZIP].append(bed.pgbackrest("gz", None))
        runs[PGBACKREST_ZSTD].append(bed.pgbackrest("zst", bed.level))
        yield {name: _median_backup_and_restore(pairs) for name, pairs in runs.items()}


def _median_backup_and_restore(pairs: list[tuple[Run, Run]]) -> tuple[Run, Run]:
    backups = [backup for backup, _ in pairs]
    restores = [restore for _, restore in pairs]
    return median_run(backups), median_run(restores)


def logical(bed: BackupEnvironment, rounds: int) -> Iterator[tuple[Run, Run, Run]]:
    """Run Matriarch, pg_dump alone and the pipeline. Yield the running medians after each round."""
    matriarch_runs = []
    pg_dump_runs = []
    pipeline_runs = []
    for _ in range(rounds):
        matriarch_runs.append(bed.our_logical())
        pg_dump_runs.append(bed.pg_dump())
        pipeline_runs.append(bed.pipeline())
        yield median_run(matriarch_runs), median_run(pg_dump_runs), median_run(pipeline_runs)


def physical_figures(found: dict[str, tuple[Run, Run]]) -> dict[str, float]:
    backup, restore = found[MATRIARCH]
    zstd, zstd_restore = found[PGBACKREST_ZSTD]
    ratios: dict[str, float] = {}
    if PGBACKREST_GZIP in found:
        gzip, _ = found[PGBACKREST_GZIP]
        ratios["physical_vs_pgbackrest"] = round(gzip.seconds / backup.seconds, 2)
    return ratios | {
        "physical_vs_pgbackrest_zstd": round(zstd.seconds / backup.seconds, 2),
        "restore_vs_pgbackrest": round(zstd_restore.seconds / restore.seconds, 2),
        "physical_size_ratio": round(backup.stored / zstd.stored, 3),
    }


def logical_figures(ours: Run, alone: Run, pipeline: Run) -> dict[str, float]:
    if ours.stored < pipeline.stored / 4:
        raise DevError(f"the logical backup stored {ours.stored} bytes, too few to hold all the data")
    return {
        "logical_vs_pgdump_alone": round(ours.seconds / alone.seconds, 2),
        "logical_vs_pipeline": round(pipeline.seconds / ours.seconds, 2),
        "logical_size_ratio": round(ours.stored / pipeline.stored, 3),
    }


@dataclass(slots=True)
class Measured:
    """The results so far. Completed parts are kept if a later one fails."""

    runs: dict[str, list[Run]] = field(default_factory=dict)  # by part
    size: int = 0  # bytes of the server's files
    changed: int = 0  # bytes of the server used for incremental backups
    figures: dict[str, float] = field(default_factory=dict)
    archiver: int = 0  # peak memory in MiB
    failed: dict[str, str] = field(default_factory=dict)  # error message by part

    @contextlib.contextmanager
    def part(self, name: str) -> Iterator[None]:
        """Record a failure of this part, and let the other parts run."""
        try:
            yield
        except (DevError, MatriarchError, OSError, subprocess.SubprocessError, SystemExit) as error:
            if isinstance(error, SystemExit) and not isinstance(error.code, str):
                raise  # a numeric code means a signal, and a message means a failed program
            self.failed[name] = str(error)[:500]
            print(f"backup: {name}: {error}", file=sys.stderr, flush=True)


def measure(args: argparse.Namespace, folder: Path, results: Measured) -> None:
    """Measure all kinds of backup, and the peers' WAL archiving."""
    with s3.temporary(folder / "s3", tls=True) as store:
        if set(args.parts) - {"wal", "incremental"}:
            with server(folder / "pg", round(args.size * GB)) as data:
                bed = BackupEnvironment(folder / "pg", data, store, args.jobs, args.level)
                results.size = files_in(data)
                warm(folder / "warm", results.size)
                measure_on_postgresql_15(args, bed, results)
        if "incremental" in args.parts:
            # This runs last, because it puts another PostgreSQL version first on PATH.
            with results.part("incremental"):
                for size, part_runs, ratios in incremental_peers.measure(
                    store, folder / "i", args.size, args.jobs, args.level, args.blocks_only, args.zstd_only
                ):
                    results.changed = size
                    results.runs.setdefault("incremental", []).extend(part_runs)
                    results.figures.update(ratios)


def measure_on_postgresql_15(args: argparse.Namespace, bed: BackupEnvironment, results: Measured) -> None:
    """Run the parts that use PostgreSQL 15, which the peers in Debian 12 support."""
    runs = results.runs
    figures = results.figures
    if "physical" in args.parts:
        with results.part("physical"):
            for found in physical(bed, args.rounds, gzip=not args.zstd_only):
                runs["physical"] = [run for pair in found.values() for run in pair]
                figures.update(physical_figures(found))
    if "delta" in args.parts:
        with results.part("delta"):
            for part_runs, ratios in delta_restore.measure(bed):
                runs.setdefault("delta", []).extend(part_runs)
                figures.update(ratios)
    if "logical" in args.parts:
        with results.part("logical"):
            for medians in logical(bed, args.rounds):
                runs["logical"] = list(medians)
                figures.update(logical_figures(*medians))
    if "barman" in args.parts:
        with results.part("barman"):
            runs["barman"] = list(barman.physical(bed))
            if "physical" in runs:
                names = ("physical_vs_barman", "restore_vs_barman")
                for name, barman_run, matriarch_run in zip(names, runs["barman"], runs["physical"], strict=False):
                    figures[name] = round(barman_run.seconds / matriarch_run.seconds, 2)
    if "walpeers" in args.parts:
        with results.part("walpeers"):
            for name, rate in wal_peers.measure(bed, args.segments):
                figures[name] = rate


def measure_all(args: argparse.Namespace, results: Measured) -> None:
    """Run all requested parts."""
    need_privileges("a PostgreSQL of the user postgres")
    if set(args.parts) - {"wal"}:
        with tempfile.TemporaryDirectory(prefix="bench", dir="/tmp", ignore_cleanup_errors=True) as name:
            folder = Path(name)
            folder.chmod(0o755)  # the postgres user must be able to reach its data directory
            for inner in ("pg", "i"):
                (folder / inner).mkdir()
            measure(args, folder, results)
    if "wal" in args.parts:
        print("Matriarch, WAL: PostgreSQL and its backlog", file=sys.stderr, flush=True)
        with results.part("wal"):
            wal_results = wal_archive.measure(args.segments, args.level)
            results.figures["wal_segments_per_s"] = wal_results["wal_segments_per_s"]
            results.figures["wal_cpu_s_per_segment"] = wal_results["cpu_s_per_segment"]
            results.archiver = round(wal_results["peak_memory_mib"])


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    args = parser().parse_args(arguments)
    load = os.getloadavg()[0]
    results = Measured()
    with AbortCatcher("backup") as ended:
        measure_all(args, results)
    size = results.size or results.changed
    runs = [run for part_runs in results.runs.values() for run in part_runs]
    peaks = [run.peak >> 20 for run in runs if run.name.startswith("Matriarch")]
    if not args.json:
        print(
            f"{size / GB:.2f} GB of files, {args.jobs} threads or processes, zstd {args.level}, rounds {args.rounds},"
        )
        print(f"{os.cpu_count()} CPUs, {platform.machine()}, load {load:.1f} to {os.getloadavg()[0]:.1f}\n")
        if runs:
            print(HEAD)
            for part, part_runs in results.runs.items():
                part_size = results.changed if part == "incremental" else size
                for run in part_runs:
                    print(run.row(part_size))
    print(
        json.dumps(
            {
                **{name: None for part in args.parts for name in RESULT_KEYS.get(part, ())},
                **results.figures,
                "peak_memory_mib": max([*peaks, results.archiver]),
                "gigabytes": round(size / GB, 2),
                "load": round(load, 1),
                **({"failed": results.failed} if results.failed else {}),
                **ended.why,
            }
        )
    )
    return ended.code or int(bool(results.failed))


if __name__ == "__main__":
    sys.exit(main())
