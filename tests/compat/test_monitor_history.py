"""The history that a released monitor has written opens whole, and takes new samples."""

from __future__ import annotations

import sys
from pathlib import Path

from matriarch.insights.history import HistoryStore
from matriarch.reports.insights import MetricPoint
from tests.compat.release import V0_3_SECOND, Checkout

NOW = 1_800_000_000
KEY = ("app", "7")
_WRITE = f"""
import sys
from matriarch.insights.history import *
store = HistoryStore(sys.argv[1])
store.record_metrics(MetricPoint({NOW}, "db-1", connections=3, cpu_cores=0.5))
store.record_statements("db-1", Snapshot({NOW}, {NOW}, {{{KEY}: Counters(1, 2, 3, 4)}}))
store.record_texts("db-1", {NOW}, {{{KEY}: StatementText("app", "TABLE t")}})
store.record_index_scans("db-1", {NOW}, {{{KEY}: 5}})
store.record_sequences("db-1", {NOW}, {{{KEY}: Usage(6, 7)}})
store.record_limits("db-1", {NOW}, Limits(8, 9))
"""


def test_every_kind_of_row_is_still_read(tmp_path: Path) -> None:
    file = tmp_path / "history.db"
    written = Checkout(V0_3_SECOND.check_out(tmp_path)).run([sys.executable, "-P", "-c", _WRITE, str(file)])
    assert written.returncode == 0, written.stderr
    store = HistoryStore(file)
    store.record_metrics(new := MetricPoint(NOW + 10, "db-1", connections=0))
    assert store.metrics(60, NOW + 10).points == (MetricPoint(NOW, "db-1", connections=3, cpu_cores=0.5), new)
    assert (store.statements(0), store.statements_begin(NOW)) == ({KEY: (1, 2, 3, 4)}, NOW)
    assert store.texts() == {KEY: ("app", "TABLE t")}
    assert store.index_usage()[0].indexes[KEY].scans == 5
    assert (store.sequences(), store.limits()) == ({KEY: {NOW: (6, 7)}}, (8, 9))
    store.close()
