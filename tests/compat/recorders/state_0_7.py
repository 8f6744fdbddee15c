"""Record what 0.7.0 first stored.

    sqlite               a project with a backup and a chain of change sets
    postgresql, server   a project with a base backup and a WAL archive from `serve`, and its server
    results              a project that has saved a failed drill, a failed backup and a maintenance report

The projects are recorded and tested at the path of `MountedProject`.
"""

from __future__ import annotations

import os
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from dev.clients.kubectl import wait
from tests.compat import sqlite
from tests.compat.mounted_project import MountedProject
from tests.compat.postgres import DATABASE, Server, workspace
from tests.compat.release import V0_3_SECOND, Checkout, Release

# However old the recording gets, `serve` must neither expire it nor make up for a missed backup.
SETTINGS = "BACKUP_SCHEDULE=off\nBACKUP_RETENTION_DAYS=36500\n"
CONTINUOUS = f"{SETTINGS}BACKUP_CONTINUOUS=true\nREPLICATION_SYNC_INTERVAL=1000\n"
SQLITE_URL = "file:./app.db"
SQLITE_CHANGES = (
    "CREATE TABLE large AS SELECT zeroblob(9000); UPDATE note SET value = 1 WHERE id = 1",
    "DROP TABLE large; VACUUM",  # The file shrinks.
    "INSERT INTO note (body) VALUES ('newest')",
)
SCHEMA = """
SET ROLE app;
CREATE TABLE note (id integer PRIMARY KEY, body text);
INSERT INTO note VALUES (1, 'in the base backup');
"""
POSTGRESQL_CHANGES = ("INSERT INTO note VALUES (2, 'earlier')", "INSERT INTO note VALUES (3, 'newest')")
ROWS = "SELECT * FROM note ORDER BY id"
SETTINGS = (
    "listen_addresses = ''",
    "autovacuum = off",
    "wal_level = logical",
    "wal_recycle = off",
    "wal_retrieve_retry_interval = 100ms",
)


def record(release: Release, checkout: Checkout) -> dict[str, Any]:
    recorded: dict[str, Any] = {}
    with workspace() as folder:
        out = folder / "out"
        recorded["sqlite"] = record_chain(MountedProject(checkout.root, out / "sqlite"))
        recorded["results"] = record_results(MountedProject(checkout.root, out / "results"))
        server = create_server(folder / "server", SCHEMA)
        with server.running():
            # An encrypted base backup takes 1 MB for each database.
            server.sql("ALTER DATABASE template1 IS_TEMPLATE false; DROP DATABASE template1")
            recorded["postgresql"] = record_archive(MountedProject(checkout.root, out / "postgresql"), server)
        save(server, out / "server")
        for log in out.glob("*.log"):
            log.unlink()
        release.pack("state", out)
    return recorded


def create_sqlite_application(folder: Path, settings: str) -> Path:
    write_files(folder, {".env": f"DATABASE_URL={SQLITE_URL}\n{settings}"})
    sqlite.execute(folder / "app.db", (V0_3_SECOND.data / "sqlite.sql").read_text())
    return folder / "app.db"


def record_chain(project: MountedProject) -> dict[str, Any]:
    file = create_sqlite_application(project.working_directory, CONTINUOUS)
    project.output("init")
    states = []
    with project.serving():
        project.wait_until_stored()
        for script in SQLITE_CHANGES:
            sqlite.execute(file, script)
            states.append({"time": project.wait_until_stored(), "rows": sqlite.content(file)})
    return {"states": states, "recovery": project.json("verify", "--recovery")}


def record_archive(project: MountedProject, server: Server) -> dict[str, Any]:
    """The project takes no logical backup, so every restore needs the archive."""
    env = {"PGHOST": str(server.data)}
    settings = f"DATABASE_URL=postgresql://postgres@/{DATABASE}\nBACKUP_STORE=store\nBACKUP_KEY_FILE=throw-away.key\n"
    files = {"matriarch.env": settings + CONTINUOUS, "throw-away.key": os.urandom(32).hex()}
    (write_files(project.working_directory, files) / "store").mkdir()
    states = []
    with project.serving(env) as log:
        wait("the base backup", lambda: "BaseBackupComplete" in log.read_text(), timeout=240)
        for script in POSTGRESQL_CHANGES:
            server.sql(script)
            time = datetime.now(UTC).isoformat()
            project.wait_until_stored(env)
            states.append({"time": time, "rows": server.sql(ROWS).splitlines()})
    (backup,) = project.json("backups", env=env)["backups"]
    return {"states": states, "base_backup": backup["name"]}


def record_results(project: MountedProject) -> dict[str, Any]:
    folder = project.working_directory
    file = create_sqlite_application(folder, SETTINGS)
    (folder / "disk").mkdir()
    project.output("init", "--store", "disk/backups")
    project.output("drill")
    assert project.run(project.command("drill", "--query", "SELECT * FROM absent")).returncode == 1
    project.output("maintain", "--url", SQLITE_URL)

    content = file.read_bytes()
    file.write_bytes(content[: len(content) // 2])
    assert project.run(project.command("backup")).returncode == 1
    file.write_bytes(content)

    assessment = project.assessment()
    return {
        "restore_proved_at": assessment["restoreProvedAt"],
        "problems": problems(assessment),
        "maintenance": project.json("maintain", "--url", SQLITE_URL, "--last"),
    }


def problems(assessment: dict[str, Any]) -> list[str]:
    return sorted(f"{problem['type']}: {problem['reason']}" for problem in assessment["problems"])


def write_files(project: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    return project


def create_server(data: Path, schema: str) -> Server:
    server = Server(data).create()
    server.configure(*SETTINGS)
    with server.running():
        server.sql(f"CREATE ROLE app LOGIN; CREATE DATABASE {DATABASE} OWNER app STRATEGY file_copy", "postgres")
        server.sql(schema)
        server.sql("SELECT pg_switch_wal()")  # The shutdown then removes initdb's large segment.
    return server


def save(server: Server, destination: Path) -> None:
    """Copy a stopped server, without the settings that name paths."""
    shutil.copytree(server.data, destination, ignore=shutil.ignore_patterns("postgresql.conf", "postmaster.opts"))
    Server(destination).configure(*SETTINGS)
