"""A tablespace prevents a re-clone, which is refused before the replica loses its vote or its data."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.primary import upstream
from matriarch.agent.standby import follow
from matriarch.agent.standby.follow import Follower
from matriarch.agent.state import PostgresState, PrimaryState, StandbyState, VolumeState
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import Space
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

A = Member("orders-1", "a")
B = Member("orders-2", "b")
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(), k=1, opened=True)


def _instance(member: Member, **server: Any) -> Any:
    return FakeInstance(
        me=member,
        lease=LEASE,
        is_upstream=True,
        postgres=PostgresState(status=None, system_identifier="7"),
        volume=VolumeState(space=Space()),
        kube=None,
        server=FakeServer(**server),
        env=SimpleNamespace(pod_ip="10.0.0.9", instance=member.instance, node="n"),
        addresses={A.instance: "10.0.0.1"},
        primary=PrimaryState(frozen_replicas={}),
        standby=StandbyState(frozen_since=0),
    )


@pytest.mark.parametrize("has_tablespaces", [False, True])
async def test_tablespace_on_primary_prevents_reclone(monkeypatch: pytest.MonkeyPatch, has_tablespaces: bool) -> None:
    empty = AsyncMock(return_value=[])
    primary = _instance(
        A,
        member_slots=empty,
        replication=empty,
        oldest_wal_lsn=AsyncMock(return_value=0),
        has_tablespaces=AsyncMock(return_value=has_tablespaces),
    )
    replica = _instance(B, kind=AsyncMock(return_value="standby"), assert_no_tablespaces=AsyncMock())
    replica.peers = SimpleNamespace(post=AsyncMock(return_value=await upstream.report_upstream(primary, B.instance)))
    follower = Follower(replica)
    follower.repair._source = await upstream.request_upstream_report(replica, A)
    monkeypatch.setattr(follow, "_reachable", AsyncMock(side_effect=Unavailable("so far")))
    with pytest.raises(Unavailable, match="orders-1 has a tablespace" if has_tablespaces else "so far"):
        await follower.clone(LEASE, A)
    replica.server.datadir.kind.return_value = "none"  # a new volume
    with pytest.raises(Unavailable, match="so far"):
        await follower.clone(LEASE, A)


async def test_local_tablespace_prevents_reclone() -> None:
    replica = _instance(
        B, kind=AsyncMock(return_value="standby"), assert_no_tablespaces=AsyncMock(side_effect=Unavailable("has one"))
    )
    with pytest.raises(Unavailable, match="has one"):
        await Follower(replica).clone(LEASE, A)
