"""Logical backups with a cluster's roles, pg_hba rules, client certificates, host name checks and pinned addresses."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.dump import backup as engine
from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository.pipeline import Packer
from matriarch.sql.server import Server
from tests.postgres.backup.bed import CLUSTER, KEY, local_store
from tests.postgres.pgbox import Box, Member


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Simulate the cluster's DNS with a mapping from name to address."""
    addresses: dict[str, str] = {}
    resolve: Callable[..., Any] = socket.getaddrinfo

    def lookup(host: Any, *args: Any, **more: Any) -> Any:
        return resolve(addresses.get(host, host), *args, **more)

    monkeypatch.setattr(socket, "getaddrinfo", lookup)
    return addresses


def tls_server(box: Box, member: Member, role: str, folder: Path, names: dict[str, str]) -> Server:
    box.ca.issue(role, folder)
    names[member.instance] = member.address
    spec = ServerSpec(hosts=(member.instance,), port=box.port, user=role, tls=str(folder))
    return Server.from_spec(spec, member.instance)


@pytest.mark.parametrize("apart", [True, False], ids=["by our sessions", "by pg_dump"])
async def test_backup_survives_a_store_stall_longer_than_tcp_user_timeout(
    box: Box, tools: Path, tmp_path: Path, names: dict[str, str], monkeypatch: pytest.MonkeyPatch, *, apart: bool
) -> None:
    """The backup reads no rows during the stall, and a server normally closes a connection that is blocked so long."""
    monkeypatch.setattr(large_tables, "LEAST", 0 if apart else 1 << 60)
    primary = await box.primary(parameters={"tcp_user_timeout": "1s"})
    await primary.sql("CREATE TABLE t AS SELECT i, repeat('x', 900) AS filler FROM generate_series(1, 60000) i")
    write = Packer.write
    pauses = [5.0]

    def slow(packer: Packer, text: bytes | memoryview) -> None:
        write(packer, text)
        if packer.text_size > 1 << 20 and pauses:
            time.sleep(pauses.pop())

    monkeypatch.setattr(Packer, "write", slow)
    reader = tls_server(box, primary, "matriarch_backup", tmp_path / "backup-tls", names)
    request = engine.BackupRequest(
        store=local_store(tmp_path / "store"),
        servers=[reader],
        prefer="any",
        key=KEY,
        task=BackupTask(),
        cluster=CLUSTER,
    )
    opened, _ = await engine.backup(request)
    assert opened.body.rows == 60000
    assert not pauses


@pytest.mark.usefixtures("all_tables_large")
async def test_a_cluster_is_backed_up_and_restored_by_certificates(
    box: Box, tools: Path, tmp_path: Path, names: dict[str, str]
) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await primary.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    await primary.sql("SELECT lo_from_bytea(0, 'large')")
    await primary.sql("CREATE TABLE secret AS SELECT 1 AS i")
    await primary.sql("ALTER TABLE secret ENABLE ROW LEVEL SECURITY")
    lsn = await primary.value("SELECT pg_current_wal_flush_lsn()::text")
    while not await standby.value(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"):
        pass
    store = local_store(tmp_path / "store")
    readers = [tls_server(box, m, "matriarch_backup", tmp_path / "backup-tls", names) for m in (standby, primary)]
    request = engine.BackupRequest(
        store=store,
        servers=readers,
        prefer="standby",
        key=KEY,
        task=BackupTask(),
        cluster=CLUSTER,
    )
    opened, warnings = await engine.backup(request)
    assert (opened.body.origin.source, opened.body.rows) == ("standby", 1001)
    assert opened.details.role_passwords
    assert opened.details.databases[0].large_objects.hash is not None
    assert warnings == ()

    await primary.sql("DELETE FROM t")
    writer = tls_server(box, primary, "postgres", tmp_path / "restore-tls", names)
    task = RestoreTask(backup="latest", mode="in-place", restore_id="r")
    restore_request = RestoreRequest(store=store, servers=[writer], keys=(KEY,), task=task)
    result = await restore.restore(restore_request)
    assert result.rows == 1001
    assert await primary.value("SELECT count(*) FROM t") == 1000
    # The next backup may still connect.
    replaced, _ = await engine.backup(replace(request, servers=readers[1:], prefer="any"))
    assert replaced.body.rows == 1001

    # A replica cannot be the target of a restore.
    reader = tls_server(box, standby, "postgres", tmp_path / "restore-tls", names)
    with pytest.raises(Refused) as refused:
        await restore.restore(replace(restore_request, servers=[reader], task=replace(task, restore_id="s")))
    assert refused.value.reason == "TargetIsReplica"


async def test_connection_requires_matching_server_and_client_certificates(
    box: Box, tools: Path, tmp_path: Path, names: dict[str, str]
) -> None:
    primary = await box.primary()
    good = tls_server(box, primary, "matriarch_backup", tmp_path / "tls", names)
    names["orders-9"] = primary.address

    async def refusal(changed: Server) -> MatriarchError:
        with pytest.raises(MatriarchError) as error:
            await changed.connect()
        return error.value

    await (await good.connect()).close()
    names[primary.instance] = "127.0.0.99"
    with pytest.raises(Unavailable):
        await good.connect()
    pinned = await good.at(primary.address).connect()  # connects by address, and verifies the name
    assert await pinned.fetchval("SHOW cluster_name") == primary.instance
    await pinned.close()
    assert "not trusted" in str(
        await refusal(Server({**good.at(primary.address).settings, "host": "orders-9"}, pin=True))
    )
    names[primary.instance] = primary.address

    other_name = Server({**good.settings, "host": "orders-9"}, pin=True)
    assert "not trusted" in str(await refusal(other_name))
    box.ca.issue("somebody", tmp_path / "else")
    other_certificate = {"sslcert": f"{tmp_path}/else/tls.crt", "sslkey": f"{tmp_path}/else/tls.key"}
    assert isinstance(await refusal(Server({**good.settings, **other_certificate})), Refused)
    assert isinstance(await refusal(Server({**good.settings, "port": "1"})), Unavailable)
