"""A standby whose PostgreSQL takes no connections: when that is said, who is spared, and what follows from it."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent import instance
from matriarch.agent.election.candidate import ElectionDeferred, run_election
from matriarch.agent.primary import demotion, upstream
from matriarch.agent.primary.destinations import ReadableReplicas
from matriarch.agent.standby.connection_probe import ConnectionProbe
from matriarch.agent.state import PostgresState, PrimaryState, VolumeState
from matriarch.common.errors import Refused
from matriarch.decide.instance.frozen import BELIEVED_FOR, PROBE_EVERY, SECOND
from tests.unit.agent.election.replay_fakes import END, herd_of, primary, sender
from tests.unit.agent.primary.peer_fakes import ADDRESSES, _Peers, _sender, _told
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import A, B, C

Turns = tuple[int, int] | None


class Postmaster(FakeServer):
    """`ran` says at each instant (ns) how often it had run, with its pid."""

    def __init__(self, ran: Callable[[int], Turns], *, listens: bool = True) -> None:
        self.now = 0
        self.knocks = 0
        self._ran = ran
        self._listens = listens

    def context_switches(self) -> Turns:
        return self._ran(self.now)

    def probe_postmaster(self) -> bool:
        self.knocks += self._listens
        return self._listens

    def looks(self, seconds: int, *, every: float = 0.5, role: str = "standby") -> list[int]:
        """Each answer that is another than the one before."""
        said, knocks = [0], ConnectionProbe(FakeInstance(server=self, server_role=role))  # type: ignore[arg-type]
        while self.now < seconds * SECOND:
            self.now += int(every * SECOND)
            if bool(since := knocks.poll(self.now)) != bool(said[-1]):
                said.append(since)
        return said


STOPPED = 62 * SECOND
AGAIN = 100 * SECOND


def stopped(now: int) -> Turns:
    """It runs but for that time, and whenever somebody knocks."""
    return (7, STOPPED if STOPPED <= now < AGAIN else now)


def test_one_that_stands_still_is_known_within_seconds_and_until_it_goes_on() -> None:
    _, since, well = Postmaster(stopped).looks(200)
    assert STOPPED <= since <= STOPPED + PROBE_EVERY
    assert well == 0


@pytest.mark.parametrize(
    ("ran", "every"),
    [
        pytest.param(lambda now: (7, now), 0.5, id="it runs: whoever waits behind it, for a lock or a place"),
        pytest.param(lambda now: (7, now // (4 * SECOND)), 0.5, id="it hardly ever does"),
        pytest.param(lambda _: None, 0.5, id="it waits for a processor, or nobody counts"),
        pytest.param(lambda now: (7, now), 30.0, id="the agent does not get its turns either"),
        pytest.param(lambda now: (now // (4 * SECOND), 1), 0.5, id="it is another each time"),
    ],
)
def test_nobody_else_is(ran: Callable[[int], Turns], every: float) -> None:
    assert Postmaster(ran).looks(600, every=every) == [0]


def test_nor_one_that_sleeps_since_nobody_knocks() -> None:
    idle = Postmaster(lambda _: (7, 1), listens=False)
    assert idle.looks(600) == [0]
    assert Postmaster(lambda _: (7, 1)).looks(600, role="primary") == [0]


def test_a_machine_that_stood_still_says_nothing() -> None:
    """Between two looks of an agent that was paused as well."""
    paused = Postmaster(lambda now: (7, 1 if now < 1000 * SECOND else now))
    knocks = ConnectionProbe(FakeInstance(server=paused, server_role="standby"))  # type: ignore[arg-type]
    for at in (10, 10.5, 999.9, 1000.4):
        paused.now = int(at * SECOND)
        assert knocks.poll(paused.now) == 0


def test_it_costs_one_connection_in_five_seconds() -> None:
    healthy = Postmaster(lambda now: (7, now))
    healthy.looks(600)
    assert healthy.knocks <= 120


async def test_readers_are_led_elsewhere_until_it_says_otherwise(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 1000 * SECOND
    for module in (instance, upstream):
        monkeypatch.setattr(module, "boottime", lambda: now)
    nothing = AsyncMock(return_value=[])
    peers = _Peers()
    peers.says = {"lets_in": True}
    server = FakeServer(
        member_slots=nothing, replication=nothing, oldest_wal_lsn=AsyncMock(return_value=0), has_tablespaces=nothing
    )
    holder: Any = FakeInstance(
        config=SimpleNamespace(instances=tuple(ADDRESSES), delays={}),
        addresses=ADDRESSES,
        peers=peers,
        primary=PrimaryState(frozen_replicas={}),
        lease=SimpleNamespace(voters=(B, C)),
        is_upstream=True,
        server=server,
        postgres=PostgresState(status=None),
        leases=SimpleNamespace(api_unavailable=False),
        volume=VolumeState(),
    )
    holder.is_frozen = lambda name: instance.Instance.is_frozen(holder, name)
    readers = ReadableReplicas(holder)
    streams = (_sender("orders-2"), _sender("orders-3"))
    await _told(readers, *streams)
    assert readers.readable(streams) == {"orders-2", "orders-3"}
    for ends in ("it says so", "it is silent"):
        await upstream.report_upstream(holder, "orders-2", frozen=True)
        assert readers.readable(streams) == {"orders-3"}
        if ends == "it says so":
            await upstream.report_upstream(holder, "orders-2")
        else:
            now += BELIEVED_FOR
        assert readers.readable(streams) == {"orders-2", "orders-3"}


async def test_it_is_no_heir() -> None:
    with pytest.raises(Refused, match="orders-2 does not accept connections"):
        await demotion.check_switchover_target(primary([sender(END)], frozen=["orders-2"]), "orders-2")


@pytest.mark.parametrize("more", [0, 8])
async def test_it_is_elected_neither(monkeypatch: pytest.MonkeyPatch, more: int) -> None:
    """It votes, for its WAL is whole. Where it alone has the newest, the Lease stays with the old holder until
    PostgreSQL was started again: that one may be back before."""
    herd = herd_of(monkeypatch, b=0, more=more)
    herd.b.standby.frozen_since = 1
    if more:
        with pytest.raises(ElectionDeferred, match="orders-2 was asked to run for election"):
            await run_election(herd.c)
        with pytest.raises(ElectionDeferred, match="PostgreSQL on orders-2 does not accept connections"):
            await run_election(herd.b)
        assert (herd.api.state.holder, herd.b.election.promised) == (A, 0)
        herd.b.standby.frozen_since = 0
        assert await run_election(herd.b) is not None
    else:
        with pytest.raises(ElectionDeferred, match="orders-3 was asked to run for election"):
            await run_election(herd.b)
        assert await run_election(herd.c) is not None
        assert herd.api.state.holder == C


@pytest.mark.parametrize("away", [True, False])
async def test_while_the_api_server_refuses_the_holder_a_new_pod_says_itself_where_it_is(away: bool) -> None:
    """Else the holder would end its stream, and hear of no commit."""
    nothing = AsyncMock(return_value=[])
    holder: Any = FakeInstance(
        addresses={"orders-2": "10.0.0.2"},
        primary=PrimaryState(frozen_replicas={}),
        lease=SimpleNamespace(voters=()),
        is_upstream=True,
        postgres=PostgresState(status=None),
        leases=SimpleNamespace(api_unavailable=away),
        volume=VolumeState(),
        server=FakeServer(
            member_slots=nothing, replication=nothing, oldest_wal_lsn=AsyncMock(return_value=0), has_tablespaces=nothing
        ),
    )
    await upstream.report_upstream(holder, "orders-2", address="10.0.0.22")
    assert holder.addresses == {"orders-2": "10.0.0.22" if away else "10.0.0.2"}
