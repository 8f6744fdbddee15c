"""The pre-vote runs concurrently with the Lease read if the primary has reported that it is fenced."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.election import candidate
from matriarch.agent.election.candidate import ElectionDeferred, run_election
from matriarch.agent.heartbeat.messages import PeerView
from matriarch.decide.ha.election import ASYNC_LEASE
from matriarch.decide.ha.lease import CleanStop, LeaseState
from tests.unit.support.herd import ASYNC, QUORUM, WAL, A, B, C, VoterGroup


def record_reads(herd: VoterGroup, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return a list that records subsequent reads from the API server."""
    calls: list[str] = []
    real = herd.api.get

    async def get(*args: object, **options: object) -> dict[str, Any]:
        calls.append("get")
        return await real(*args, **options)

    monkeypatch.setattr(herd.api, "get", get)
    return calls


def record_posts(herd: VoterGroup, monkeypatch: pytest.MonkeyPatch, order: list[str]) -> None:
    """Record subsequent requests to peers in `order`."""
    post = herd.post

    async def recording_post(to: str, path: str, body: Mapping[str, Any], *, timeout: float = 1.0) -> dict[str, Any]:
        order.append(path)
        return await post(to, path, body, timeout=timeout)

    monkeypatch.setattr(herd, "post", recording_post)


async def test_pre_vote_overlaps_lease_read_after_primary_reports_fencing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    herd = VoterGroup(monkeypatch, QUORUM)
    for member in herd.members.values():
        member.heartbeat.hear(a=PeerView("orders-1", heard=herd.now, fenced=5))  # type: ignore[attr-defined]
    order = record_reads(herd, monkeypatch)
    record_posts(herd, monkeypatch, order)
    real = herd.api.get

    async def slow(*args: object, **options: object) -> dict[str, Any]:
        await asyncio.sleep(0.05)
        return await real(*args, **options)

    monkeypatch.setattr(herd.api, "get", slow)
    assert await run_election(herd.b) is not None
    assert (herd.api.state.holder, order) == (B, ["/v1/prevote", "get", "/v1/promise"])


async def test_candidate_yields_to_switchover_target_not_yet_seen_by_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a switchover, the "fenced" heartbeat can arrive before the Lease that names the target."""
    herd = VoterGroup(monkeypatch, QUORUM)
    for member in herd.members.values():
        member.heartbeat.hear(a=PeerView("orders-1", heard=herd.now, fenced=5))  # type: ignore[attr-defined]
    named = replace(QUORUM, switchover_target=C, clean_stop=CleanStop(1, WAL - 100))
    herd.api.write(named, "t1")
    with pytest.raises(ElectionDeferred, match="Lease changed during the pre-vote"):
        await run_election(herd.b)
    assert (herd.b.election.promised, herd.c.election.promised, herd.api.state) == (
        0,
        0,
        replace(named, revision=herd.api.state.revision),
    )


async def test_lease_changed_during_pre_vote_is_not_swapped(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = VoterGroup(monkeypatch, QUORUM)
    for member in herd.members.values():
        member.heartbeat.hear(a=PeerView("orders-1", heard=herd.now, fenced=5))  # type: ignore[attr-defined]
    herd.api.write(replace(QUORUM, leaving=("orders-3",)), "t1")  # the watch has not delivered this yet
    with pytest.raises(ElectionDeferred, match="Lease changed during the pre-vote"):
        await run_election(herd.b)
    assert (herd.api.state.holder, herd.b.election.promised, herd.c.election.promised) == (A, 0, 0)
    assert await run_election(herd.b) is not None


async def test_voter_that_learns_of_fencing_late_is_asked_again_after_lease_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    herd = VoterGroup(monkeypatch, replace(QUORUM, voters=(B, C), k=1))
    fenced = PeerView("orders-1", heard=herd.now, fenced=5)
    herd.b.heartbeat.hear(a=fenced)  # type: ignore[attr-defined]
    herd.c.heartbeat.view = replace(  # type: ignore[misc]
        herd.c.heartbeat.view, granted_until=herd.now + SECOND, granted_epoch=5
    )
    real = herd.api.get

    async def slow(*args: object, **options: object) -> dict[str, Any]:
        await asyncio.sleep(0.02)
        herd.c.heartbeat.hear(a=fenced)  # type: ignore[attr-defined]
        return await real(*args, **options)

    monkeypatch.setattr(herd.api, "get", slow)
    assert await run_election(herd.b) is not None


async def test_voter_unaware_of_fencing_is_asked_again_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = VoterGroup(monkeypatch, QUORUM)
    herd.b.heartbeat.hear(a=PeerView("orders-1", heard=herd.now, fenced=5))  # type: ignore[attr-defined]
    herd.c.heartbeat.view = replace(  # type: ignore[misc]
        herd.c.heartbeat.view, granted_until=herd.now + SECOND, granted_epoch=5
    )
    with pytest.raises(ElectionDeferred, match="orders-3: the primary sent a heartbeat recently") as deferred:
        await run_election(herd.b)
    assert deferred.value.wait <= candidate.PROPAGATION_DELAY


@pytest.mark.parametrize("state", [QUORUM, ASYNC])
async def test_lease_is_read_before_pre_vote_if_primary_is_only_silent(
    monkeypatch: pytest.MonkeyPatch, state: LeaseState
) -> None:
    herd = VoterGroup(monkeypatch, state)
    herd.now += 10 * SECOND + ASYNC_LEASE
    order = record_reads(herd, monkeypatch)
    record_posts(herd, monkeypatch, order)
    assert await run_election(herd.b) is not None
    assert order[:2] == ["get", "/v1/prevote"]
