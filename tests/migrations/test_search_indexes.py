"""A Migration's check warns of a pending statement that stops a SearchIndex, and still passes."""

import asyncio
import json

from matriarch.jobs.migration_spec import SEARCH_INDEXES_VARIABLE, MigrateTask, MigrationOptions
from matriarch.migrations import job_handlers
from matriarch.migrations.database import open_database


def test_only_pending_statements_count(postgresql, monkeypatch):
    postgresql.prepare("CREATE TABLE item (id int PRIMARY KEY, title varchar); ALTER TABLE item ALTER title TYPE text")
    postgresql.add("2", "ALTER TABLE item RENAME title TO name")
    index = {"name": "items", "schema": "public", "table": "item", "columns": ["title"]}
    monkeypatch.setenv(SEARCH_INDEXES_VARIABLE, json.dumps([index]))
    monkeypatch.setattr(job_handlers, "SOURCE_FOLDER", postgresql.migrations)
    task = MigrateTask(action="check", options=MigrationOptions(tool="prisma"))
    result = asyncio.run(job_handlers.check_or_deploy(open_database(postgresql.url), task))
    warned = [finding.migration for finding in result.migration.findings if finding.kind == "SearchIndex"]
    assert (result.ok, warned) == (True, ["2"])
