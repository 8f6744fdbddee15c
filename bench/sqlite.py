"""Compare SQLite backup, the move to PostgreSQL and migrations with Litestream, pgloader and Prisma's CLI in one run.

    python3 bench/sqlite.py                                  300 MB, some minutes; as root on Debian 12
    python3 bench/sqlite.py --size-mb 3000 --no-peers --only backup verified-move      time and memory at 3 GB

Runs from a fresh clone, and installs or builds what is missing. Every program is started as users start it, and its
result is checked. Progress goes to stderr. The last line of stdout is a JSON object whose ratios are above 1 where
Matriarch is faster. Memory is the peak of a command's whole process tree, without the PostgreSQL server.

Both backups go to a local directory. Matriarch also encrypts and verifies; Litestream does neither. Both moves load an
existing schema with its indexes and foreign keys. The migrations run on PostgreSQL, Prisma's on its WebAssembly
schema engine (see dev/migration_tools/prisma.py).
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, perhaps by a Python that lacks what is imported below
    sys.path[0] = str(Path(__file__).resolve().parent.parent)
    from bench.environment import enter

    enter("bench.sqlite", also=("pgloader",))

import argparse
import contextlib
import json
import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

import apsw

from bench.backups.peers import BIN, KEY, bytes_in
from bench.common.commandline import AbortCatcher, positive
from bench.common.peak_memory import measure
from bench.common.timed import Run
from bench.migrations import sqlite_data
from dev.host import DevError, run, say
from dev.machine.ports import free_port
from dev.machine.privileges import need_privileges
from dev.migration_tools import prisma
from dev.toolchain import programs

PARTS = ("backup", "move", "verified-move", "migrate")
MIGRATIONS = 400
MEMORY_GOAL_MIB = 128
COMPARISONS = {
    "backup_vs_litestream": ("Matriarch backup", "Litestream snapshot", 1.5),
    "restore_vs_litestream": ("Matriarch restore", "Litestream restore", 1.5),
    "move_vs_pgloader": ("Matriarch move, no verification", "pgloader", 2.0),
    "verified_move_vs_pgloader": ("Matriarch move", "pgloader", 1.5),
    "migrate_vs_prisma": ("Matriarch migrate deploy", "Prisma migrate deploy", 2.0),
}
"""Each ratio with our run, the peer's run and the goal."""

Totals = list[tuple[int, ...]]


@dataclass
class Benchmark:
    """The measurements of one run. All files are below `folder`."""

    folder: Path
    with_peers: bool
    runs: dict[str, Run] = field(default_factory=dict)
    totals: Totals = field(default_factory=list)
    size: int = 0

    @property
    def database(self) -> Path:
        return self.folder / "app.db"

    def generate(self, size: int) -> None:
        say(f"generating {size / 1e6:.0f} MB")
        sqlite_data.write_database(self.database, size)
        self.size = self.database.stat().st_size
        self.totals = sqlite_totals(self.database)

    def backup(self) -> None:
        store = self.folder / "store"
        restored = self.folder / "restored.db"
        store.mkdir()
        self._matriarch("Matriarch backup", "backup", "--url", f"file:{self.database}", "--store", store)
        self._matriarch("Matriarch restore", "restore", "--store", store, "--to", f"file:{restored}")
        self._check_restore("Matriarch backup", store, restored)
        if self.with_peers:
            litestream = programs.ensure("litestream")
            copy = shutil.copy(self.database, self.folder / "copy.db")  # Litestream adds tables to its source
            self._measure("Litestream snapshot", litestream, "replicate", "-once", copy, f"file://{store}")
            self._measure("Litestream restore", litestream, "restore", "-o", restored, f"file://{store}")
            self._check_restore("Litestream snapshot", store, restored)

    def move(self, port: int, *, also_unverified: bool) -> None:
        source = f"file:{self.database}"
        unverified = [("Matriarch move, no verification", ["--no-verify"])] if also_unverified else []
        for name, flags in (*unverified, ("Matriarch move", [])):
            with self._move_target(name, port) as url:
                self._matriarch(name, "move", "--url", source, "--to", url, *flags)
        if self.with_peers:
            with self._move_target("pgloader", port) as url:
                script = self.folder / "move.load"
                script.write_text(
                    f"LOAD DATABASE FROM sqlite://{self.database} INTO {url}\n"
                    "WITH data only, quote identifiers, reset sequences;\n"
                )
                heap = ("--dynamic-space-size", 4096)  # MiB; it runs out of its default heap
                self._measure("pgloader", "pgloader", *heap, "--root-dir", self.folder / "pgloader", script)

    def migrate(self, port: int) -> None:
        history = self.folder / "prisma" / "migrations"
        tables = sqlite_data.write_migrations(history, MIGRATIONS)
        name = "Matriarch migrate deploy"
        with _migration_target(name, port, tables) as url:
            self._matriarch(name, "migrate", "deploy", "--url", url, "--migrations", history, "--no-backup")
        if self.with_peers:
            cli = prisma.ensure()
            name = "Prisma migrate deploy"
            schema = sqlite_data.write_prisma_schema(history.parent)
            with _migration_target(name, port, tables) as url:
                command = [*cli.command, "migrate", "deploy", "--schema", schema]
                self.runs[name] = measure(name, command, cli.environment(url))

    def _check_restore(self, backup: str, store: Path, restored: Path) -> None:
        self.runs[backup] = replace(self.runs[backup], stored=bytes_in(store))
        _require_equal(f"the restore of the {backup}", sqlite_totals(restored), self.totals)
        restored.unlink()
        shutil.rmtree(store)

    @contextlib.contextmanager
    def _move_target(self, name: str, port: int) -> Iterator[str]:
        url = _empty_database(port)
        _psql(url, sqlite_data.POSTGRESQL_SCHEMA)
        yield url
        # pgloader exits with 0 even when it drops rows.
        _require_equal(name, [_psql(url, query) for query in sqlite_data.TOTALS], self.totals)

    def _matriarch(self, name: str, *arguments: object) -> None:
        command = [sys.executable, "-m", "matriarch.cli.main", *arguments]
        self.runs[name] = measure(name, command, {"BACKUP_ENCRYPTION_KEY": KEY})

    def _measure(self, name: str, *command: object) -> None:
        self.runs[name] = measure(name, command)


def sqlite_totals(path: Path) -> Totals:
    with contextlib.closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE)) as db:
        _require_equal(f"the check of {path.name}", db.execute("PRAGMA quick_check").get, "ok")
        return [db.execute(query).get for query in sqlite_data.TOTALS]


def _require_equal(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise DevError(f"{what} gave {found} instead of {expected}")


@contextlib.contextmanager
def _postgres(folder: Path) -> Iterator[int]:
    """Run a PostgreSQL server on the loopback interface, and yield its port."""
    folder.mkdir()
    shutil.chown(folder, "postgres", "postgres")
    as_postgres = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "env", "-C", folder)
    port = free_port("127.0.0.1")
    run(*as_postgres, BIN / "initdb", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "-D", "data")
    options = f"-h 127.0.0.1 -p {port} -k {folder} -c shared_buffers=256MB -c max_wal_size=4GB -c timezone=UTC"
    run(*as_postgres, BIN / "pg_ctl", "-D", "data", "-w", "-l", "log", "-o", options, "start")
    try:
        yield port
    finally:
        run(*as_postgres, BIN / "pg_ctl", "-D", "data", "-m", "immediate", "stop")


def _psql(url: str, sql: str) -> tuple[int, ...]:
    """Run SQL that returns nothing, or one row of numbers."""
    row = run(BIN / "psql", "-XqAt", "-F", " ", "-v", "ON_ERROR_STOP=1", "-c", sql, url, timeout=1800)
    return tuple(map(int, row.split()))


def _empty_database(port: int) -> str:
    server = f"postgresql://postgres@127.0.0.1:{port}"
    # The checkpoint keeps a run from paying for the writes of the one before.
    for sql in ("DROP DATABASE IF EXISTS bench WITH (FORCE)", "CREATE DATABASE bench", "CHECKPOINT"):
        _psql(f"{server}/postgres", sql)
    return f"{server}/bench"


@contextlib.contextmanager
def _migration_target(name: str, port: int, tables: int) -> Iterator[str]:
    url = _empty_database(port)
    yield url
    query = "SELECT count(finished_at), (SELECT count(*) FROM pg_tables WHERE tablename ~ '^T') FROM _prisma_migrations"
    _require_equal(name, _psql(url, query), (MIGRATIONS, tables))


def run_parts(benchmark: Benchmark, parts: Sequence[str], size: int) -> None:
    moves = "move" in parts or "verified-move" in parts
    if "backup" in parts or moves:
        benchmark.generate(size)
    if "backup" in parts:
        benchmark.backup()
    if moves or "migrate" in parts:
        with _postgres(benchmark.folder / "postgres") as port:
            if moves:
                benchmark.move(port, also_unverified="move" in parts)
            if "migrate" in parts:
                benchmark.migrate(port)


def report(benchmark: Benchmark) -> dict[str, float]:
    """Print the runs and the comparisons as Markdown, and return the numbers for the JSON line."""
    runs = benchmark.runs
    rows = sum(totals[0] for totals in benchmark.totals)
    print(f"{benchmark.size / 1e6:.0f} MB, {rows} rows, {MIGRATIONS} migrations, {os.cpu_count()} CPUs\n")
    print("| run | s | CPU s | MiB peak | MB stored |\n|---|---|---|---|---|")
    for measured in runs.values():
        stored = f"{measured.stored / 1e6:.0f}" if measured.stored else ""
        print(f"| {measured.name} | {measured.seconds:.2f} | {measured.cpu:.2f} | {measured.peak >> 20} | {stored} |")
    print("\n| result | measured | goal | met |\n|---|---|---|---|")
    results: dict[str, float] = {}
    for key, (matriarch_run, peer_run, goal) in COMPARISONS.items():
        if matriarch_run in runs and peer_run in runs:
            results[key] = round(runs[peer_run].seconds / runs[matriarch_run].seconds, 2)
            met = "yes" if results[key] >= goal else "no"
            print(f"| {key} | {results[key]} | at least {goal} | {met} |")
    peak = max((measured.peak >> 20 for measured in runs.values() if measured.name.startswith("Matriarch")), default=0)
    met = "yes" if peak < MEMORY_GOAL_MIB else "no"
    print(f"| peak_memory_mib | {peak} | under {MEMORY_GOAL_MIB} | {met} |\n")
    return {**results, "peak_memory_mib": peak, "megabytes": round(benchmark.size / 1e6), "rows": rows}


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="bench/sqlite.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--size-mb", type=positive, default=300, help="minimum size of the SQLite file; default: 300")
    parser.add_argument(
        "--only",
        nargs="+",
        choices=PARTS,
        default=PARTS,
        help="backup includes the restore; move runs with and without verification",
    )
    parser.add_argument("--no-peers", action="store_true", help="measure only Matriarch")
    args = parser.parse_args(arguments)
    load = os.getloadavg()[0]
    with tempfile.TemporaryDirectory(prefix="matriarch-bench-") as folder:
        benchmark = Benchmark(Path(folder), with_peers=not args.no_peers)
        with AbortCatcher("sqlite") as ended:
            need_privileges("The benchmark")
            benchmark.folder.chmod(0o711)  # PostgreSQL runs as another user
            run_parts(benchmark, args.only, args.size_mb * 1_000_000)
    print(json.dumps({**report(benchmark), "load": round(load, 1), **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
