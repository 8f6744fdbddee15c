"""The same three migrations in the layout of each tool. Each adds its number to the table `log`."""

from __future__ import annotations

import json
from collections.abc import Mapping

from tests.migrations.project import Project

DOWN = "UPDATE log SET n = -1;"


def insert_log_sql(number: int) -> str:
    return f"CREATE TABLE IF NOT EXISTS log (n integer);\nINSERT INTO log VALUES ({number});"


def _three(templates: Mapping[str, str]) -> dict[str, str]:
    return {
        name.format(n): text.format(up=insert_log_sql(n), down=DOWN)
        for name, text in templates.items()
        for n in (1, 2, 3)
    }


_JOURNAL = {"entries": [{"tag": f"000{n}_m", "when": 1704067200123 + n * 1000} for n in (1, 2, 3)]}
FOLDERS = {
    "dbmate": _three({"00{}_m.sql": "-- migrate:up\n{up}\n-- migrate:down\n{down}"}),
    "goose": _three({"0000{}_m.sql": "-- +goose Up\n{up}\n-- +goose Down\n{down}"}),
    "golang-migrate": _three({"{}_m.up.sql": "{up}", "{}_m.down.sql": "{down}"}),
    "flyway": _three({"sub/V{}__m.sql": "{up}", "U{}__m.sql": "{down}"}),
    "diesel": _three({"2024-01-0{}-000000_m/up.sql": "{up}", "2024-01-0{}-000000_m/down.sql": "{down}"}),
    "node-pg-migrate": _three({"{}_m.sql": "-- Up Migration\n{up}\n-- Down Migration\n{down}"}),
    "node-sqlite": _three({"00{}-m.sql": "-- Up\n{up}\n-- Down\n{down}"}),
    "tern": _three({"00{}_m.sql": "{up}\n---- create above / drop below ----\n{down}"}),
    "sql-migrate": _three({"{}_m.sql": "-- +migrate Up\n{up}\n-- +migrate Down\n{down}"}),
    "drizzle": _three({"000{}_m.sql": "{up}"}) | {"meta/_journal.json": json.dumps(_JOURNAL)},
    "drizzle-1": _three({"2024010100000{}_m/migration.sql": "{up}", "2024010100000{}_m/snapshot.json": ""}),
}


def write_sql_migrations(project: Project, files: Mapping[str, str]) -> None:
    """Add the files, and select the tool `sql`."""
    project.tool = "sql"
    (project.migrations / "migration_lock.toml").unlink(missing_ok=True)
    for name, text in files.items():
        (project.migrations / name).parent.mkdir(parents=True, exist_ok=True)
        (project.migrations / name).write_bytes(text.encode())


def execute(project: Project, script: str) -> None:
    for statement in filter(str.strip, script.split(";")):
        project.sql(statement)


def logged_numbers(project: Project) -> list[int]:
    return [number for (number,) in project.sql("SELECT n FROM log")]
