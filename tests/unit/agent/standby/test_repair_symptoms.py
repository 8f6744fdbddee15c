"""Which faults replica repair diagnoses from a series of polls."""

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
    """A fake standby. Positions are in MiB, and it has a WAL receiver only if `streams` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, delay: int = 0, streams: bool = False) -> None:
        self.now = 1000 * SECOND
        monkeypatch.setattr(module, "boottime", lambda: self.now)

        async def replay() -> ReplayStatus:
            return ReplayStatus(paused=self.paused, max_delay_ms=30_000, replaying=self.replaying, at_end=self.at_end)

        async def lacking() -> tuple[str, ...]:
            return self.lacks

        self.replaying = self.paused = self.at_end = False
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

    async def diagnose_after(self, seconds: int, replayed: int, received: int | None, *, pace: int) -> str | None:
        """Poll once a second for `seconds`, and return the diagnosed fault."""
        for _ in range(seconds):
            self.now += SECOND
            replayed += pace
            position = WalPosition(1, (replayed if received is None else received) * MIB)
            status: Any = SimpleNamespace(
                position=position,
                replayed_lsn=replayed * MIB,
                receiver=self.receiver,
                received_lsn=None if received is None else received * MIB,
            )
            await self.repair._observe(status, self.now)
        found = diagnose(self.repair._observation)
        return found.fault if found is not None else None


async def test_standby_replaying_local_wal_is_healthy(monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL starts streaming only afterwards. WAL that the primary has removed may still be present locally."""
    standby = Standby(monkeypatch)
    assert await standby.diagnose_after(300, 100, None, pace=2) is None
    assert await standby.diagnose_after(60, 700, None, pace=0) == "WalMissing", (
        "replay has stopped and needs removed WAL"
    )


@pytest.mark.parametrize("received", [None, 800])
async def test_delayed_standby_is_healthy(monkeypatch: pytest.MonkeyPatch, received: int | None) -> None:
    assert await Standby(monkeypatch, delay=3600).diagnose_after(300, 100, received, pace=0) is None


async def test_delay_does_not_hide_missing_end_of_record(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    standby = Standby(monkeypatch, delay=3600)
    standby.at_end = True
    assert await standby.diagnose_after(300, 799, 800, pace=0) == "WalMissing"


@pytest.mark.parametrize(("received", "fault"), [(None, "NoStream"), (980, "ReplayStuck")])
async def test_replay_of_one_record_has_no_time_limit(
    monkeypatch: pytest.MonkeyPatch, received: int | None, fault: str
) -> None:
    """Copying a database is one record, and takes equally long on every replica.

    A restart would repeat the copy, and streaming begins only after all local WAL is replayed.
    """
    standby = Standby(monkeypatch, streams=received is not None)
    await standby.diagnose_after(1, 950, received, pace=0)
    standby.replaying = True
    assert await standby.diagnose_after(900, 950, received, pace=0) is None
    standby.replaying = False
    assert await standby.diagnose_after(301, 950, received, pace=0) == fault


async def test_manually_paused_delayed_replica_stays_paused(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may hold the last copy of data destroyed by a mistake that it is about to replay."""
    delayed = Standby(monkeypatch, delay=3600, streams=True)
    other = Standby(monkeypatch, streams=True)
    delayed.paused = other.paused = True
    assert await other.diagnose_after(62, 100, 800, pace=0) == "ReplayPaused"
    assert await delayed.diagnose_after(9000, 100, 800, pace=0) is None
    delayed.receiver = None  # PostgreSQL starts no new receiver while replay is paused
    for received, fault in ((950, "NoStream"), (800, "WalMissing")):
        assert await delayed.diagnose_after(30, received, received, pace=0) == fault
        found = diagnose(delayed.repair._observation)
        assert found is not None
        assert choose_repair(found, RepairHistory(), delayed.repair._observation, 1e9).repair == "wait", (
            "a restart would resume"
        )
    delayed.lacks = ("max_connections",)
    assert await delayed.diagnose_after(62, 100, 950, pace=0) == "ReplayPaused", (
        "PostgreSQL itself paused it, until a restart"
    )
