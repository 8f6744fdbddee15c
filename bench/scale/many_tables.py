"""Count the statements, round trips, CPU time and peak memory of each command among 300 and 3,000 tables.

    python -m bench.scale.many_tables
    python -m bench.scale.many_tables --tables 1000 10000 --only restore verify

Each size gets a source and a target server without fsync and autovacuum, and a schema of ten tables per tenant. A proxy
counts the traffic to both. The command's CPU time and memory include its subprocesses, such as a temporary server. A
command that exhausts PostgreSQL's default lock table is reported, and repeated with a larger one.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.common.commandline import positive
from bench.common.timed import Run, timed
from bench.migrations.wide_database import create_project
from dev.containers import rootfs
from dev.host import PROJECT
from tests.migrations.project import KEY
from tests.migrations.wide_database import TABLES_PER_TENANT, for_tenants
from tests.postgres.backup.bed import Postgres, install_tools
from tests.postgres.backup.traffic import count_traffic

COMMANDS = {
    "pg_dump": "pg_dump --format=custom --file {archive} {source}",
    "backup": "matriarch backup --url {source} --store store",
    "pg_restore": "pg_restore --dbname {superuser_target} {archive}",
    "restore": "matriarch restore --store store --to {superuser_target} --yes",
    "restore as owner": "matriarch restore --store store --to {target} --yes",
    "verify": "matriarch verify --store store --url {source}",
    "copy": "matriarch copy --url {source} --to {target} --yes",
    "migrate check": "matriarch migrate check --store store",
    "migrate deploy": "matriarch migrate deploy --url {source} --no-backup",
    "insights": "matriarch insights --url {source}",
    "doctor": "matriarch doctor --url {source} --store store",
    "audit": "matriarch audit --url {source}",
    "import check": "matriarch import check --url {superuser_source} --to {superuser_target}",
}
ALWAYS = ("pg_dump", "backup")  # Other commands read their output.
REPORTS = ("doctor", "audit")  # They exit with 1 for a finding, such as the lack of passwords.
SETTINGS = ("autovacuum = off", "wal_level = logical", "shared_buffers = '128MB'")
RAISED_LOCKS = 2048
SESSION_END_TIMEOUT = 120  # seconds


@dataclass(frozen=True)
class Cost:
    client: Run
    server_cpu: float
    statements: int
    round_trips: int

    @property
    def cpu(self) -> float:
        return self.client.cpu + self.server_cpu


def configure(server: Postgres, *settings: str) -> None:
    server.sql(*(f"ALTER SYSTEM SET {setting}" for setting in settings))
    server.stop()
    server.start()


@contextlib.contextmanager
def running(folder: Path) -> Iterator[Postgres]:
    server = Postgres(folder)
    try:
        server.create().sql("CREATE ROLE app LOGIN")
        configure(server, *SETTINGS)
        yield server
    finally:
        server.stop()


def session_cpu(server: Postgres) -> float:
    """Return the CPU seconds of all sessions so far. Linux adds them to the postmaster's account when they end."""
    assert server.process is not None
    deadline = time.monotonic() + SESSION_END_TIMEOUT
    while len(server.sql("SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'")) > 1:
        if time.monotonic() > deadline:
            sys.exit("a session outlived its command")
        time.sleep(0.5)
    time.sleep(0.5)  # A process leaves pg_stat_activity shortly before it exits.
    user_ticks, system_ticks = Path(f"/proc/{server.process.pid}/stat").read_text().split()[15:17]
    return (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")


def measure(name: str, source: Postgres, target: Postgres, database: str) -> Cost:
    """Run a command in the current directory, with an empty target. Raises SystemExit if it fails."""
    target.sql(f"DROP DATABASE IF EXISTS {database} WITH (FORCE)", f"CREATE DATABASE {database} OWNER app")
    cpu_before = session_cpu(source) + session_cpu(target)
    with count_traffic(source.folder) as to_source, count_traffic(target.folder) as to_target:
        line = COMMANDS[name].format(
            source=to_source.url(database, "app"),
            target=to_target.url(database, "app"),
            superuser_source=to_source.url(database),
            superuser_target=to_target.url(database),
            archive=source.folder / "archive",
        )
        program, *arguments = line.split()
        start = [sys.executable, "-m", "matriarch.cli.main"] if program == "matriarch" else [program]
        environment = {"BACKUP_ENCRYPTION_KEY": KEY, "PYTHONPATH": str(PROJECT / "operator")}
        run = timed(name, [*start, *arguments], environment, exit_codes=(0, 1) if name in REPORTS else (0,))
    return Cost(
        client=run,
        server_cpu=session_cpu(source) + session_cpu(target) - cpu_before,
        statements=to_source.statements + to_target.statements,
        round_trips=to_source.round_trips + to_target.round_trips,
    )


def measure_with_enough_locks(name: str, source: Postgres, target: Postgres, database: str) -> Cost:
    for server in (source, target):
        (server.folder / "log").write_text("")
    try:
        return measure(name, source, target, database)
    except SystemExit:
        exhausted = [each for each in (source, target) if "out of shared memory" in (each.folder / "log").read_text()]
        if not exhausted:
            raise
    with contextlib.ExitStack() as stack:
        for server in exhausted:
            print(f"{name} needs a higher max_locks_per_transaction on the {server.folder.name}", flush=True)
            configure(server, f"max_locks_per_transaction = {RAISED_LOCKS}")
            stack.callback(configure, server, "max_locks_per_transaction = DEFAULT")
        return measure(name, source, target, database)


def measure_size(folder: Path, tables: int, names: Sequence[str]) -> dict[str, Cost]:
    """Print and return the cost of each command that succeeds."""
    costs = {}
    with running(folder / "source") as source, running(folder / "target") as target:
        project = create_project(source, folder, tables // TABLES_PER_TENANT)
        database = project.root.name
        source.sql(f"ALTER DATABASE {database} RESET log_statement")
        project.add("2", for_tenants(1, "ALTER TABLE {table} ADD COLUMN flag boolean"))
        for name in names:
            try:
                with contextlib.chdir(project.root):
                    cost = measure_with_enough_locks(name, source, target, database)
            except SystemExit as error:
                print(error, flush=True)
                continue
            costs[name] = cost
            print(
                f"{name}, {tables} tables: {cost.statements} statements, {cost.round_trips} round trips, "
                f"{cost.client.cpu:.1f} + {cost.server_cpu:.1f} CPU s (command + servers), "
                f"{cost.client.peak >> 20} MiB, {cost.client.seconds:.1f} s at a load of {os.getloadavg()[0]:.0f}",
                flush=True,
            )
    return costs


def main(folder: Path, sizes: Sequence[int], only: Sequence[str]) -> int:
    install_tools(rootfs.ensure().path, folder)
    os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"
    Postgres.flushes = False
    names = [name for name in COMMANDS if name in (*ALWAYS, *only)]
    results = [measure_size(folder / str(tables), tables, names) for tables in sizes]
    completed = [name for name in names if all(name in costs for costs in results)]
    for name in completed:
        print(f"{name}: {results[-1][name].cpu / results[0][name].cpu:.1f} times the CPU time")
    return int(completed != names)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tables", type=positive, nargs="+", default=(300, 3000))
    parser.add_argument("--only", nargs="+", choices=COMMANDS, default=COMMANDS)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/tmp") as scratch:
        sys.exit(main(Path(scratch), options.tables, options.only))
