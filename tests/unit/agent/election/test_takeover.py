"""Forced takeover: the checks of peers, refusals without side effects, and the Lease swap."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.election import takeover
from matriarch.agent.election.takeover import take_over
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.lease import Loss
from matriarch.decide.ha.takeover import SILENCE_TIMEOUT
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.herd import QUORUM, WAL, A, B, VoterGroup

ALONE = replace(QUORUM, mode="alone", voters=(), k=0, system_identifier="7", wal=WalPosition(1, WAL + 4096))


class TakeoverCluster(VoterGroup):
    """A cluster in which B takes over. `replies` holds each peer's status; a peer without an entry is unreachable."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(monkeypatch, ALONE)
        monkeypatch.setattr(takeover, "boottime", lambda: self.now)
        self.replies: dict[str, Mapping[str, Any]] = {}
        self.b.postgres.system_identifier = "7"
        self.now += SILENCE_TIMEOUT

    async def get(self, name: str, _: str, **__: object) -> dict[str, Any]:
        if name not in self.replies:
            raise Unavailable(f"{name} does not answer")
        defaults = {"role": "none", "system_identifier": "7", "streaming": False, "upstream": "", "promised": 0}
        return {"instance": name, "incarnation": "3" * 12, **defaults, **self.replies[name]}


def replica(lsn: int, **more: Any) -> dict[str, Any]:
    return {"role": "replica", "timeline": 1, "lsn": format_lsn(lsn), **more}


async def test_takeover_exceeds_all_promised_epochs_and_records_the_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = TakeoverCluster(monkeypatch)
    cluster.replies = {
        "orders-3": replica(WAL - 8, promised=11),
        "orders-1": {"incarnation": "", "system_identifier": ""},
    }
    assert await take_over(cluster.b, 5) == 12
    state = cluster.api.state
    assert (state.epoch, state.holder, state.mode, state.voters) == (12, B, "alone", ())
    assert state.loss == Loss(12, A, WalPosition(1, WAL + 4096), WalPosition(1, WAL), forced=True)
    assert state.promoting is not None
    assert (cluster.b.election.promised, cluster.b.leases.authority) == (12, 12)
    assert cluster.b.server.cut  # type: ignore[attr-defined]
    with pytest.raises(Refused, match="for epoch 5, but the cluster is at 12"):
        await take_over(cluster.b, 5)


@pytest.mark.parametrize(
    ("replies", "message"),
    [
        ({"orders-3": replica(WAL + 8)}, "orders-3 has more WAL"),
        ({"orders-3": {}}, "orders-3 answers and may have more WAL"),
        ({"orders-3": replica(WAL, streaming=True)}, "streams from orders-1"),
        ({"orders-1": {"incarnation": A.incarnation}}, "orders-1 still answers"),
    ],
)
async def test_a_refusal_changes_nothing(
    monkeypatch: pytest.MonkeyPatch, replies: dict[str, Any], message: str
) -> None:
    cluster = TakeoverCluster(monkeypatch)
    cluster.replies = replies
    with pytest.raises(Refused, match=message):
        await take_over(cluster.b, 5)
    assert (cluster.api.state, cluster.b.election.promised) == (ALONE, 0)
    assert not cluster.b.server.cut  # type: ignore[attr-defined]


async def test_a_volume_takes_over_from_another_of_the_same_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    """The lost primary has a new claim, so a replica that streams from its address streams from this instance."""
    cluster = TakeoverCluster(monkeypatch)
    cluster.api.write(replace(ALONE, revision=1, holder=replace(B, incarnation="0" * 12)), "t1")
    cluster.b.leases.observe(cluster.api.object)
    cluster.now += SILENCE_TIMEOUT
    cluster.replies = {"orders-3": replica(WAL, streaming=True)}
    assert await take_over(cluster.b, 5) == 6
    assert (cluster.api.state.holder, cluster.b.is_holder) == (B, True)


@pytest.mark.parametrize("when", ["before the read", "before the swap"])
async def test_renewal_cancels_takeover(monkeypatch: pytest.MonkeyPatch, when: str) -> None:
    cluster = TakeoverCluster(monkeypatch)
    if when == "before the read":
        cluster.api.write(ALONE, "t1")
    else:
        cluster.api.before = lambda: cluster.api.write(ALONE, "t1")
    with pytest.raises(Refused, match="was alive"):
        await take_over(cluster.b, 5)
    assert cluster.api.state.holder == A
