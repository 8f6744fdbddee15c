"""A terminating Pod stays for the cluster's last WAL, but never delays a failover or a restart for it."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.primary import demotion, final_wal, shutdown
from matriarch.common.errors import Unavailable
from matriarch.kube.errors import from_response
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import QUORUM

SEGMENT = "000000010000000000000007"
FORBIDDEN = from_response(403, b"", doing="GET")


@pytest.fixture
def instance(tmp_path, monkeypatch):
    """The primary of a deleted cluster, with one segment to archive."""
    monkeypatch.setattr(final_wal, "_POLL", 0.001)
    (tmp_path / "pg_wal/archive_status").mkdir(parents=True)
    (tmp_path / f"pg_wal/archive_status/{SEGMENT}.ready").touch()
    (tmp_path / "pg_wal" / SEGMENT).touch()
    return FakeInstance(
        lease=QUORUM,
        is_holder=True,
        server_role="primary",
        intentional_stop=nullcontext,
        config=SimpleNamespace(archive="s3"),
        env=SimpleNamespace(namespace="shop", instance="shop-1"),
        kube=SimpleNamespace(get=AsyncMock(side_effect=FORBIDDEN)),
        server=FakeServer(paths=SimpleNamespace(pgdata=tmp_path), stop=AsyncMock(return_value=False)),
    )


@pytest.mark.parametrize(("archive", "pod", "polls"), [("s3", FORBIDDEN, 2), (None, FORBIDDEN, 0), ("s3", None, 0)])
async def test_fence_waits_for_the_segment_but_not_for_the_checkpoint(instance, monkeypatch, archive, pod, polls):
    states = [SimpleNamespace(state="in production"), SimpleNamespace(state="shutting down")]
    instance.server.control_data = AsyncMock(side_effect=states)
    instance.config.archive = archive
    instance.kube.get.side_effect = [pod, pod]
    fenced_after = []

    async def fence(*_):
        fenced_after.append(instance.server.stop.await_count)

    monkeypatch.setattr(demotion, "fence", fence)
    await shutdown.step_down(instance)
    assert fenced_after == [polls]


async def test_upload_is_repeated_until_the_restarted_archiver_has_stored_it(instance, monkeypatch):
    send = AsyncMock(side_effect=[ConnectionRefusedError(), TimeoutError(), "no not yet", f"ok {SEGMENT}"])
    monkeypatch.setattr(final_wal, "send_command", send)
    await final_wal.await_archived(instance)
    assert [call.args[1].split()[:2] for call in send.await_args_list] == [["push", SEGMENT]] * 4


@pytest.mark.parametrize("cause", ["successor", "failing archive", "timeout"])
async def test_wait_for_the_upload_ends_and_reports_unarchived_commits(instance, monkeypatch, caplog, cause):
    async def hang(*_):
        instance.is_holder = cause != "successor"
        await asyncio.Event().wait()

    monkeypatch.setattr(final_wal, "send_command", hang)
    if cause == "failing archive":
        instance.volume.archive = {"failing_since": 1.0}
    if cause == "timeout":
        monkeypatch.setattr(final_wal, "UPLOAD_WAIT", 0.01)
    await asyncio.wait_for(final_wal.await_archived(instance), 10)
    assert any(record.levelname == "ERROR" for record in caplog.records) == (cause != "successor")


@pytest.mark.parametrize(("error", "stays"), [(FORBIDDEN, True), (Unavailable("timeout"), False), (None, False)])
async def test_only_a_deleted_clusters_replica_stays_until_the_primary_is_silent(instance, error, stays):
    silences = [0, 0, 3 * SECOND]
    instance.is_holder = False
    instance.kube.get.side_effect = error
    instance.peer = lambda _: SimpleNamespace(heard=boottime() - silences.pop(0))
    await final_wal.await_archived(instance)
    assert len(silences) == (0 if stays else 3)
