"""The commands name the session that holds the migration lock."""

from __future__ import annotations

import asyncio

import asyncpg

from matriarch.sql.lock_holders import MIGRATION_LOCK
from tests.migrations.project import Project
from tests.support import project as support


async def test_the_commands_name_another_roles_session(postgresql: Project) -> None:
    postgresql.add("1", "CREATE TABLE t ();")
    project = support.Project(postgresql.root, {"DATABASE_URL": postgresql.url})
    holder = await asyncpg.connect(postgresql.as_superuser().url)
    try:
        await holder.execute("SELECT pg_advisory_lock($1)", MIGRATION_LOCK)
        remedy = f"pg_terminate_backend({holder.get_server_pid()})"
        deploy = await asyncio.to_thread(project.attempt, "migrate", "deploy", "--no-backup", "--wait-timeout", "1")
        assert support.reason_of(deploy.stderr) == "DeployInProgress"
        assert deploy.stderr.count(remedy) == 2  # when the wait begins, and when it times out
        for command in (["doctor", "migrations"], ["status"]):
            assert remedy in (await asyncio.to_thread(project.attempt, *command)).stdout
    finally:
        await holder.close()
