"""The thresholds of the health rules, for the states that are hard to produce on a real server."""

from __future__ import annotations

import pytest

from matriarch.insights.postgresql import health_rules as rules
from matriarch.insights.postgresql.health_facts import (
    DatabaseAge,
    InactiveSlot,
    InvalidIndex,
    PreparedTransaction,
    SequenceUse,
)
from matriarch.reports.activity import RunningStatement


def severities(findings) -> list[str]:
    return [finding.severity for finding in findings]


@pytest.mark.parametrize(
    ("waits", "seconds", "expected"),
    [
        ({2: (1,), 3: (2,), 4: (1, 2)}, 5, {"process 1": (3, "warning")}),
        ({3: (1, 2)}, 90, {"process 1": (1, "critical"), "process 2": (1, "critical")}),
        ({2: (0,)}, 5, {"a prepared transaction": (1, "warning")}),
        ({2: (1,)}, 0.2, {}),
        ({1: (2,), 2: (1,)}, 5, {}),
        ({1: (2, 9), 2: (1,)}, 5, {"process 9": (2, "warning")}),
    ],
)
def test_blocking_chains(waits, seconds, expected):
    sessions = [RunningStatement(pid, blocked_by=blockers, waiting_seconds=seconds) for pid, blockers in waits.items()]
    found = {
        finding.subject: (finding.evidence["blockedSessions"], finding.severity)
        for finding in rules.blocking_chains(sessions)
    }
    assert found == expected


@pytest.mark.parametrize(("application", "expected"), [("shop", ["warning"]), ("pg_dump", ["info"])])
def test_a_backups_idle_transaction_is_no_warning(application, expected):
    session = RunningStatement(1, application=application, state="idle in transaction", age_seconds=900)
    assert severities(rules.idle_transactions([session])) == expected


def test_only_old_prepared_transactions_are_reported():
    prepared = [PreparedTransaction("1", "app", 2), PreparedTransaction("2", "app", 900)]
    assert [finding.subject for finding in rules.forgotten_transactions(prepared)] == ["transaction 2"]


@pytest.mark.parametrize(
    ("millions", "freeze_millions", "expected"),
    [(210, 200, []), (600, 200, ["warning"]), (1010, 1000, []), (1600, 200, ["critical"]), (1600, 2000, ["critical"])],
)
def test_wraparound(millions, freeze_millions, expected):
    age = DatabaseAge("app", "transaction", millions * 10**6, freeze_millions * 10**6)
    assert severities(rules.wraparound([age])) == expected


@pytest.mark.parametrize(
    ("slot", "expected"),
    [
        (InactiveSlot("s", "logical", 10, inactive_seconds=7200), ["warning"]),
        (InactiveSlot("s", "physical", None, lost=True), ["warning"]),
        (InactiveSlot("s", "physical", 10, inactive_seconds=7200, on_standby=True), []),
    ],
)
def test_inactive_slots(slot, expected):
    assert severities(rules.inactive_slots([slot])) == expected


@pytest.mark.parametrize(
    ("sequence", "expected"),
    [
        (SequenceUse("s", 5, minimum=-(2**63), column_bytes=4), []),
        (SequenceUse("s", 1_000_001, start=1_000_000, minimum=1_000_000, maximum=1_100_000), []),
        (SequenceUse("s", 2_147_000_001, start=2_147_000_000, column_bytes=4), ["critical"]),
        (SequenceUse("s", 3 * 10**9, cycles=True, column_bytes=4), ["critical"]),
    ],
)
def test_sequences_with_unusual_ranges(sequence, expected):
    assert severities(rules.sequence_exhaustion("app", [sequence])) == expected


def test_the_remains_of_a_reindex_are_dropped():
    (finding,) = rules.invalid_indexes("app", [InvalidIndex('public."A_ccnew1"', "public.a")])
    assert finding.sql == 'DROP INDEX CONCURRENTLY public."A_ccnew1";'
