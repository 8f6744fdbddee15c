"""The parts of a history run that need no cluster: schedules, error classes, process titles and reports."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any

import asyncpg
import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.common.processes import Process
from bench.history import schedule
from bench.history.__main__ import read
from bench.history.faults import FAULTS
from bench.history.load import outage
from bench.history.ops import SECOND, Op
from bench.history.report import summary, table
from bench.history.session import SlowError, outcome_of
from bench.history.snapshot import backends, by_title, postmaster

SEEDS = st.integers(0, 2**31)


@given(SEEDS, st.integers(0, 50))
def test_same_seed_gives_the_same_schedule(seed: int, index: int) -> None:
    rounds = schedule.piece(seed, index, FAULTS, rounds=4, pairs=0.5)
    assert rounds == schedule.piece(seed, index, FAULTS, rounds=4, pairs=0.5)
    assert len(rounds) == 4


@given(SEEDS)
def test_every_scheduled_round_is_valid(seed: int) -> None:
    for planned in schedule.piece(seed, 0, FAULTS, rounds=10, pairs=0.8):
        faults = [FAULTS[b.fault] for b in planned.injections]
        for injection, fault in zip(planned.injections, faults, strict=True):
            assert injection.role in fault.roles
            assert fault.hold[0] <= injection.hold <= fault.hold[1]
        assert len({(b.fault, b.role) for b in planned.injections}) == len(planned.injections)
        assert not (any(f.takes_api for f in faults) and any(f.needs_api for f in faults))


def test_long_schedule_covers_all_default_faults_and_many_pairs() -> None:
    chosen = {n: f for n, f in FAULTS.items() if f.by_default}
    rounds = [r for i in range(100) for r in schedule.piece(7, i, chosen, rounds=3, pairs=0.5)]
    assert {b.fault for r in rounds for b in r.injections} == set(chosen)
    assert len({r.name for r in rounds if len(r.injections) == 2}) > 100
    assert not chosen.keys() & {"lease-delete", "etcd-restore"}


class FakeServerError(asyncpg.PostgresError):
    pass


def server_error(state: str) -> asyncpg.PostgresError:
    error = FakeServerError("error")
    error.sqlstate = state
    return error


@pytest.mark.parametrize(
    ("error", "sent", "outcome"),
    [
        (server_error("23505"), True, "fail"),
        (server_error("40001"), True, "fail"),
        (server_error("25006"), True, "fail"),
        (server_error("57014"), True, "fail"),
        (server_error("57P01"), True, "info"),  # the commit may have been local already
        (server_error("57P02"), True, "info"),
        (server_error("XX000"), True, "info"),
        (server_error("58030"), True, "info"),
        (asyncpg.ConnectionDoesNotExistError("closed"), True, "info"),
        (asyncpg.InterfaceError("closed"), True, "info"),
        (ConnectionResetError(), True, "info"),
        (SlowError(), True, "info"),
        (ConnectionResetError(), False, "fail"),  # the commit was never sent
        (server_error("57P01"), False, "fail"),
    ],
)
def test_errors_are_classified_as_failed_or_indeterminate(error: Exception, sent: bool, outcome: str) -> None:
    assert outcome_of(error, sent=sent) == outcome


def test_processes_are_identified_by_title() -> None:
    titles = (
        "/usr/lib/postgresql/17/bin/postgres -D /var/lib/matriarch/pgdata",
        "postgres: orders-1: checkpointer",
        "postgres: orders-1: walsender matriarch_stream 10.89.0.7(41000) streaming 0/3000148",
        "postgres: orders-1: app app 10.88.0.2(50112) idle",
        "postgres: orders-1: postgres app [local] idle",
        "postgres: orders-1: startup recovering 000000010000000000000003",
    )
    found = [Process(n, n, 50 if n == 100 else 100, "postgres", t) for n, t in enumerate(titles, start=100)]
    assert [p.pid for p in postmaster(found)] == [100]
    assert [p.pid for p in backends(found)] == [103]
    assert [p.pid for p in by_title("walsender")(found)] == [102]
    assert [p.pid for p in by_title("startup recovering")(found)] == [105]


def write(ended: int, outcome: str = "ok", kind: str = "add") -> Op:
    return Op(ended, 0, "set", kind, ended - 1, ended * SECOND, outcome, ended)  # type: ignore[arg-type]


def test_an_outage_is_the_longest_gap_between_writes() -> None:
    ops = [write(t) for t in (1, 2, 9, 10, 30)] + [write(5, "info"), write(6, kind="read")]
    assert outage(ops, after=int(2.5 * SECOND), until=11 * SECOND) == 7.0
    assert outage(ops, after=int(9.5 * SECOND), until=25 * SECOND) == 15.0  # writes had not resumed by then
    assert outage(ops, after=int(9.5 * SECOND), until=int(10.5 * SECOND)) == 1.0


def result(index: int, *rounds: tuple[str, float], **more: Any) -> dict[str, Any]:
    entries = [
        {
            "faults": faults,
            "struck": [],
            "outage": seconds,
            "whole_after": 4.0,
            "epochs": 1,
            "operations": 100,
            "acknowledged": 90,
            "unknown": 3,
        }
        for faults, seconds in rounds
    ]
    defaults = {"seed": 1, "index": index, "seconds": 60.0, "rounds": entries, "lost": 0, "violations": [], "stuck": ""}
    return {**defaults, "kept": "", **more}


def test_the_table_has_a_line_for_each_fault_and_one_for_all() -> None:
    results = [
        result(0, ("node-cut", 3.0), ("a + b", 9.0)),
        result(1, ("node-cut", 1.0), lost=2, violations=["set/lost: 2 elements"], kept="here"),
    ]
    lines = table(results).splitlines()[2:]
    assert lines == [
        "| node-cut | 2 | 2 | 2 | 200 | 180 | 6 | 2 | 2.00 | 3.00 | 4 |",
        "| a + b | 1 | 1 | 1 | 100 | 90 | 3 | 0 | 9.00 | 9.00 | 4 |",
        "| all | 2 | 3 | 3 | 300 | 270 | 9 | 2 | 3.00 | 9.00 | 4 |",
    ]
    text = summary(results)
    assert "2 pieces in 0.03 h, 1 of them wrong; 2 acknowledged operations lost, 0 times stuck" in text
    assert "piece 1/1, kept in here:\n  set/lost: 2 elements" in text
    assert "not" not in table([])


def test_incomplete_last_line_of_the_state_file_is_skipped(tmp_path: Path) -> None:
    file = tmp_path / "7.jsonl"
    assert read(file) == []
    file.write_text('{"index": 0}\n{"index": 1}\n{"ind')
    assert [r["index"] for r in read(file)] == [0, 1]


def test_fault_compatibility_is_symmetric() -> None:
    for a, b in itertools.product(FAULTS.values(), repeat=2):
        assert schedule.compatible(a, b) == schedule.compatible(b, a)
