"""Stored and printed benchmark results must show lost writes and outages that never ended."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from bench.availability.records import Record, line, markdown, parse, percentile, readable, record, summary
from bench.common.write_gaps import Figures, Gap
from tests.tools.history.sample_run import RUN


def runs(*seconds: float, **changes: object) -> list[Record]:
    return [replace(RUN, outage_s=outage, **changes) for outage in seconds]  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("values", "share", "expected"),
    [
        ([3.0, 1.0, 2.0], 0.5, 2.0),
        ([float(n) for n in range(1, 11)], 0.95, 10.0),
        ([float(n) for n in range(1, 21)], 0.95, 19.0),
        ([float(n) for n in range(1, 101)], 0.95, 95.0),
        ([7.0], 0.95, 7.0),
    ],
)
def test_a_percentile_is_one_of_the_values(values: list[float], share: float, expected: float) -> None:
    assert percentile(values, share) == expected


def test_percentile_rejects_empty_input() -> None:
    with pytest.raises(ValueError, match="no values"):
        percentile([], 0.5)


def test_summary_includes_timings_losses_and_failed_recoveries() -> None:
    result = summary("pid1-kill", [*runs(0.4, 0.9, 0.5), *runs(120.0, back=False, lost=3, healed=False)])
    timings = {"fault": "pid1-kill", "runs": 4, "p50_s": 0.7, "p95_s": 120.0, "max_s": 120.0}
    counts = {"acknowledged": 4000, "lost": 3, "unknown": 8, "not_back": 1, "not_healed": 1}
    assert {key: result[key] for key in (*timings, *counts)} == {**timings, **counts}
    assert result["each_s"] == [0.4, 0.9, 0.5, 120.0]
    assert json.loads(json.dumps(result)) == result


def test_summary_rejects_empty_input() -> None:
    with pytest.raises(ValueError, match="no values"):
        summary("pid1-kill", [])


def test_records_round_trip() -> None:
    records = [replace(RUN, errors={"TimeoutError: ": 3}), replace(RUN, product="patroni", settings="fastest")]
    assert parse("".join(line(run) for run in records).splitlines(keepends=True)) == records


def test_record_is_built_from_run_metrics() -> None:
    metrics = Figures(
        gap=Gap(31.0, 5, open_end=True),
        slowest_client=31.5,
        gap_before=0.02,
        acknowledged=10,
        failed=1,
        unknown=2,
        lost=(5, 6),
        errors={"x": 1},
    )
    run = record(
        metrics,
        product="patroni",
        settings="default",
        fault="node-cut",
        healed=False,
        read=False,
        at="now",
        revision="abc",
        load=2.34,
    )
    assert (run.outage_s, run.back, run.lost, run.unknown) == (31.0, False, 2, 2)
    assert (run.healed, run.read) == (False, False)
    assert run.contender == "patroni default"
    assert run.load == 2.3


def test_text_table_has_one_aligned_row_per_fault() -> None:
    result = readable([*runs(0.5, 0.7), *runs(0.1, fault="agent-kill")]).splitlines()
    assert result[0].split() == ["fault", "runs", "p50", "p95", "max", "acknowledged", "lost", "unknown", "connect-p50"]
    assert result[1].split() == ["pid1-kill", "2", "0.60", "0.70", "0.70", "2,000", "0", "4", "–"]
    assert result[2].split()[:3] == ["agent-kill", "1", "0.10"]
    assert len({len(row) for row in result}) == 1


def test_markdown_table_lists_matriarch_first_and_notes_failures() -> None:
    peers = runs(31.0, 120.0, product="patroni", settings="default")
    peers[1] = replace(peers[1], back=False, healed=False, read=False)
    result = markdown([*peers, *runs(0.5, 0.6, lost=1)], ["pid1-kill", "node-cut"]).splitlines()
    # node-cut has no runs, and therefore no row.
    assert result == [
        "| fault | matriarch | patroni default |",
        "|---|---:|---:|",
        (
            "| pid1-kill | **0.55** / 0.60 / 0.60 (2), 2 lost "
            "| **75.50** / 120.00 / 120.00 (2), 1 never came back, 1 by hand |"
        ),
        "| **lost of acknowledged** | 2 of 2,000 | 0 of 2,000 (1 could not be read) |",
    ]


def test_new_connections_have_their_own_outage_and_their_losses_count() -> None:
    sessions = Figures(
        gap=Gap(2.0, 5, open_end=False),
        slowest_client=2.0,
        gap_before=0.02,
        acknowledged=10,
        failed=0,
        unknown=0,
        lost=(),
        errors={},
    )
    both = sessions.with_new_connections(replace(sessions, gap=Gap(180.0, 5, open_end=False), lost=(7,)))
    assert (both.gap.seconds, both.new_connection_gap, both.acknowledged, both.lost) == (2.0, 180.0, 20, (7,))
    records = [RUN, replace(RUN, new_connection_outage_s=180.0)]
    assert summary(RUN.fault, records)["new_connection_p50_s"] == 180.0
    assert "new connections 180.00" in markdown(records, [RUN.fault])


def test_table_counts_the_runs_whose_fault_was_undone_before_writes_resumed() -> None:
    assert "1 timed out" in markdown([RUN, replace(RUN, timed_out=True)], [RUN.fault])
