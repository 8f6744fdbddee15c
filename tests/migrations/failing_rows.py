"""Migrations whose errors quote a row, and the Jobs that run them."""

from __future__ import annotations

import asyncio
from unittest import mock

from matriarch.jobs.migration_spec import MigrateTask, MigrationOptions
from matriarch.jobs.result import Result
from matriarch.migrations import job_handlers
from matriarch.migrations.database import open_database
from tests.migrations.project import Project

ROW = "hunter2"
MEMBERS = f"CREATE TABLE member (mail text); INSERT INTO member VALUES ('{ROW}'), ('{ROW}')"


def raising(text: str, state: str = "P0001") -> str:
    return f"DO $$ BEGIN RAISE '{text}', (SELECT min(mail) FROM member) USING ERRCODE = '{state}'; END $$"


def run_job(project: Project, action: str) -> Result:
    task = MigrateTask(action=action, options=MigrationOptions(tool="prisma"))
    with mock.patch.object(job_handlers, "SOURCE_FOLDER", project.migrations):
        return asyncio.run(job_handlers.check_or_deploy(open_database(project.url), task))
