"""The RPO exposure and the drill result of a cluster with members."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.backup.objectives import ObjectiveFacts
from matriarch.decide.topology.exposure import sharded_exposure, writers_exposure
from matriarch.decide.topology.schedule import drill_record, drill_state

NOW = datetime(2026, 3, 1, tzinfo=UTC)
ARCHIVING = ObjectiveFacts(
    now=NOW, rpo=None, rto=None, covered_until=NOW - timedelta(hours=1), archive=True, archive_works=True,
    archive_waits=0, drills=(),
)  # fmt: skip
FAILING = replace(ARCHIVING, archive_works=False)
NO_BACKUP = replace(FAILING, covered_until=None)


@pytest.mark.parametrize(
    ("shard", "age", "expected"),
    [(ARCHIVING, 20, 60), (ARCHIVING, 225, 225), (ARCHIVING, None, None), (FAILING, 20, 3600), (NO_BACKUP, 20, None)],
)
def test_shards_need_a_recent_point_and_every_archive(shard, age, expected):
    covered = age and NOW - timedelta(seconds=age)
    assert sharded_exposure({"co": ARCHIVING, "s1": shard}, covered, NOW, "").seconds == expected


@pytest.mark.parametrize(("lags", "expected"), [([0, 0], 60), ([0, 30], 90), ([0, None], 3600), ([], 3600)])
def test_one_writers_archive_is_enough_while_the_links_are_up(lags, expected):
    assert writers_exposure({"w1": FAILING, "w2": ARCHIVING}, lags).seconds == expected


def drilled(result="Passed", **fields):
    record = {"result": result, "reason": result, "startedAt": "1", "finishedAt": "2", **fields}
    return {"lastDrill": record, "drill": {"handled": "request"}}


def test_a_drill_passes_only_when_every_member_has():
    assert drill_record({"a": drilled(rtoSeconds=9), "b": drilled(rtoSeconds=4)})["rtoSeconds"] == 9
    assert drill_record({"a": drilled(), "b": drilled("Failed"), "c": {}})["result"] == "Failed"
    assert drill_record({"a": drilled(), "b": {}}) is None
    assert drill_record({"a": drilled(scheduledFor="1"), "b": drilled(scheduledFor="2")}) is None
    assert drill_state({"a": drilled(), "b": {}}) == {}
