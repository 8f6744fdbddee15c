"""Detection of a frozen standby, whose PostgreSQL accepts no connections, and its effect on routing and failover."""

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
from matriarch.decide.instance.frozen import PROBE_INTERVAL, REPORT_TTL, SECOND
from tests.unit.agent.election.replay_fakes import END, fake_primary, voter_group, wal_sender
from tests.unit.agent.primary.peer_fakes import ADDRESSES, FakePeers, fake_sender, readable_after
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import A, B, C

ContextSwitches = tuple[int, int] | None


class Postmaster(FakeServer):
    """A fake postmaster. `ran` maps a time in nanoseconds to its PID and number of context switches."""

    def __init__(self, ran: Callable[[int], ContextSwitches], *, listens: bool = True) -> None:
        self.now = 0
        self.probes = 0
        self._ran = ran
        self._listens = listens

    def context_switches(self) -> ContextSwitches:
        return self._ran(self.now)

    def probe_postmaster(self) -> bool:
        self.probes += self._listens
        return self._listens

    def poll_for(self, seconds: int, *, every: float = 0.5, role: str = "standby") -> list[int]:
        """Poll for the given time and return each result at which the frozen state changed."""
        results, probe = [0], ConnectionProbe(FakeInstance(server=self, server_role=role))  # type: ignore[arg-type]
        while self.now < seconds * SECOND:
            self.now += int(every * SECOND)
            if bool(since := probe.poll(self.now)) != bool(results[-1]):
                results.append(since)
        return results


STOPPED = 62 * SECOND
RESUMED = 100 * SECOND


def stopped(now: int) -> ContextSwitches:
    """Model a postmaster that runs on every probe, except between STOPPED and RESUMED."""
    return (7, STOPPED if STOPPED <= now < RESUMED else now)


def test_frozen_postmaster_is_detected_within_seconds_and_cleared_on_resume() -> None:
    _, since, after_resume = Postmaster(stopped).poll_for(200)
    assert STOPPED <= since <= STOPPED + PROBE_INTERVAL
    assert after_resume == 0


@pytest.mark.parametrize(
    ("ran", "every"),
    [
        pytest.param(lambda now: (7, now), 0.5, id="running, even if clients wait for locks or slots"),
        pytest.param(lambda now: (7, now // (4 * SECOND)), 0.5, id="rarely scheduled"),
        pytest.param(lambda _: None, 0.5, id="waiting for CPU, or no counter available"),
        pytest.param(lambda now: (7, now), 30.0, id="agent is starved too"),
        pytest.param(lambda now: (now // (4 * SECOND), 1), 0.5, id="PID keeps changing"),
    ],
)
def test_slow_or_restarting_postmaster_is_not_frozen(ran: Callable[[int], ContextSwitches], every: float) -> None:
    assert Postmaster(ran).poll_for(600, every=every) == [0]


def test_unprobed_idle_postmaster_is_not_frozen() -> None:
    idle = Postmaster(lambda _: (7, 1), listens=False)
    assert idle.poll_for(600) == [0]
    assert Postmaster(lambda _: (7, 1)).poll_for(600, role="primary") == [0]


def test_paused_machine_is_not_reported_as_frozen() -> None:
    """The agent was paused too, between two polls."""
    paused = Postmaster(lambda now: (7, 1 if now < 1000 * SECOND else now))
    probe = ConnectionProbe(FakeInstance(server=paused, server_role="standby"))  # type: ignore[arg-type]
    for at in (10, 10.5, 999.9, 1000.4):
        paused.now = int(at * SECOND)
        assert probe.poll(paused.now) == 0


def test_probe_opens_at_most_one_connection_per_five_seconds() -> None:
    healthy = Postmaster(lambda now: (7, now))
    healthy.poll_for(600)
    assert healthy.probes <= 120


async def test_frozen_replica_gets_no_reads_until_the_report_is_cleared_or_expires(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 1000 * SECOND
    for module in (instance, upstream):
        monkeypatch.setattr(module, "boottime", lambda: now)
    nothing = AsyncMock(return_value=[])
    peers = FakePeers()
    peers.response = {"lets_in": True}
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
    streams = (fake_sender("orders-2"), fake_sender("orders-3"))
    await readable_after(readers, *streams)
    assert readers.readable(streams) == {"orders-2", "orders-3"}
    for cleared_by in ("new report", "expiry"):
        await upstream.report_upstream(holder, "orders-2", frozen=True)
        assert readers.readable(streams) == {"orders-3"}
        if cleared_by == "new report":
            await upstream.report_upstream(holder, "orders-2")
        else:
            now += REPORT_TTL
        assert readers.readable(streams) == {"orders-2", "orders-3"}


async def test_frozen_replica_is_refused_as_switchover_target() -> None:
    with pytest.raises(Refused, match="orders-2 does not accept connections"):
        await demotion.check_switchover_target(fake_primary([wal_sender(END)], frozen=["orders-2"]), "orders-2")


@pytest.mark.parametrize("more", [0, 8])
async def test_frozen_replica_is_not_elected(monkeypatch: pytest.MonkeyPatch, more: int) -> None:
    """A frozen replica still votes, because its WAL is intact.

    If it alone has the newest WAL, the Lease keeps its holder until the replica's PostgreSQL has restarted, because
    the old primary may return first.
    """
    herd = voter_group(monkeypatch, b=0, more=more)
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


@pytest.mark.parametrize("api_unavailable", [True, False])
async def test_primary_trusts_a_reported_pod_address_only_while_the_api_is_unavailable(api_unavailable: bool) -> None:
    """Otherwise the primary would terminate the new Pod's stream and receive no commit acknowledgements."""
    nothing = AsyncMock(return_value=[])
    holder: Any = FakeInstance(
        addresses={"orders-2": "10.0.0.2"},
        primary=PrimaryState(frozen_replicas={}),
        lease=SimpleNamespace(voters=()),
        is_upstream=True,
        postgres=PostgresState(status=None),
        leases=SimpleNamespace(api_unavailable=api_unavailable),
        volume=VolumeState(),
        server=FakeServer(
            member_slots=nothing, replication=nothing, oldest_wal_lsn=AsyncMock(return_value=0), has_tablespaces=nothing
        ),
    )
    await upstream.report_upstream(holder, "orders-2", address="10.0.0.22")
    assert holder.addresses == {"orders-2": "10.0.0.22" if api_unavailable else "10.0.0.2"}
