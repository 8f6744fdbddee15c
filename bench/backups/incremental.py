"""Compare Matriarch's incremental backups with PostgreSQL's own, on the shipped PostgreSQL version.

    python3 bench/backups/incremental.py [--size 1] [--touched 2] [--json]

It needs root, for the file system of the PostgreSQL image.

A filled server is backed up in full, some per cent of its rows are changed at random, and it is backed up again; then
the chain is restored. Ours stores encrypted in a real S3 server over TLS; the peer is `pg_basebackup --incremental`
into a folder of plain files, and `pg_combinebackup`, which is less work: nothing is compressed, encrypted or sent.
pgBackRest is measured by bench/backup.py (`--parts incremental`).
The cost of WAL summaries is the summarizer's CPU time per GB of WAL. The last line is JSON, in which `error` explains
an aborted run.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a script, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.backups.incremental")

import argparse
import json
import os
import shutil
import stat
import tempfile
import time
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from bench.backups.peers import KEY, bytes_in, files_in
from bench.common.commandline import AbortCatcher, positive
from bench.common.timed import GB, HEAD, Run, timed
from dev.containers import rootfs
from dev.host import DevError
from dev.machine.privileges import need_privileges
from dev.servers import s3
from tests.postgres.backup.bed import Postgres, install_tools
from tests.postgres.pgbox import _ENTER

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_ROW_BYTES = 200  # bytes of a row and its index entry
_FILL = """CREATE TABLE orders AS SELECT i AS id, i % 10000 AS customer,
    'customer-' || i % 50000 || '@example.org' AS email,
    'Order number ' || i || ' of the ' || (ARRAY['red', 'green', 'blue', 'yellow'])[i % 4 + 1]
    || ' widgets, to be delivered to street ' || i % 997 AS note, md5(i::text) AS h
    FROM generate_series(1, {rows}) i"""


def parser() -> argparse.ArgumentParser:
    cli = argparse.ArgumentParser(
        prog="bench/backups/incremental.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    cli.add_argument("--size", type=float, default=1.0, help="GB (10^9 bytes) of tables; default: 1")
    cli.add_argument("--touched", type=float, default=2.0, help="percentage of the rows to change")
    cli.add_argument("--jobs", type=positive, default=2)
    cli.add_argument("--json", action="store_true", help="print only JSON on stdout")
    return cli


def tools(folder: Path) -> None:
    root = rootfs.ensure().path
    folder.mkdir()
    install_tools(root, folder)
    for name in ("pg_combinebackup",):
        program = f"/usr/lib/postgresql/17/bin/{name}"
        (folder / name).write_text(_ENTER.format(python=sys.executable, root=str(root), program=program))
        (folder / name).chmod((folder / name).stat().st_mode | stat.S_IXUSR)
    os.environ["PATH"] = f"{folder}:{os.environ['PATH']}"


def change(server: Postgres, rows: int, per_cent: float) -> None:
    """Update scattered ranges of 200 rows, to resemble a day of application writes."""
    every = round(200 * 100 / per_cent)
    server.sql(f"UPDATE orders SET customer = customer + 1 WHERE id % {every} < 200", "CHECKPOINT")


def summarizer(server: Postgres) -> tuple[float, int, int]:
    """Return the WAL summarizer's CPU seconds, the bytes of WAL written, and the bytes of summaries."""
    (pid,) = server.sql("SELECT summarizer_pid FROM pg_get_wal_summarizer_state()")[0]
    (wal,) = server.sql("SELECT pg_current_wal_insert_lsn() - '0/0'::pg_lsn")[0]
    # The server has its own user namespace but no PID namespace, so the PID is valid on the host.
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    cpu = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return cpu, int(wal), bytes_in(server.folder / "data" / "pg_wal" / "summaries")


class Ours:
    def __init__(self, store: s3.S3Server, server: Postgres, jobs: int, level: int = 1) -> None:
        self._server = server
        self._jobs = ["--jobs", str(jobs)]
        self._level = ["--level", str(level)]
        self._where = ["--store", "s3://ours/c", "--endpoint", store.endpoint]
        self._bucket = Path(store.folder) / "data" / "ours"
        store.make_bucket("ours")
        self._environment = {
            "BACKUP_ENCRYPTION_KEY": KEY,
            "AWS_ACCESS_KEY_ID": store.access_key,
            "AWS_SECRET_ACCESS_KEY": store.secret_key,
            "AWS_REGION": s3.REGION,
            "AWS_CA_BUNDLE": str(store.ca_file),
        }

    def _run(self, name: str, *words: str) -> Run:
        before = bytes_in(self._bucket)
        run = timed(name, [sys.executable, "-m", "matriarch.cli.main", *words, *self._where], self._environment)
        return replace(run, stored=bytes_in(self._bucket) - before)

    def backup(self, name: str) -> Run:
        data = str(self._server.folder / "data")
        flags = ["--method", "physical", "--incremental", "--pgdata", data, "--url", self._server.url()]
        return self._run(name, "backup", *flags, *self._jobs, *self._level)

    def restore(self, name: str, to: Path) -> Run:
        return self._run(name, "restore", "--to-directory", str(to), *self._jobs)


def theirs(server: Postgres, name: str, to: Path, parent: Path | None) -> Run:
    flags = [] if parent is None else [f"--incremental={parent}/backup_manifest"]
    words = ["pg_basebackup", "-D", str(to), "-d", f"host={server.folder} user=postgres", "-c", "fast", *flags]
    run = timed(name, ["sh", "-c", 'exec "$@" && sync', "sh", *words])
    return replace(run, stored=bytes_in(to))


@dataclass(slots=True)
class Measured:
    """The results so far, which are kept if a later run fails."""

    runs: list[Run] = field(default_factory=list)
    size: int = 0  # bytes of the server's files
    figures: dict[str, float] = field(default_factory=dict)


@contextmanager
def populated_server(folder: Path, size: float) -> Iterator[tuple[Postgres, int]]:
    """Yield a server with WAL summarization and a table of `size` GB, and the table's row count."""
    server = Postgres(folder).create()
    try:
        server.sql(
            "ALTER SYSTEM SET summarize_wal = on",
            "ALTER SYSTEM SET max_wal_size = '2GB'",
            "SELECT pg_reload_conf()",
            "CHECKPOINT",
        )
        rows = max(1000, round(size * GB / _ROW_BYTES))
        server.sql(_FILL.format(rows=rows), "CREATE INDEX ON orders (id)", "VACUUM ANALYZE orders", "CHECKPOINT")
        recycle_wal(server)
        yield server, rows
    finally:
        server.stop()


def recycle_wal(server: Postgres) -> None:
    """Summarize and recycle the WAL of the initial load. Otherwise the first backup's checkpoint would pay for it."""
    deadline = time.monotonic() + 120
    is_summarized = "SELECT summarized_lsn >= redo_lsn FROM pg_get_wal_summarizer_state(), pg_control_checkpoint()"
    while not server.sql(is_summarized)[0][0]:
        if time.monotonic() > deadline:
            raise DevError("the WAL summarizer did not reach the last checkpoint")
        time.sleep(0.2)
    server.sql("CHECKPOINT")


def measure(args: argparse.Namespace, folder: Path, results: Measured) -> None:
    """Run the benchmark, adding to `results` after each step."""
    tools(folder / "bin")
    with s3.temporary(folder / "s3", tls=True) as store, populated_server(folder / "p", args.size) as (server, rows):
        results.size = files_in(server.folder / "data")
        matriarch = Ours(store, server, args.jobs)
        results.runs.append(full := matriarch.backup("Matriarch, full"))
        results.runs.append(their_full := theirs(server, "pg_basebackup, full", folder / "f", None))
        before = summarizer(server)
        change(server, rows, args.touched)
        results.runs.append(increment := matriarch.backup("Matriarch, incremental"))
        results.runs.append(their_increment := theirs(server, "pg_basebackup, incremental", folder / "i", folder / "f"))
        results.figures.update(backup_figures(full, increment, their_full, their_increment))
        results.figures.update(summary_figures(before, summarizer(server)))
        results.runs.append(restore := matriarch.restore("Matriarch, restore of the chain", folder / "r"))
        combine = ["pg_combinebackup", str(folder / "f"), str(folder / "i"), "-o", str(folder / "c")]
        results.runs.append(combined := timed("pg_combinebackup", combine))
        check_same_files(folder / "r", folder / "c")
        results.figures["restore_vs_pg_combinebackup"] = round(combined.seconds / restore.seconds, 2)


def backup_figures(full: Run, increment: Run, their_full: Run, their_increment: Run) -> dict[str, float]:
    """Compare the incremental backups with the full ones and with each other."""
    return {
        "size_vs_full": round(increment.stored / full.stored, 3),
        "time_vs_full": round(increment.seconds / full.seconds, 3),
        "their_size_vs_full": round(their_increment.stored / their_full.stored, 3),
        "their_time_vs_full": round(their_increment.seconds / their_full.seconds, 3),
        "incremental_vs_pg_basebackup": round(their_increment.seconds / increment.seconds, 2),
    }


def summary_figures(before: tuple[float, int, int], after: tuple[float, int, int]) -> dict[str, float]:
    """Compute the cost of WAL summaries from two samples of `summarizer`."""
    cpu, wal, summary_bytes = (now - then for then, now in zip(before, after, strict=True))
    written = wal / GB
    return {
        "wal_gb": round(written, 3),
        "summarizer_cpu_s_per_gb_of_wal": round(cpu / written, 2),
        "summary_kb_per_gb_of_wal": round(summary_bytes / 1000 / written, 1),
    }


def check_same_files(restored: Path, reference: Path) -> None:
    """Exit unless our restore has every non-empty relation file of the reference."""
    names = {str(p.relative_to(reference)) for p in reference.glob("base/*/[0-9]*") if p.stat().st_size}
    if lost := [n for n in sorted(names) if not (restored / n).exists()]:
        sys.exit(f"the restored chain lacks {lost[0]}")


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    args = parser().parse_args(arguments)
    load = os.getloadavg()[0]
    results = Measured()
    with AbortCatcher("incremental") as ended:
        need_privileges("the postgres image's root file system")
        with tempfile.TemporaryDirectory(prefix="incr", dir="/tmp", ignore_cleanup_errors=True) as name:
            Path(name).chmod(0o755)
            measure(args, Path(name), results)
            shutil.rmtree(name, ignore_errors=True)
    size = results.size
    if not args.json:
        print(f"{size / GB:.2f} GB of files, {args.touched} % touched, {args.jobs} threads, {os.cpu_count()} CPUs,")
        print(f"load {load:.1f} to {os.getloadavg()[0]:.1f}\n")
        print("\n".join([HEAD, *(run.row(size) for run in results.runs)]))
    print(json.dumps({**results.figures, "gigabytes": round(size / GB, 2), "load": round(load, 1), **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
