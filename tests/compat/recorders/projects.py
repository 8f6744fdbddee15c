"""Run a release's `matriarch init` in each application of projects.yaml, and record the folders."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

from tests.compat import sqlite
from tests.compat.postgres import DATABASE, recorded_server, workspace
from tests.compat.release import V0_3_SECOND, Checkout, Release
from tests.compat.surface import key_paths

# The view's day depends on the server's time zone, which a restore can learn only from the backup.
TIME_ZONE = "timezone = 'Asia/Tokyo'"
SCHEMA = """
SET ROLE app;
CREATE TABLE note (id serial PRIMARY KEY, body text, written timestamptz DEFAULT '2026-03-01 20:00Z');
INSERT INTO note (body) VALUES ('first'), ('second');
CREATE MATERIALIZED VIEW daily AS SELECT written::date AS day, count(*) FROM note GROUP BY 1;
"""
ROWS = "SELECT id, body FROM note ORDER BY id; SELECT last_value FROM note_id_seq; TABLE daily"


def record(release: Release, checkout: Checkout) -> dict[str, Any]:
    applications = yaml.safe_load((release.data / "projects.yaml").read_text())
    recorded: dict[str, Any] = {"sqlite": {}, "postgresql": {}}
    with workspace() as folder:
        out = folder / "out"
        for name, files in applications["sqlite"].items():
            project = write_files(out / "sqlite" / name, files)
            if (project / "migrations").exists():
                checkout.inside(project).output("migrate", "deploy", "--no-backup")
            sqlite.execute(project / "app.db", (V0_3_SECOND.data / "sqlite.sql").read_text())
            outputs = initialize(checkout.inside(project), {})
            recorded["sqlite"][name] = {"rows": sqlite.content(project / "app.db"), **outputs}

        server = recorded_server(release.unpack("servers", folder, "undone") / "undone")
        server.configure(TIME_ZONE)
        with server.running():
            server.sql(f"DROP DATABASE {DATABASE}; CREATE DATABASE {DATABASE} OWNER app", "postgres")
            server.sql(SCHEMA)
            for name, files in applications["postgresql"].items():
                project = write_files(out / "postgresql" / name, files)
                outputs = initialize(checkout.inside(project), {"PGHOST": str(server.data)})
                recorded["postgresql"][name] = {"rows": server.sql(ROWS).splitlines(), **outputs}
        release.pack("projects", out)
    return recorded


def write_files(project: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    return project


def initialize(command: Checkout, env: dict[str, str]) -> dict[str, Any]:
    """Set up the project, and return what the release then reports about it."""
    command.output("init", env=env)
    status = command.json("status", env=env)
    return {"backups": command.json("backups", env=env)["backups"], "status_keys": sorted(set(key_paths(status, "$")))}
