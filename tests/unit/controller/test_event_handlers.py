"""Which events queue a reconcile, and with what delay. A Lease renewal never does."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.common.errors import Refused
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.event_handlers import EVENT_DELAY, EventHandlers
from matriarch.controller.queue import Key
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_codec import ANNOTATION, encode, to_manifest
from matriarch.decide.ha.member import Member
from matriarch.kube.watch import selectors
from matriarch.postgres.timeline import WalPosition
from matriarch.resources.jobs.job import labels as job_labels
from matriarch.resources.names import CLUSTER_LABEL

A = Member("orders-1", "aa")
B = Member("orders-2", "bb")
ASYNC = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="async", voters=(B,), wal=WalPosition(1, 10))


def lease(state: LeaseState) -> dict[str, Any]:
    return to_manifest(
        state,
        cluster="orders",
        namespace="prod",
        renew_time="t",
        labels={CLUSTER_LABEL: "orders"},
        resource_version="1",
    )


async def count_queued(*bodies: dict[str, Any], kind: str = "MODIFIED") -> int:
    """How many of the events after the first are put into the queue."""
    return len(await queued(*bodies, kind=kind)) - 1


async def queued(*bodies: dict[str, Any], kind: str = "MODIFIED") -> list[tuple[Key, float]]:
    keys: list[tuple[Key, float]] = []
    handlers = EventHandlers(lambda key, seconds: keys.append((key, seconds)), ["DatabaseCluster"], ("", ""))
    for body in bodies:
        handlers.owned(kind, body)
    return keys


async def test_lease_changes_are_queued_but_wal_progress_is_not() -> None:
    assert await count_queued(lease(ASYNC), lease(replace(ASYNC, wal=WalPosition(1, 99)))) == 0
    assert await count_queued(lease(ASYNC), lease(replace(ASYNC, epoch=6))) == 1
    assert await count_queued(lease(ASYNC), lease(replace(ASYNC, no_voters=True))) == 1


async def test_election_is_queued_immediately_and_cluster_after_delay() -> None:
    pod = {"kind": "Pod", "metadata": {"namespace": "prod", "name": "orders-1", "labels": {CLUSTER_LABEL: "orders"}}}
    cluster = Key("DatabaseCluster", "prod", "orders")
    election = Key("Election", "prod", "orders")
    assert await queued(pod) == [(election, 0), (cluster, EVENT_DELAY)]
    assert await queued(lease(ASYNC)) == [(cluster, EVENT_DELAY)]
    secret = {"kind": "Secret", "metadata": pod["metadata"]}
    assert await queued(secret) == [(cluster, 0)]


async def test_listed_objects_are_routine_work_except_for_the_election_of_an_unready_pod() -> None:
    pod = {"kind": "Pod", "metadata": {"namespace": "prod", "name": "orders-1", "labels": {CLUSTER_LABEL: "orders"}}}
    ready = pod | {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    cluster = Key("DatabaseCluster", "prod", "orders")
    election = Key("Election", "prod", "orders")
    assert await queued(ready, kind="LISTED") == [(election, None), (cluster, None)]
    assert await queued(pod, kind="LISTED") == [(election, 0), (cluster, None)]


async def test_unreadable_or_deleted_lease_is_queued() -> None:
    broken = lease(ASYNC)
    broken["metadata"]["annotations"][ANNOTATION] = "{"
    assert await count_queued(lease(ASYNC), broken) == 1
    assert await count_queued(lease(ASYNC), lease(ASYNC), kind="DELETED") == 1
    assert encode(ASYNC) in lease(ASYNC)["metadata"]["annotations"].values()


async def test_owner_reference_with_invalid_name_is_ignored() -> None:
    body = {
        "kind": "ConfigMap",
        "metadata": {
            "namespace": "prod",
            "name": "mine",
            "ownerReferences": [
                {"apiVersion": "matriarch.dev/v1alpha1", "kind": "DatabaseCluster", "name": name, "uid": "u"}
                for name in ("orders,!x", 'x"', "orders")
            ],
        },
    }
    assert [key for key, _ in await queued(body)] == [Key("DatabaseCluster", "prod", "orders")]


def test_selector_accepts_only_valid_label_values() -> None:
    assert selectors({CLUSTER_LABEL: "orders", "also": ""}, None) == {"labelSelector": f"also,{CLUSTER_LABEL}=orders"}
    with pytest.raises(Refused):
        selectors({CLUSTER_LABEL: "orders,!x"}, None)


@pytest.mark.parametrize("kind", ["Database", "MaintenanceSchedule"])
async def test_a_deleted_resource_queues_the_cluster_that_reads_it(kind: str) -> None:
    keys: list[Key] = []
    handlers = EventHandlers(lambda key, _: keys.append(key), [kind], ("system", "lock"))
    body = {"kind": kind, "metadata": {"namespace": "prod", "name": "shop"}, "spec": {"cluster": "orders"}}
    await handlers._resource({"type": "DELETED"}, body)
    assert Key("DatabaseCluster", "prod", "orders") in keys


@pytest.mark.parametrize(
    ("state", "expected"), [("running", []), ("terminated", [(Key(OF_CLUSTER, "prod", "orders"), 0)])]
)
async def test_end_of_a_backups_container_is_queued_before_its_job_shows_it(state: str, expected: list) -> None:
    metadata = {"namespace": "prod", "name": "orders-backup", "labels": job_labels("orders", "backup")}
    pod = {"kind": "Pod", "metadata": metadata, "status": {"containerStatuses": [{"state": {state: {}}}]}}
    assert await queued(pod) == expected
