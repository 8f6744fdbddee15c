"""An instance that is asked to take over by force: what it asks, what it refuses without effect, what it swaps."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.election import takeover
from matriarch.agent.election.takeover import take_over
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.lease import Loss
from matriarch.decide.ha.takeover import SILENCE
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.herd import QUORUM, WAL, A, B, Herd

ALONE = replace(QUORUM, mode="alone", voters=(), k=0, system_identifier="7", wal=WalPosition(1, WAL + 4096))


class Lone(Herd):
    """B is asked. `says`: what each other instance answers; one that is not in there is silent."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(monkeypatch, ALONE)
        monkeypatch.setattr(takeover, "boottime", lambda: self.now)
        self.says: dict[str, Mapping[str, Any]] = {}
        self.b.postgres.system_identifier = "7"
        self.now += SILENCE

    async def get(self, name: str, _: str, **__: object) -> dict[str, Any]:
        if name not in self.says:
            raise Unavailable(f"{name} does not answer")
        quiet = {"role": "none", "system_identifier": "7", "streaming": False, "promised": 0}
        return {"instance": name, "incarnation": "3" * 12, **quiet, **self.says[name]}


def replica(lsn: int, **more: Any) -> dict[str, Any]:
    return {"role": "replica", "timeline": 1, "lsn": format_lsn(lsn), **more}


async def test_it_takes_the_lease_above_all_promises_and_says_the_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    lone = Lone(monkeypatch)
    lone.says = {"orders-3": replica(WAL - 8, promised=11), "orders-1": {"incarnation": "", "system_identifier": ""}}
    assert await take_over(lone.b, 5) == 12
    state = lone.api.state
    assert (state.epoch, state.holder, state.mode, state.voters) == (12, B, "alone", ())
    assert state.loss == Loss(12, A, WalPosition(1, WAL + 4096), WalPosition(1, WAL), forced=True)
    assert state.promoting is not None
    assert (lone.b.election.promised, lone.b.leases.authority) == (12, 12)
    assert lone.b.server.cut  # type: ignore[attr-defined]
    with pytest.raises(Refused, match="for epoch 5, but the cluster is at 12"):
        await take_over(lone.b, 5)


@pytest.mark.parametrize(
    ("says", "why"),
    [
        ({"orders-3": replica(WAL + 8)}, "orders-3 has more WAL"),
        ({"orders-3": {}}, "orders-3 answers and may have more WAL"),
        ({"orders-3": replica(WAL, streaming=True)}, "streams from orders-1"),
        ({"orders-1": {"incarnation": A.incarnation}}, "orders-1 still answers"),
    ],
)
async def test_a_refusal_changes_nothing(monkeypatch: pytest.MonkeyPatch, says: dict[str, Any], why: str) -> None:
    lone = Lone(monkeypatch)
    lone.says = says
    with pytest.raises(Refused, match=why):
        await take_over(lone.b, 5)
    assert (lone.api.state, lone.b.election.promised) == (ALONE, 0)
    assert not lone.b.server.cut  # type: ignore[attr-defined]


async def test_a_volume_takes_over_from_another_of_the_same_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    """That of the lost primary, under a new claim: whoever streams from its address streams from this instance."""
    lone = Lone(monkeypatch)
    lone.api.write(replace(ALONE, revision=1, holder=replace(B, incarnation="0" * 12)), "t1")
    lone.b.leases.observe(lone.api.object)
    lone.now += SILENCE
    lone.says = {"orders-3": replica(WAL, streaming=True)}
    assert await take_over(lone.b, 5) == 6
    assert (lone.api.state.holder, lone.b.is_holder) == (B, True)


@pytest.mark.parametrize("when", ["before the read", "before the swap"])
async def test_a_renewal_ends_it(monkeypatch: pytest.MonkeyPatch, when: str) -> None:
    lone = Lone(monkeypatch)
    if when == "before the read":
        lone.api.write(ALONE, "t1")
    else:
        lone.api.before = lambda: lone.api.write(ALONE, "t1")
    with pytest.raises(Refused, match="was alive"):
        await take_over(lone.b, 5)
    assert lone.api.state.holder == A
