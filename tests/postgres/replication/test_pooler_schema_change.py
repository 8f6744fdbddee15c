"""Without the reset, clients share prepared statements, so a new client can inherit one from before a migration."""

import asyncio
from unittest.mock import Mock

import asyncpg
import pytest

from matriarch.agent.pooler import main
from matriarch.agent.pooler.console import first_login
from matriarch.postgres.config.pgbouncer import SCHEMA_REVISION
from tests.postgres.pgpooler import pair, pooler, service, write_settings

__all__ = ["pair", "pooler", "service"]


async def test_a_changed_result_type_fails_only_until_the_deploy_is_announced(pooler, pair, service, monkeypatch):
    async def read():
        client = await pooler.connect()
        return await client.fetch("SELECT i FROM t")

    async def watch(*_, **__):
        yield "ADDED", {"metadata": {}}
        yield "MODIFIED", {"metadata": {"labels": {"unrelated": "change"}}}
        with pytest.raises(asyncpg.InvalidCachedStatementError):
            await read()
        yield "MODIFIED", {"metadata": {"annotations": {SCHEMA_REVISION: "shop/2"}}}

    await read()
    await pair[0].sql("ALTER TABLE t ALTER i TYPE numeric")
    assert await read() == [], "the reset leaves no statement behind"

    write_settings(pooler.folder, pooler.port, service, "transaction", reset=False, size=1)
    await pooler.console.query("RELOAD")
    await first_login(pooler.folder / f".s.PGSQL.{pooler.port}")  # The reload may have interrupted a server login.
    await read()
    await pair[0].sql("ALTER TABLE t ALTER i TYPE bigint")

    for needs_a_pod in ("Tls", "Mounted", "Forwarding", "Kube"):
        monkeypatch.setattr(main, needs_a_pod, Mock())
    pod = main.Pooler(main.Environment("orders", "prod", "ro"), output=2)
    pod.console = pooler.console
    pod.kube.watch = watch
    await asyncio.wait_for(pod._schema(), 30)
    assert await read() == []
