"""Decisions follow types and reasons, so rewording one of our messages changes none of them."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.backup.postgresql.basebackup.file_map import Pack
from matriarch.backup.postgresql.basebackup.objects import DamagedObject, Sealing, read_object
from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.logical import fingerprint
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups import recovery_window
from matriarch.cli.standalone.backups.listing import backups
from matriarch.cli.terminal import Exit
from matriarch.common import pki
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.controller import agent_client
from matriarch.controller.agent_client import AgentClient, AgentCredentials, AgentTimeout
from matriarch.controller.cluster import actions
from matriarch.decide.cluster.actions import BeginSwitchover
from matriarch.decide.cluster.facts import SavedState, Switchover
from matriarch.decide.restore.recovery_window import BaseBackup, recovery
from matriarch.local import listing
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import ORIGIN, add_backup, store

__all__ = ["store"]

NOW = datetime(2026, 3, 1, tzinfo=UTC)


@pytest.mark.parametrize("listening", [True, False])
async def test_only_a_silent_agent_raises_a_timeout(listening: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    ca = pki.create_ca("orders", "prod", datetime.now(UTC))
    credentials = AgentCredentials("prod", "orders", ca, ca.certificate)
    client = AgentClient()
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if listening:
            server.listen()
        monkeypatch.setattr(agent_client, "PORT", server.getsockname()[1])
        with pytest.raises(Unavailable) as raised:
            await client.switchover(credentials, "orders-1", "127.0.0.1", "orders-2", limit=0.3 if listening else 30)
        await client.close()
        await asyncio.sleep(0)  # lets the transport close
    assert isinstance(raised.value, AgentTimeout) is listening


@pytest.mark.parametrize(
    ("error", "state"), [(AgentTimeout("any wording"), "running"), (Unavailable("it did not answer"), "aborted")]
)
async def test_a_switchover_stays_open_after_a_timeout(error: Exception, state: str) -> None:
    async def switchover(*_: object) -> None:
        raise error

    async def record(*_: object, **__: object) -> None: ...

    facts = {"orders-1": SimpleNamespace(pod=SimpleNamespace(ip="127.0.0.1"))}
    view: Any = SimpleNamespace(agent_credentials=1, facts=facts, resource={}, now=NOW)
    env: Any = SimpleNamespace(agents=SimpleNamespace(switchover=switchover), recorder=SimpleNamespace(record=record))
    memory = SavedState(switchover=Switchover(to="orders-2", state="running", started=NOW))
    after = await actions._switchover(BeginSwitchover("orders-1", "orders-2", "requested"), view, env, memory)
    assert after.switchover is not None
    assert after.switchover.state == state


async def test_a_restore_accepts_only_the_unlogged_tables_it_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    skipped = Difference("any", "wording", extra_table="public.cache")
    others = [replace(skipped, extra_table="public.other"), Difference("table public.cache", "is not in the backup")]

    async def compare(*_: object, **__: object) -> list[Difference]:
        return [skipped, *others]

    monkeypatch.setattr(fingerprint, "compare", compare)
    database: Any = SimpleNamespace(
        unlogged_skipped=("public.cache",), tables=(), sequences=(), large_objects=None, omitted_schemas=()
    )
    session: Any = SimpleNamespace(fetch=AsyncMock(return_value=[]))
    assert await restore.compare_database(session, database, ProgressTracker()) == others


@pytest.mark.parametrize("error", [DamagedObject("any wording"), Corrupt("mentions physical/p1")])
def test_a_damaged_object_is_reported_once(error: Corrupt) -> None:
    def read(_: str) -> None:
        raise error

    source: Any = SimpleNamespace(read=read)
    pack = Pack(path="physical/p1", object_id=None, stored_size=1, stored_sha256="", size=1)
    with pytest.raises(DamagedObject) as raised:
        list(read_object(source, pack, Sealing(backup_id="b", origin=ORIGIN, dek=None, encryption=None), "pack"))
    assert (raised.value is error) is isinstance(error, DamagedObject)


def test_the_exit_code_of_a_listing_follows_the_state(store: LocalDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    manifest = add_backup(store, 1)
    state_of = listing.state_of
    monkeypatch.setattr(listing, "state_of", lambda *args: state_of(*args)._replace(text="any wording"))
    backups(StoreOptions(store=store.address, output="json"))
    store.delete(manifest.body.object.path)
    with pytest.raises(SystemExit) as raised:
        backups(StoreOptions(store=store.address, output="json"))
    assert raised.value.code == Exit.DEGRADED


def test_a_damaged_segment_is_traced_to_the_backups_it_cuts_off() -> None:
    base = BaseBackup(id="abcdefghij", timeline=1, stop=SEGMENT_SIZE + 1, finished=NOW)
    segments = {(1, number): NOW for number in (1, 2, 3)}
    found = recovery([base], segments, {}, damaged={(1, 2)})
    reworded = replace(found, reaches=tuple(replace(r, gap="any wording") for r in found.reaches))
    archive = Restorable(recovery=reworded, good=frozenset({base.id}), segments=3, strange=())
    assert base.id in recovery_window.describe_loss(parse("000000010000000000000002"), archive)
    assert base.id not in recovery_window.describe_loss(parse("000000010000000000000003"), archive)
