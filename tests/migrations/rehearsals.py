"""Rehearse a project's migrations on a copy from a real backup."""

from __future__ import annotations

import asyncio

import msgspec

from matriarch.backup.postgresql.dump import backup as postgresql_backup
from matriarch.backup.sqlite import backup as sqlite_backup
from matriarch.common.database_url import sqlite_path
from matriarch.jobs.spec import BackupTask
from matriarch.migrations.database import open_database
from matriarch.migrations.rehearsal import Rehearsal, rehearse
from matriarch.migrations.restored_copy import CopyOptions, restored_copy
from matriarch.migrations.source import read_migrations
from matriarch.sql.server import Server
from tests.migrations.project import Project
from tests.postgres.backup.bed import KEY, local_store


def back_up_and_rehearse(project: Project) -> Rehearsal:
    store = local_store(project.root / "store")
    scratch = project.root / "scratch"

    async def run() -> Rehearsal:
        name = ""
        if project.engine == "sqlite":
            backup = sqlite_backup.backup(
                sqlite_backup.BackupRequest(store=store, path=sqlite_path(project.url), key=KEY)
            )
        else:
            server = Server.from_url(project.url)
            name = server.database or ""
            request = postgresql_backup.BackupRequest(
                store=store, servers=[server], prefer="any", key=KEY, task=BackupTask(databases=(name,))
            )
            backup, _ = await postgresql_backup.backup(request)
        restored = restored_copy(
            store, (KEY,), backup.body.name, CopyOptions(database=name, role="app", scratch=scratch)
        )
        async with restored as copy, open_database(copy.url) as database:
            return await rehearse(database, read_migrations(project.migrations), original_url=copy.original_url)

    rehearsal = asyncio.run(run())
    assert list(scratch.iterdir()) == []
    assert msgspec.convert(msgspec.to_builtins(rehearsal), Rehearsal) == rehearsal
    return rehearsal
