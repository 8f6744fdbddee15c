"""Reading a Job changes nothing, and cleaning up removes its stuck Pods."""

from __future__ import annotations

import copy

import pytest

from matriarch.controller.jobs.lifecycle import clean_up, read_job
from matriarch.controller.jobs.status import ABSENT
from matriarch.controller.queue import Key
from matriarch.controller.schedule.reconcile import reconcile_schedule
from tests.unit.support.backups_namespace import NOW, Namespace, backup, cluster, make_resource, schedule

STUCK = make_resource("Pod", "pod", {}, {"phase": "Running"}, deletionTimestamp="2026-03-10T01:00:00Z")


@pytest.mark.parametrize(("delete", "left"), [(False, {("Job", "job")}), (True, set())])
async def test_only_cleaning_up_deletes(delete: bool, left: set[tuple[str, str]]) -> None:
    namespace = Namespace(make_resource("Job", "job", {}, ownerReferences=[{"uid": "owner"}]), STUCK)
    before = copy.deepcopy(namespace.found)
    status = await read_job(namespace.env(), "prod", "job", "owner", NOW)
    assert status.active
    assert namespace.found == before
    await clean_up(namespace.env(), status, delete=delete)
    assert set(namespace.found) == left


async def test_a_job_of_another_owner_is_left_alone() -> None:
    namespace = Namespace(make_resource("Job", "job", {}, ownerReferences=[{"uid": "other"}]), STUCK)
    status = await read_job(namespace.env(), "prod", "job", "owner", NOW)
    await clean_up(namespace.env(), status, delete=True)
    assert (status, len(namespace.found)) == (ABSENT, 2)


@pytest.mark.parametrize("annotations", [{}, {"matriarch.dev/drill": "1"}], ids=["retention", "drill"])
async def test_a_schedule_removes_the_stuck_pods_of_its_jobs(annotations: dict[str, str]) -> None:
    found = schedule(suspend=bool(annotations))  # a suspended schedule runs no retention
    found["metadata"]["annotations"] = annotations
    secret = make_resource("Secret", "s3", {}) | {"data": {"ACCESS_KEY_ID": "YQ==", "SECRET_ACCESS_KEY": "YQ=="}}
    namespace = Namespace(cluster(), found, backup(0), secret)
    key = Key("BackupSchedule", "prod", "nightly")
    for _ in range(2):
        await reconcile_schedule(key, namespace.env())
    assert namespace.task().task == ("drill" if annotations else "retain")
    namespace.found["Pod", "pod"] = STUCK
    await reconcile_schedule(key, namespace.env())
    assert ("Pod", "pod") not in namespace.found
