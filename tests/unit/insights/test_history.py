from __future__ import annotations

import json
import resource
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from matriarch.insights.history import DAY, HOUR, Counters, HistoryStore, Snapshot, StatementText
from matriarch.reports.insights import MetricPoint

START = 20_000 * DAY
KEY = ("app", "1")
Open = Callable[..., HistoryStore]


@pytest.fixture
def open_store() -> Iterator[Open]:
    stores = []

    def open_one(*arguments: Any, **options: Any) -> HistoryStore:
        stores.append(HistoryStore(*arguments, **options))
        return stores[-1]

    yield open_one
    for store in stores:
        store.close()


def record(store: HistoryStore, time: float, calls: int, *, instance: str = "a", reset_time: float = 0) -> None:
    store.record_statements(instance, Snapshot(time, reset_time, {KEY: Counters(calls, calls * 2.0, calls, calls)}))


def copy(source: HistoryStore, target: HistoryStore, cursor: str = "") -> str:
    while True:
        batch = json.loads(json.dumps(source.export_rows(cursor)))
        assert target.import_rows(batch["rows"])
        cursor = batch["cursor"]
        if not batch["more"]:
            return cursor


def test_older_metrics_have_coarser_steps_and_expire(open_store: Open) -> None:
    store = open_store()
    for second, value in ((0, 1), (10, 5), (20, 3)):
        store.record_metrics(MetricPoint(START + second, "a", connections=value, transactions_per_second=value))
    assert [point.connections for point in store.metrics(HOUR, START + 20).points] == [1, 5, 3]

    store.record_metrics(MetricPoint(START + 20 * DAY, "a"))
    month = store.metrics(30 * DAY, START + 20 * DAY)
    assert (month.step_seconds, month.points[0]) == (7200, MetricPoint(START, "a", 5, transactions_per_second=3))
    store.record_metrics(MetricPoint(START + 32 * DAY, "a"))
    assert store.metrics(30 * DAY, START + DAY).points == ()


def test_each_call_counts_once_across_steps_and_resets(open_store: Open) -> None:
    store = open_store()
    record(store, START, 1000)  # from before the history
    record(store, START + HOUR, 1010)
    record(store, START + DAY + HOUR, 4)  # The entry was evicted.
    record(store, START + DAY + 3 * HOUR, 7, reset_time=START + DAY)
    record(store, START + DAY + 3 * HOUR + 600, 8, reset_time=START + DAY)
    split = START + DAY + 3 * HOUR + 300
    assert store.statements(0)[KEY] == Counters(22, 44, 22, 22)
    assert (store.statements(0, split)[KEY].calls, store.statements(split)[KEY].calls) == (21, 1)


@pytest.mark.parametrize("sampled_before", [False, True])
def test_calls_from_before_a_start_do_not_count_as_recent(open_store: Open, sampled_before: bool) -> None:
    store = open_store()
    if sampled_before:
        record(store, START, 0, reset_time=START)
    record(store, START + 18 * 60, 10, reset_time=START)
    record(store, START + 19 * 60, 20, reset_time=START)
    assert (store.first_statement_time("a"), store.statements(START)[KEY].calls) == (START, 20)
    assert store.statements(START + 15 * 60)[KEY].calls == 10


def test_peers_converge_and_return_the_rows_of_a_lost_volume(open_store: Open) -> None:
    first = open_store()
    second = open_store()
    recloned = open_store()
    record(first, START, 5, reset_time=START)
    stale = first.export_rows()["rows"]
    record(first, START + 60, 8, reset_time=START)
    first.record_texts("a", START, {KEY: StatementText("app", "SELECT 'secret'")})
    record(second, START, 100, instance="b", reset_time=START)
    cursor = copy(first, second)
    copy(second, first)
    second.import_rows(stale)
    assert first.statements(0)[KEY].calls == second.statements(0)[KEY].calls == 108
    assert first.export_rows(copy(first, second, cursor))["rows"] == []

    record(recloned, START + 120, 1, reset_time=START + 100)
    copy(recloned, second, cursor)
    copy(second, recloned)
    assert recloned.statements(0)[KEY].calls == second.statements(0)[KEY].calls == 109
    assert recloned.texts() == {KEY: ("app", "SELECT $1")}


def test_malformed_rows_are_skipped(open_store: Open) -> None:
    store = open_store()
    record(store, START, 5, reset_time=START)
    head = ["statements", 300, START, "b", "origin", START, START + DAY]
    documents = ["{", "[]", '{"app": {"1": ["x"]}}', '{"app": {"1": [1, 2, 3, 4, 5]}}']
    assert store.import_rows([[], ["unknown", *head[1:], "{}"], *([*head, document] for document in documents)])
    assert store.statements(START, START + 300)[KEY].calls == 5


def test_a_reset_does_not_count_as_the_use_of_an_index(open_store: Open) -> None:
    store = open_store()
    for day, scans in enumerate((0, 9, 9, 0, 0)):
        store.record_index_scans("a", START + day * DAY, {KEY: scans})
    assert store.index_usage()[0].indexes == {KEY: (0, START, START + DAY)}


def test_the_size_cap_drops_the_oldest_rows(open_store: Open, tmp_path: Path) -> None:
    store = open_store(tmp_path / "history.db", max_bytes=256 * 1024)
    for hour in range(1, 41):
        statements = {("app", str(number)): Counters(hour, hour, hour, hour) for number in range(300)}
        store.record_statements("a" * 3000, Snapshot(START + hour * HOUR, 0, statements))
        assert store.error is None
    assert store.statements(START + 39 * HOUR)[KEY].calls == 1
    assert store.statements(0, START + 3 * HOUR) == {}
    store.close()
    assert (tmp_path / "history.db").stat().st_size <= 256 * 1024


def test_a_damaged_file_is_replaced(open_store: Open, tmp_path: Path) -> None:
    path = tmp_path / "history.db"
    path.write_bytes(b"not a database" * 1000)
    store = open_store(path)
    assert store.metrics(HOUR, START).points == ()
    store.record_metrics(MetricPoint(START, "a"))
    assert open_store(path).metrics(HOUR, START).points == (MetricPoint(START, "a"),)


def test_the_first_sample_waits_for_another_connection_that_creates_the_file(open_store: Open, tmp_path: Path) -> None:
    store = open_store(tmp_path / "history.db")
    with closing(sqlite3.connect(tmp_path / "history.db", isolation_level=None, check_same_thread=False)) as other:
        other.execute("BEGIN IMMEDIATE")
        release = threading.Timer(0.2, other.rollback)
        release.start()
        store.record_metrics(MetricPoint(START, "a"))
        release.join()
    assert store.metrics(HOUR, START).points == (MetricPoint(START, "a"),)


def test_a_file_that_stays_locked_loses_only_the_new_sample(open_store: Open, tmp_path: Path) -> None:
    store = open_store(tmp_path / "history.db")
    with closing(sqlite3.connect(tmp_path / "history.db", isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        store.record_metrics(MetricPoint(START, "a"))
        assert store.error
    store.record_metrics(MetricPoint(START + 10, "a"))
    assert [point.time for point in store.metrics(HOUR, START + 10).points] == [START + 10]


def test_a_failing_disk_loses_only_the_new_sample(open_store: Open, tmp_path: Path) -> None:
    store = open_store(tmp_path / "history.db")
    store.record_metrics(MetricPoint(START, "a"))
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        store.record_metrics(MetricPoint(START + 10, "a"))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert store.error
    store.record_metrics(MetricPoint(START + 20, "a"))
    assert [point.time for point in store.metrics(HOUR, START + 20).points] == [START, START + 20]
