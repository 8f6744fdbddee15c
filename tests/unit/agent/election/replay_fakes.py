"""Members whose replay is behind."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.state import PrimaryState
from matriarch.decide.ha.lease import LeaseState
from matriarch.postgres.conninfo import STREAM_ROLE
from tests.unit.support.agent_fakes import FakeInstance, FakeServer
from tests.unit.support.herd import QUORUM, A, B, C, VoterGroup

END = 8 << 30  # the LSN at which the primary's WAL ends


def voter_group(monkeypatch: pytest.MonkeyPatch, *, b: int, c: int = 0, more: int = 0) -> VoterGroup:
    """Return a cluster that has lost its primary.

    `b` and `c` are the bytes that B and C have yet to replay. `more` is the number of bytes that only B received.
    """
    voters = VoterGroup(monkeypatch, replace(QUORUM, voters=(B, C), k=1), b=END + more, c=END)
    voters.b.server.replayed = END + more - b  # type: ignore[attr-defined]
    voters.c.server.replayed = END - c  # type: ignore[attr-defined]
    voters.now += 10 * SECOND  # the lost primary's leases have expired
    return voters


def wal_sender(replayed: int, sent: int = END) -> WalSender:
    """Return the WAL sender of B, which has flushed all that was sent."""
    return WalSender(
        pid=1,
        role=STREAM_ROLE,
        application_name=str(B),
        address="10.0.0.2",
        state="streaming",
        sent_lsn=sent,
        flush_lsn=sent,
        replay_lsn=replayed,
        slot=None,
        started=datetime.now(UTC),
    )


def fake_primary(polls: Sequence[WalSender], lease: LeaseState = QUORUM, frozen: Sequence[str] = ()) -> Any:
    """Return a primary whose polls of pg_stat_replication yield `polls` in turn. The last result repeats."""
    remaining = list(polls)

    async def replication() -> list[WalSender]:
        return [remaining.pop(0) if len(remaining) > 1 else remaining[0]]

    async def poll() -> Any:
        return SimpleNamespace(flushed_lsn=END)

    return FakeInstance(
        lease=lease,
        me=A,
        is_holder=True,
        server_role="primary",
        poll_postgres=poll,
        env=SimpleNamespace(instance="orders-1"),
        server=FakeServer(replication=replication),
        primary=PrimaryState(switchover={}),
        wake_loop=lambda: None,
        is_frozen=frozen.__contains__,
    )
