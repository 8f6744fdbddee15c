"""When a status counts as stale, and what the Leases correct in it."""

from copy import deepcopy
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.cluster.stale_status import ClusterLease, Leases, OperatorLease, corrected

NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)
MINUTE = timedelta(minutes=1)
ACTIVE = OperatorLease(NOW, NOW + MINUTE)
EXPIRED = OperatorLease(NOW - 5 * MINUTE, NOW - 4 * MINUTE)


def correct(leases, operators=(), available="True", **fields):
    """Return the corrected status of a cluster whose primary was db-1 at epoch 3, with its conditions by type."""
    status = {
        "primary": "db-1",
        "leadership": {"epoch": 3},
        "reportedAt": "2026-03-01T11:00:00Z",
        "conditions": [{"type": "Available", "status": available}],
    }
    cluster = {"metadata": {"namespace": "prod", "name": "db"}, "status": status | fields}
    before = deepcopy(cluster)
    found = corrected(cluster, Leases(NOW, {("prod", name): lease for name, lease in leases.items()}, operators))[
        "status"
    ]
    assert cluster == before
    return found | {condition["type"]: condition for condition in found["conditions"]}


@pytest.mark.parametrize(
    ("holder", "epoch", "operators", "primary", "reason"),
    [
        ("db-1", 3, [], "db-1", None),
        ("db-2", 2, [ACTIVE], "db-1", None),  # the Lease was read before the status
        ("db-2", 4, [ACTIVE], "db-2", "LeaseAhead"),
        ("db-1", 5, [], "db-1", "LeaseAhead"),
        ("db-1", 3, [EXPIRED], "db-1", "NoActiveOperator"),
        ("db-1", 3, [EXPIRED, ACTIVE], "db-1", None),
        ("db-1", 3, [EXPIRED, OperatorLease(NOW, NOW + MINUTE, "other")], "db-1", "NoActiveOperator"),
        ("db-1", 3, [OperatorLease(NOW - 99 * MINUTE, NOW - 98 * MINUTE)], "db-1", None),  # of an old installation
    ],
)
def test_staleness(holder, epoch, operators, primary, reason):
    status = correct({"db": ClusterLease(holder, epoch, NOW)}, operators)
    assert (status["primary"], status.get("StatusCurrent", {}).get("reason")) == (primary, reason)
    assert status["Available"]["status"] == ("Unknown" if reason else "True")


@pytest.mark.parametrize(("minutes", "primary", "available"), [(0, "db-1", "Unknown"), (5, None, "False")])
def test_an_outage_stays_unless_a_primary_renews_the_lease(minutes, primary, available):
    status = correct({"db": ClusterLease("db-1", 3, NOW - minutes * MINUTE)}, [EXPIRED], "False", primary=None)
    assert (status["primary"], status["Available"]["status"]) == (primary, available)


def test_a_replica_cluster_gets_no_primary():
    status = correct({"db": ClusterLease("db-2", 4, NOW, follows=True)})
    assert (status.get("primary"), status["replica"]["designatedPrimary"]) == (None, "db-2")


def test_each_member_has_its_own_lease():
    members = [{"cluster": f"db-w{n}", "primary": f"db-w{n}-1"} for n in (1, 2)]
    leases = {"db-w1": ClusterLease("db-w1-2", 2, NOW), "db-w2": ClusterLease("db-w2-1", 1, NOW)}
    status = correct(leases, primary="db-w1-1", topology={"members": members})
    assert [member["primary"] for member in (status, *status["topology"]["members"])] == [
        "db-w1-2",
        "db-w1-2",
        "db-w2-1",
    ]
