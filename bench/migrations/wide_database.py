"""Measure how long a deploy holds its locks, and how many statements it sends, among 300 and 3,000 tables.

    python -m bench.migrations.wide_database

One server without fsync has both databases, with a schema of ten tables per tenant. Each round runs the same migration
on both, as the owner, with the deploy and with psql in one transaction. All figures come from the server's log.
The time runs from BEGIN to the first statement after COMMIT, and is the median of the rounds.
"""

from __future__ import annotations

import argparse
import itertools
import os
import re
import statistics
import subprocess
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from dev.containers import rootfs
from tests.migrations.project import Project
from tests.migrations.wide_database import TABLES_PER_TENANT, create_tenant, for_tenants
from tests.postgres.backup.bed import Postgres, install_tools

TENANTS = (30, 300)
NUMBERS = itertools.count(1000)
LOG_ENTRY = re.compile(r"^(\d+\.\d+) LOG:  (?:statement|execute [^:]*): (.*(?:\n\t.*)*)", re.MULTILINE)


@dataclass(frozen=True)
class Measurement:
    statements: int
    locked_seconds: float


def psql(project: Project, script: str) -> None:
    command = ["psql", "-X", "-v", "ON_ERROR_STOP=1", project.url]
    subprocess.run(command, input=script, text=True, stdout=subprocess.DEVNULL, check=True, timeout=3600)


def create_project(server: Postgres, folder: Path, tenants: int) -> Project:
    name = f"tenants_{tenants}"
    server.sql(f"CREATE DATABASE {name} OWNER app")
    project = Project(folder / name, "postgresql", server.url(name, "app"))
    project.prepare("SELECT 1")
    psql(project, "".join(f"BEGIN; {create_tenant(tenant)} COMMIT;" for tenant in range(1, tenants + 1)))
    server.sql("ANALYZE", f"ALTER DATABASE {name} SET log_statement = 'all'", database=name)
    return project


def measure(server: Postgres, project: Project, tool: str, statements: int) -> Measurement:
    number = next(NUMBERS)
    migration = for_tenants(statements, f"ALTER TABLE {{table}} ADD COLUMN flag_{number} boolean")
    with (server.folder / "log").open() as log:
        log.seek(0, os.SEEK_END)
        if tool == "psql":
            psql(project, f"BEGIN; {migration} COMMIT; SELECT 1;")
        else:
            project.add(str(number), migration)
            project.deploy()
        entries = [(float(time), sql) for time, sql in LOG_ENTRY.findall(log.read())]
    began = max(time for time, sql in entries if sql.startswith("BEGIN"))
    commit = max(index for index, (_, sql) in enumerate(entries) if sql.rstrip(";").endswith("COMMIT"))
    ended, _ = entries[commit + 1]
    return Measurement(len(entries), ended - began)


def compare(server: Postgres, projects: dict[int, Project], statements: int, rounds: int) -> None:
    results = defaultdict(list)
    for _, tool, tenants in itertools.product(range(rounds), ("deploy", "psql"), projects):
        if statements <= tenants:
            results[tool, tenants].append(measure(server, projects[tenants], tool, statements))
    for (tool, tenants), runs in results.items():
        seconds = [run.locked_seconds for run in runs]
        print(
            f"{statements} ADD COLUMN among {tenants * TABLES_PER_TENANT} tables, {tool}: "
            f"locks for {statistics.median(seconds):.3f} s ({min(seconds):.3f} to {max(seconds):.3f}), "
            f"{max(run.statements for run in runs)} statements, load average {os.getloadavg()[0]:.1f}",
            flush=True,
        )


def main(folder: Path, rounds: int) -> None:
    install_tools(rootfs.ensure().path, folder)
    os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"
    Postgres.flushes = False
    server = Postgres(folder / "server")
    try:
        server.create().sql("CREATE ROLE app LOGIN", "ALTER SYSTEM SET log_line_prefix = '%n '")
        server.sql("SELECT pg_reload_conf()")
        projects = {tenants: create_project(server, folder, tenants) for tenants in TENANTS}
        for statements in (1, *TENANTS):
            compare(server, projects, statements, rounds)
    finally:
        server.stop()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/tmp") as scratch:
        main(Path(scratch), options.rounds)
