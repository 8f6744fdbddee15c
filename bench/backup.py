"""How fast backups and restores are, and what they cost, against pgBackRest, barman-cloud and pg_dump in one run.

    python3 bench/backup.py                    4 GB, some minutes; as root on Debian 12
    python3 bench/backup.py --size 0.2 --json

Runs from a fresh clone: makes the project's environment and installs PostgreSQL 15, pgBackRest and openssl where they
are missing. Half of the data is pgbench's, half rows as applications have them. All store in one real S3 server on this
machine over TLS (the pipeline of pg_dump: in a file), encrypted, with --jobs threads or processes each. The peers take
turns; of several rounds the medians count. Progress goes to stderr. The last line of stdout is one JSON object; its
ratios of speed are above 1 where Matriarch is faster, and its ratios of size below 1 where Matriarch stores less;
`logical_vs_pgdump_alone` is our time over that of pg_dump to /dev/null. The WAL archive is measured by itself, on the
PostgreSQL that ships (bench/backups/wal_archive.py), the peers' on the PostgreSQL that they know. barman-cloud encrypts
nothing, and is measured once, as are the restores onto what is there (`--parts delta`, bench/backups/delta_restore.py)
and incremental backups (`--parts incremental`, bench/backups/incremental_peers.py). Those are made of one PostgreSQL
17, with a table of at most 2 GB. When something fails, `error` says what, beside the figures of what was measured
before.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, perhaps by a Python that has nothing of what is imported below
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
from bench.backups.peers import Bed, files_in, server, warm
from bench.common.commandline import Ended, positive
from bench.common.timed import GB, HEAD, Run, middle
from dev.host import DevError
from dev.machine.privileges import need_privileges
from dev.servers import s3
from matriarch.common.errors import MatriarchError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

PARTS = ("physical", "delta", "logical", "barman", "incremental", "wal", "walpeers")
OURS = "ours"
THEIRS = "gz"
THEIRS_ZSTD = "zst"


ALWAYS = {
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
"""Keys that the last line has for a part that was asked for; null where it failed."""


def parser() -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(
        prog="bench/backup.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    made.add_argument("--size", type=float, default=4.0, help="at least so many GB (10^9 bytes) of files; default: 4")
    made.add_argument(
        "--parts", nargs="+", choices=PARTS, default=PARTS, help="physical has the restores with it; all by default"
    )
    made.add_argument("--rounds", type=positive, default=1)
    made.add_argument("--jobs", type=positive, default=2, help="threads or processes of each")
    made.add_argument("--level", type=int, default=1, help="of zstd, ours and pgBackRest's")
    made.add_argument("--segments", type=positive, default=200, help="of WAL to archive")
    made.add_argument(
        "--blocks-only", action="store_true", help="incremental: compare only with repo-block, and restore nothing"
    )
    made.add_argument("--zstd-only", action="store_true", help="skip pgBackRest's slow default, gzip")
    made.add_argument("--json", action="store_true", help="nothing but JSON on stdout")
    return made


def physical(bed: Bed, rounds: int, *, gzip: bool) -> Iterator[dict[str, tuple[Run, Run]]]:
    """Backup and restore of each peer: after each round the medians until then."""
    found: dict[str, list[tuple[Run, Run]]] = defaultdict(list)
    for _ in range(rounds):
        found[OURS].append(bed.our_physical())
        if gzip:
            found[THEIRS].append(bed.pgbackrest("gz", None))
        found[THEIRS_ZSTD].append(bed.pgbackrest("zst", bed.level))
        yield {name: (middle([b for b, _ in pairs]), middle([r for _, r in pairs])) for name, pairs in found.items()}


def logical(bed: Bed, rounds: int) -> Iterator[tuple[Run, Run, Run]]:
    """Ours, pg_dump alone, and the pipeline: after each round the medians until then."""
    runs = []
    for _ in range(rounds):
        runs.append((bed.our_logical(), bed.pg_dump(), bed.pipeline()))
        ours, alone, pipeline = ([r[n] for r in runs] for n in range(3))
        yield middle(ours), middle(alone), middle(pipeline)


def physical_figures(found: dict[str, tuple[Run, Run]]) -> dict[str, float]:
    backup, restore = found[OURS]
    zstd, zstd_restore = found[THEIRS_ZSTD]
    return {
        **({"physical_vs_pgbackrest": round(found[THEIRS][0].seconds / backup.seconds, 2)} if THEIRS in found else {}),
        "physical_vs_pgbackrest_zstd": round(zstd.seconds / backup.seconds, 2),
        "restore_vs_pgbackrest": round(zstd_restore.seconds / restore.seconds, 2),
        "physical_size_ratio": round(backup.stored / zstd.stored, 3),
    }


def logical_figures(ours: Run, alone: Run, pipeline: Run) -> dict[str, float]:
    if ours.stored < pipeline.stored / 4:
        raise DevError(f"the logical backup stored {ours.stored} bytes: that can't be all of the data")
    return {
        "logical_vs_pgdump_alone": round(ours.seconds / alone.seconds, 2),
        "logical_vs_pipeline": round(pipeline.seconds / ours.seconds, 2),
        "logical_size_ratio": round(ours.stored / pipeline.stored, 3),
    }


@dataclass(slots=True)
class Measured:
    """What is known so far: each part is added when it is over, and stays when a later one fails."""

    runs: dict[str, list[Run]] = field(default_factory=dict)  # by part
    size: int = 0  # bytes of the server's files
    changed: int = 0  # the same of the server whose increments are measured
    figures: dict[str, float] = field(default_factory=dict)
    archiver: int = 0  # the most MiB that it had
    failed: dict[str, str] = field(default_factory=dict)  # by part: why

    @contextlib.contextmanager
    def part(self, name: str) -> Iterator[None]:
        """What ends one part early ends no other."""
        try:
            yield
        except (DevError, MatriarchError, OSError, subprocess.SubprocessError, SystemExit) as error:
            if isinstance(error, SystemExit) and not isinstance(error.code, str):
                raise  # a signal; with words it is a program that failed
            self.failed[name] = str(error)[:500]
            print(f"backup: {name}: {error}", file=sys.stderr, flush=True)


def measure(args: argparse.Namespace, folder: Path, known: Measured) -> None:
    """All kinds of backup, and the peers' WAL."""
    with s3.temporary(folder / "s3", tls=True) as store:
        if set(args.parts) - {"wal", "incremental"}:
            with server(folder / "pg", round(args.size * GB)) as data:
                bed = Bed(folder / "pg", data, store, args.jobs, args.level)
                known.size = files_in(data)
                warm(folder / "warm", known.size)
                beside(args, bed, known)
        if "incremental" in args.parts:
            # Last: the programs of another PostgreSQL come first on the path from here on.
            with known.part("incremental"):
                for size, some, ratios in incremental_peers.measure(
                    store, folder / "i", args.size, args.jobs, args.level, args.blocks_only, args.zstd_only
                ):
                    known.changed = size
                    known.runs.setdefault("incremental", []).extend(some)
                    known.figures.update(ratios)


def beside(args: argparse.Namespace, bed: Bed, known: Measured) -> None:
    """What is measured on the PostgreSQL that the peers of Debian 12 know."""
    runs = known.runs
    figures = known.figures
    if "physical" in args.parts:
        with known.part("physical"):
            for found in physical(bed, args.rounds, gzip=not args.zstd_only):
                runs["physical"] = [run for pair in found.values() for run in pair]
                figures.update(physical_figures(found))
    if "delta" in args.parts:
        with known.part("delta"):
            for some, ratios in delta_restore.measure(bed):
                runs.setdefault("delta", []).extend(some)
                figures.update(ratios)
    if "logical" in args.parts:
        with known.part("logical"):
            for three in logical(bed, args.rounds):
                runs["logical"] = list(three)
                figures.update(logical_figures(*three))
    if "barman" in args.parts:
        with known.part("barman"):
            runs["barman"] = list(barman.physical(bed))
            if "physical" in runs:
                names = ("physical_vs_barman", "restore_vs_barman")
                for name, theirs, ours in zip(names, runs["barman"], runs["physical"], strict=False):
                    figures[name] = round(theirs.seconds / ours.seconds, 2)
    if "walpeers" in args.parts:
        with known.part("walpeers"):
            for name, rate in wal_peers.measure(bed, args.segments):
                figures[name] = rate


def everything(args: argparse.Namespace, known: Measured) -> None:
    """All parts that are asked for."""
    need_privileges("a PostgreSQL of the user postgres")
    if set(args.parts) - {"wal"}:
        with tempfile.TemporaryDirectory(prefix="bench", dir="/tmp", ignore_cleanup_errors=True) as name:
            folder = Path(name)
            folder.chmod(0o755)  # PostgreSQL's user has to get to its own
            for inner in ("pg", "i"):
                (folder / inner).mkdir()
            measure(args, folder, known)
    if "wal" in args.parts:
        print("Matriarch, WAL: PostgreSQL and its backlog", file=sys.stderr, flush=True)
        with known.part("wal"):
            found = wal_archive.measure(args.segments, args.level)
            known.figures["wal_segments_per_s"] = found["wal_segments_per_s"]
            known.figures["wal_cpu_s_per_segment"] = found["cpu_s_per_segment"]
            known.archiver = round(found["peak_memory_mib"])


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    args = parser().parse_args(arguments)
    load = os.getloadavg()[0]
    known = Measured()
    with Ended("backup") as ended:
        everything(args, known)
    size = known.size or known.changed
    runs = [run for some in known.runs.values() for run in some]
    peaks = [run.peak >> 20 for run in runs if run.name.startswith("Matriarch")]
    if not args.json:
        print(
            f"{size / GB:.2f} GB of files, {args.jobs} threads or processes, zstd {args.level}, rounds {args.rounds},"
        )
        print(f"{os.cpu_count()} processors, {platform.machine()}, load {load:.1f} to {os.getloadavg()[0]:.1f}\n")
        if runs:
            sizes = {part: known.changed if part == "incremental" else size for part in known.runs}
            print("\n".join([HEAD, *(run.row(sizes[part]) for part, some in known.runs.items() for run in some)]))
    print(
        json.dumps(
            {
                **{name: None for part in args.parts for name in ALWAYS.get(part, ())},
                **known.figures,
                "peak_memory_mib": max([*peaks, known.archiver]),
                "gigabytes": round(size / GB, 2),
                "load": round(load, 1),
                **({"failed": known.failed} if known.failed else {}),
                **ended.why,
            }
        )
    )
    return ended.code or int(bool(known.failed))


if __name__ == "__main__":
    sys.exit(main())
