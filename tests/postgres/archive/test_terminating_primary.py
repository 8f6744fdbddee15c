"""The primary of a deleted cluster archives its last commit. PostgreSQL and the archiver are real."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.primary import demotion, final_wal, shutdown
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.kube.errors import from_response
from tests.postgres.archive.archivebed import Archiver
from tests.unit.support.agent_fakes import FakeInstance
from tests.unit.support.herd import QUORUM


@pytest.mark.timeout(300)
@pytest.mark.parametrize("store", ["s3"], indirect=True)
async def test_last_commit_is_archived_without_the_api_server(box, place, store, monkeypatch):
    primary = await box.primary(archive="on")
    archiver = Archiver.create(place / "a", store, primary.paths.pgdata)
    monkeypatch.setattr(final_wal, "SOCKET", archiver.config.socket)
    monkeypatch.setattr(demotion, "fence", AsyncMock(side_effect=lambda *_: primary.kill()))
    instance = FakeInstance(
        lease=QUORUM,
        is_holder=True,
        server_role="primary",
        server=primary.server,
        intentional_stop=nullcontext,
        config=SimpleNamespace(archive="s3"),
        env=SimpleNamespace(namespace="prod", instance=primary.instance),
        kube=SimpleNamespace(get=AsyncMock(side_effect=from_response(401, b"", doing="GET"))),
    )
    await primary.sql("CREATE TABLE note AS SELECT 'the last commit' AS text")
    segment = parse(await primary.value("SELECT pg_walfile_name(pg_current_wal_lsn())"))

    await shutdown.step_down(instance)
    try:
        # Fencing kills the archiver too, so the wait begins before it is back.
        await asyncio.gather(final_wal.await_archived(instance), asyncio.to_thread(archiver.start))
    finally:
        archiver.stop()

    stored = archiver.repository().get(segment)
    assert stored is not None
    assert stored.count(b"the last commit") > 0
