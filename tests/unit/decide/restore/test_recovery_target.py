"""PITR to a recent time: how long it waits for the source, and what it replays if nothing was committed since."""

from __future__ import annotations

import time
from datetime import timedelta
from types import SimpleNamespace
from typing import Any, cast

import pytest
from aiohttp import web

from matriarch.agent.api import Api
from matriarch.agent.instance import Instance
from matriarch.agent.state import VolumeState
from matriarch.backup.postgresql.recovery import plan as recovery_plan
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.jobs import JobState
from matriarch.decide.restore.facts import Mode, RestoreStep
from matriarch.decide.restore.pitr import Archive
from matriarch.decide.restore.plan import plan_restore
from matriarch.decide.restore.recovery_target import COMMIT_MARGIN, SOURCE_TIMEOUT, is_settled, wait_for
from matriarch.jobs.spec import RecoveryTarget, WalPoint
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.repository.stores.base import Store
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.archive_world import MemoryStore
from tests.unit.support.restore_world import NOW, WRONG_KEY, facts, step_job

TICK = timedelta(microseconds=1)
TIME = RecoveryTarget(kind="time", value="2026-03-01T02:00:00Z")


@pytest.mark.parametrize(
    ("later", "waits"),
    [
        pytest.param(-TICK, False, id="future target: refused by verification"),
        pytest.param(timedelta(0), True, id="now"),
        pytest.param(SOURCE_TIMEOUT, True, id="the source is silent"),
        pytest.param(SOURCE_TIMEOUT + TICK, False, id="the source may be lost"),
    ],
)
def test_wait_for_the_source_is_bounded(later: timedelta, waits: bool) -> None:
    verdict = wait_for(NOW, NOW + later)
    assert (verdict is not None) == waits
    if verdict is not None:
        assert "WAL up to 2026-03-01T02:00:00+00:00 to be archived" in verdict.message


def test_target_settles_after_a_delay_because_commit_time_precedes_its_record() -> None:
    assert not is_settled(NOW, NOW + COMMIT_MARGIN - TICK)
    assert is_settled(NOW, NOW + COMMIT_MARGIN)


def test_no_job_is_created_before_the_source_confirms_the_target() -> None:
    unsettled = wait_for(NOW, NOW)
    waiting = plan_restore(facts(Mode.RECOVER, RestoreStep.VERIFY, unsettled=unsettled))
    assert (waiting.make_job, waiting.verdict, waiting.finished) == (None, unsettled, False)
    assert waiting.requeue is not None
    assert plan_restore(facts(Mode.RECOVER, RestoreStep.VERIFY)).make_job is RestoreStep.VERIFY
    failed = step_job(JobState.FAILED, result=WRONG_KEY)
    assert plan_restore(facts(Mode.RECOVER, RestoreStep.VERIFY, unsettled=unsettled, work=failed)).finished


@pytest.mark.parametrize("arrives", [True, False])
def test_the_check_waits_until_the_segment_is_archived(monkeypatch: pytest.MonkeyPatch, arrives: bool) -> None:
    """Verification waits for the segment that ends at the LSN, not the one that starts there."""
    segments = {(2, 3): NOW}
    monkeypatch.setattr(recovery_plan, "read_listing", lambda *_: SimpleNamespace(segments=dict(segments)))
    pauses: list[float] = []

    def pause(seconds: float) -> None:
        pauses.append(seconds)
        if arrives:
            segments[2, 4] = NOW

    found = recovery_plan.await_archived(
        cast("Store", MemoryStore()), (), WalPoint(timeline=2, lsn="0/5000000"), pause, within=9.0 * arrives
    )
    assert found == arrives
    assert len(pauses) == int(arrives)


@pytest.mark.parametrize(
    ("archived", "fragment"),
    [
        pytest.param((), "the end of the backup, 2026-03-01T02:00:00Z", id="no archive"),
        pytest.param((2,), "the end of the backup", id="switched off before the backup"),
        pytest.param((3, 4), "", id="WAL follows"),
    ],
)
def test_latest_without_later_wal_is_reported_as_the_end_of_the_backup(
    monkeypatch: pytest.MonkeyPatch, archived: tuple[int, ...], fragment: str
) -> None:
    physical = SimpleNamespace(timeline=1, stop_lsn="0/3000148")
    origin = SimpleNamespace(system_identifier="7")
    body = SimpleNamespace(id="b", physical=physical, finished="2026-03-01T02:00:00.000Z", suspect=False, origin=origin)
    monkeypatch.setattr(recovery_plan.physical_restore, "find", lambda *_: SimpleNamespace(body=body))
    monkeypatch.setattr(recovery_plan.unpacking, "merge_chain", lambda *_: None)
    monkeypatch.setattr(recovery_plan, "_same_version", lambda *_, **__: None)
    archive = Archive(histories={}, segments={(1, number): NOW for number in archived})
    monkeypatch.setattr(recovery_plan, "read_archive", lambda *_: archive)
    found = recovery_plan.plan_recovery(cast("Store", MemoryStore()), "b", (), RecoveryTarget(kind="latest"))
    assert fragment in found.choice
    assert bool(found.choice) == bool(fragment)


@pytest.mark.parametrize(
    ("given", "outcome"),
    [
        pytest.param({}, None, id="archiving primary"),
        pytest.param({"is_holder": False}, "NotPrimary", id="a replica"),
        pytest.param({"archive": None}, "NotArchiving", id="without an archive"),
        pytest.param({"archive": {"error": "no answer"}}, "NotArchiving", id="store unavailable"),
        pytest.param({"in_recovery": True}, "Unavailable", id="promotion in progress"),
    ],
)
async def test_only_an_archiving_primary_confirms_its_wal_position(given: dict[str, Any], outcome: str | None) -> None:
    async def poll_postgres() -> Any:
        return SimpleNamespace(in_recovery=given.get("in_recovery", False), timeline=2)

    async def end_segment() -> int:
        return 5 * SEGMENT_SIZE

    instance = FakeInstance(
        is_holder=given.get("is_holder", True),
        volume=VolumeState(archive=given.get("archive", {"error": ""})),
        env=SimpleNamespace(instance="orders-1"),
        poll_postgres=poll_postgres,
        server=FakeServer(end_segment=end_segment),
    )
    api = Api.__new__(Api)
    api._instance = cast("Instance", instance)
    if outcome is not None:
        with pytest.raises((Refused, Unavailable)) as refused:
            await api.segment(cast("web.Request", None), {})
        assert vars(refused.value)["reason"] == outcome
        return
    began = time.time()
    response = await api.segment(cast("web.Request", None), {})
    assert (response["timeline"], response["lsn"]) == (2, "0/5000000")
    assert began <= response["at"] <= time.time()
