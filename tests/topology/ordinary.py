"""An ordinary database beside a cluster's members, and what users run against a URL."""

from __future__ import annotations

import importlib
import os

import asyncpg

from matriarch.backup.postgresql.dump.backup import BackupRequest, backup
from matriarch.jobs.spec import BackupTask
from matriarch.migrations.database import open_database
from matriarch.migrations.deploy import deploy
from matriarch.migrations.source import MigrationFile, MigrationSource
from matriarch.sql.server import Server
from tests.postgres.backup.bed import install_tools, local_store
from tests.topology.servers import HOST


async def ordinary_database(servers, schema):
    """Start a server that is not a member, deploy the SQL, and return the owner's URL."""
    box = servers.new_box()
    primary = await box.primary(parameters={"shared_buffers": "16MB"})
    await primary.sql("ALTER ROLE app PASSWORD 'plain'")
    url = f"postgresql://app:plain@{HOST}:{box.port}/app?sslmode=require"
    async with open_database(url) as database:
        await deploy(database, MigrationSource("sql", (MigrationFile("1_init", schema),)))
    return url


async def execute(url, statement):
    session = await asyncpg.connect(url)
    try:
        return await session.fetchval(statement)
    finally:
        await session.close()


async def deploy_to_members(servers, sql):
    driver = importlib.import_module(f"matriarch.topology.{servers.topology.engine}.migration")
    async with driver.open_database(servers.members, servers.url(servers.topology.members[0].name)) as database:
        await deploy(database, MigrationSource("sql", (MigrationFile("1_init", sql),)))


async def back_up(servers, url, folder, monkeypatch, **task):
    """Take an unencrypted logical backup into `folder`/store, and return its manifest."""
    if not (tools := folder / "bin").exists():
        tools.mkdir()
        install_tools(servers.rootfs, tools)
        monkeypatch.setenv("PATH", str(tools), prepend=os.pathsep)
    request = BackupRequest(
        store=local_store(folder / "store"),
        servers=[Server.from_url(url)],
        prefer="any",
        key=None,
        task=BackupTask(databases=("app",), encryption=False, **task),
    )
    return (await backup(request))[0]
