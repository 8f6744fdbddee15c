"""What the doctor takes for a sign, look by look."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.postgres.replication.standby_repair import ReplayStatus
from matriarch.agent.standby import replica_repair as module
from matriarch.agent.standby.replica_repair import ReplicaRepair
from matriarch.agent.state import PostgresState, StandbyState, VolumeState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import Space
from matriarch.decide.instance.replica_repair import PrimaryReport, RepairHistory, choose_repair, diagnose
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True)
MIB = 1 << 20


class Standby:
    """`replayed` and `received` in MiB; without a WAL receiver unless it `streams`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, delay: int = 0, streams: bool = False) -> None:
        self.now = 1000 * SECOND
        monkeypatch.setattr(module, "boottime", lambda: self.now)

        async def replay() -> ReplayStatus:
            return ReplayStatus(paused=self.paused, max_delay_ms=30_000, replaying=self.works, at_end=self.at_end)

        async def lacking() -> tuple[str, ...]:
            return self.lacks

        self.works = self.paused = self.at_end = False
        self.lacks: tuple[str, ...] = ()
        self.receiver = SimpleNamespace(status="streaming") if streams else None
        instance: Any = FakeInstance(
            lease=LEASE,
            me=B,
            server_role="standby",
            postgres=PostgresState(crashes=[]),
            volume=VolumeState(space=Space()),
            delay=delay,
            standby=StandbyState(frozen_since=0),
            server=FakeServer(replay_status=replay, settings_below_primary=lacking),
            kube=None,
            env=SimpleNamespace(node="n", instance="orders-2"),
        )
        self.repair = ReplicaRepair(instance, again=replay, stop=replay, clone=replay)
        self.repair._source = PrimaryReport("there", oldest_lsn=900 * MIB, flushed_lsn=1000 * MIB, others=1)

    async def looks(self, seconds: int, replayed: int, received: int | None, *, pace: int) -> str | None:
        """What is found after so many looks, one a second."""
        for _ in range(seconds):
            self.now += SECOND
            replayed += pace
            position = WalPosition(1, (replayed if received is None else received) * MIB)
            status: Any = SimpleNamespace(
                position=position, replayed_lsn=replayed * MIB, receiver=self.receiver,
                received_lsn=None if received is None else received * MIB,
            )  # fmt: skip
            await self.repair._observe(status, self.now)
        found = diagnose(self.repair._observation)
        return found.fault if found is not None else None


async def test_a_standby_that_still_replays_what_is_here_is_not_ill(monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL starts to receive after that. What the primary has thrown away by then lies in its own folder."""
    standby = Standby(monkeypatch)
    assert await standby.looks(300, 100, None, pace=2) is None
    assert await standby.looks(60, 700, None, pace=0) == "WalMissing", "it stands still, and needs what is gone"


@pytest.mark.parametrize("received", [None, 800])
async def test_nor_is_one_that_stays_behind_on_purpose(monkeypatch: pytest.MonkeyPatch, received: int | None) -> None:
    assert await Standby(monkeypatch, delay=3600).looks(300, 100, received, pace=0) is None


async def test_its_delay_does_not_excuse_a_record_of_which_the_rest_never_comes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    standby = Standby(monkeypatch, delay=3600)
    standby.at_end = True
    assert await standby.looks(300, 799, 800, pace=0) == "WalMissing"


@pytest.mark.parametrize(("received", "ailment"), [(None, "NoStream"), (980, "ReplayStuck")])
async def test_one_record_may_take_as_long_as_it_likes(
    monkeypatch: pytest.MonkeyPatch, received: int | None, ailment: str
) -> None:
    """A database that is copied is one record, and takes every replica equally long. After a restart the copy would
    begin anew, and WAL is received only when all that is here is replayed."""
    standby = Standby(monkeypatch, streams=received is not None)
    await standby.looks(1, 950, received, pace=0)
    standby.works = True
    assert await standby.looks(900, 950, received, pace=0) is None
    standby.works = False
    assert await standby.looks(301, 950, received, pace=0) == ailment


async def test_a_delayed_replica_that_somebody_paused_stays_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """Perhaps it has the last copy of what a mistake destroyed, and the mistake comes next."""
    late = Standby(monkeypatch, delay=3600, streams=True)
    other = Standby(monkeypatch, streams=True)
    late.paused = other.paused = True
    assert await other.looks(62, 100, 800, pace=0) == "ReplayPaused"
    assert await late.looks(9000, 100, 800, pace=0) is None
    late.receiver = None  # while replay is paused PostgreSQL starts no other
    for received, ailment in ((950, "NoStream"), (800, "WalMissing")):
        assert await late.looks(30, received, received, pace=0) == ailment
        found = diagnose(late.repair._observation)
        assert found is not None
        assert choose_repair(found, RepairHistory(), late.repair._observation, 1e9).repair == "wait", (
            "a restart would resume"
        )
    late.lacks = ("max_connections",)
    assert await late.looks(62, 100, 950, pace=0) == "ReplayPaused", "PostgreSQL itself paused it, until a restart"
