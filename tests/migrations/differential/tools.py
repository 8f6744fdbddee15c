"""The real migration tools. Each function applies a folder's pending migrations, and raises DevError if it fails."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from dev.applications.packages import npm_packages
from dev.applications.urls import sqlite_file, with_host
from dev.host import run
from dev.migration_tools import prisma
from dev.toolchain import programs
from tests.migrations.project import Project


def run_prisma(folder: Path, database: Project) -> None:
    cli = prisma.ensure()
    schema = f'datasource db {{\n  provider = "{database.engine}"\n  url = env("DATABASE_URL")\n}}\n'
    (folder.parent / "schema.prisma").write_text(schema)
    run(*cli.command, "migrate", "deploy", cwd=folder.parent, env=cli.environment(with_host(database.url)))


def run_drizzle(folder: Path, database: Project) -> None:
    config = {"dialect": database.engine, "out": folder.name, "dbCredentials": {"url": with_host(database.url)}}
    (folder.parent / "drizzle.config.json").write_text(json.dumps(config))
    run("drizzle-kit", "migrate", cwd=folder.parent, env={"PATH": npm_packages().search_path})


def run_dbmate(folder: Path, database: Project) -> None:
    (program,) = npm_packages().modules.glob("@dbmate/*/bin/dbmate")
    file = sqlite_file(database.url)
    # dbmate takes the directory of a Unix socket as `socket`, where libpq uses `host`.
    url = f"sqlite:{file}" if file else database.url.replace("?host=", "?socket=")
    run(program, "--url", url, "--migrations-dir", folder, "--no-dump-schema", "migrate", cwd=folder.parent, env={})


def run_goose(folder: Path, database: Project) -> None:
    driver = "sqlite3" if database.engine == "sqlite" else "postgres"
    run(programs.ensure("goose"), "-dir", folder, driver, database.url, "up", cwd=folder.parent, env={})


def run_node_pg_migrate(folder: Path, database: Project) -> None:
    environment = {"PATH": npm_packages().search_path, "DATABASE_URL": with_host(database.url)}
    run("node-pg-migrate", "up", "--migrations-dir", folder, cwd=folder.parent, env=environment)


TOOLS: dict[str, Callable[[Path, Project], None]] = {
    "prisma": run_prisma,
    "drizzle": run_drizzle,
    "dbmate": run_dbmate,
    "goose": run_goose,
    "node-pg-migrate": run_node_pg_migrate,
}
