"""Which changes a large fleet may leave undecided or unreported for a while."""

from __future__ import annotations

from typing import Any

import pytest

from bench.scale.fleet import SimulatedCluster
from matriarch.controller.cluster.fingerprint import fingerprint
from matriarch.decide.cluster.progress import report_interval
from matriarch.decide.ha.lease import without_wal_positions
from matriarch.decide.ha.lease_codec import decode, encode, text_without_wal_positions

ARCHIVE = {"store": "s3", "lastSegment": "1"}
REPLICA_CLUSTER = {"phase": "Ready", "instanceStatuses": [{"lagBytes": 8192}], "walArchive": ARCHIVE}
HEALTHY = REPLICA_CLUSTER | {"primary": "orders-1"}


@pytest.mark.parametrize(("clusters", "seconds"), [(1, 30), (100, 30), (500, 150), (5000, 300)])
def test_the_interval_grows_with_the_fleet(clusters: int, seconds: int) -> None:
    assert report_interval(30, clusters, HEALTHY, HEALTHY | {"walArchive": ARCHIVE | {"lastSegment": "2"}}) == seconds


@pytest.mark.parametrize(
    "status",
    [
        REPLICA_CLUSTER,
        HEALTHY | {"phase": "QuorumLost"},
        HEALTHY | {"instanceStatuses": [{"lagBytes": 17 << 20}]},
        HEALTHY | {"instanceStatuses": [{"lagSeconds": 11}]},
        HEALTHY | {"instanceStatuses": [{"summariesBehindBytes": 1 << 30}]},
        HEALTHY | {"walArchive": ARCHIVE | {"oldestPendingSeconds": 20}},
        HEALTHY | {"walArchive": ARCHIVE | {"store": "other"}},
        HEALTHY | {"walArchive": {"store": "s3"}},
    ],
)
def test_anything_notable_is_reported_on_time_and_so_is_its_end(status: dict[str, Any]) -> None:
    assert report_interval(30, 1000, HEALTHY, status) == report_interval(30, 1000, status, HEALTHY) == 30


def test_a_fingerprint_ignores_only_positions() -> None:
    cluster = SimulatedCluster("prod", "orders")

    def answers() -> dict[str, Any]:
        cluster.record_positions()
        return {member.instance: cluster.status(member) for member in cluster.members}

    first = answers()
    assert first != answers()
    assert fingerprint(first) == fingerprint(answers())
    assert fingerprint(first) != fingerprint({"orders-1": first["orders-1"]})
    newer_lease = cluster.lease.replace('"epoch":1', '"epoch":2')
    for change in ({"lease": newer_lease}, {"archive": {"oldest_pending": 61}}, {"from_a_newer_agent": 1}):
        cluster.overrides = {"orders-2": change}
        assert fingerprint(first) != fingerprint(answers()), change


def test_positions_are_removed_from_a_leases_text_as_from_its_state() -> None:
    text = SimulatedCluster("prod", "orders").lease
    assert text != text_without_wal_positions(text) == encode(without_wal_positions(decode(text)))
