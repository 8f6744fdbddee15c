from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from matriarch.decide.cluster.replica_sync import TIMEOUT, Sync, SyncFacts, advance, needs_reconnect

NOW = datetime(2026, 3, 1, tzinfo=UTC)
NEW = Sync("orders-2@1", NOW + TIMEOUT)
WAITING = replace(NEW, primary="orders-1", target_lsn=100, reconnected=True)
FACTS = SyncFacts(frozenset({"orders-2"}), "orders-1", 500, replayed_lsn=100, streaming=True)


def test_the_target_is_fixed_and_the_replica_reconnects_even_if_it_is_current() -> None:
    assert not needs_reconnect(advance(NEW, replace(FACTS, primary_lsn=None), NOW))
    started = advance(NEW, replace(FACTS, primary_lsn=100), NOW)
    assert (started.state, started.target_lsn, needs_reconnect(started)) == ("running", 100, True)
    assert advance(started, FACTS, NOW).target_lsn == 100


@pytest.mark.parametrize(
    ("change", "minutes", "state"),
    [
        ({}, 0, "done"),
        ({"replayed_lsn": 99}, 0, "running"),
        ({"streaming": False}, 0, "running"),
        ({"replayed_lsn": 99}, 61, "failed"),
        ({"streaming": False, "cloning": True}, 61, "running"),
        ({"replicas": frozenset()}, 0, "failed"),
        ({"primary": "orders-3"}, 0, "running"),
        ({"primary": "orders-3", "primary_lsn": 90, "replayed_lsn": 90}, 0, "done"),
    ],
)
def test_the_outcome(change: Any, minutes: int, state: str) -> None:
    assert advance(WAITING, replace(FACTS, **change), NOW + timedelta(minutes=minutes)).state == state


def test_a_result_is_final() -> None:
    finished = advance(WAITING, FACTS, NOW)
    assert advance(finished, replace(FACTS, replicas=frozenset()), NOW + 2 * TIMEOUT) == finished
