"""The sidecar and the Jobs of a SQLite cluster that ships its changed pages, without Kubernetes."""

import asyncio
import shutil
import threading
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from dev.clients.kubectl import wait
from matriarch.backup.sqlite import pod
from matriarch.backup.sqlite.pages import sidecar
from matriarch.backup.sqlite.shipping_state import read_state
from matriarch.jobs.drill_spec import DrillQuery, DrillTask
from matriarch.jobs.runner import Job
from matriarch.jobs.shipping_spec import PAGES_RUN_FOLDER, ShippedTarget, ShippingSpec
from matriarch.jobs.spec import JobSpec, RestoreTask, TablesTask, VerifyTask
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.resources.sqlite_objects import PAGES_RUN_PATH
from tests.sqlite.pages import after_last_state, change_sets, new_shipper, time_of, write_and_ship
from tests.sqlite.support import NOTES, execute, query

INSERT = "INSERT INTO note (body) VALUES ('later');"
CLUSTER = ClusterIdentity(namespace="shop", name="notes", uid="1")


def store_spec(project):
    return StoreSpec(local=LocalStore(path=str(project.folder / "store")))


def run_job(project, name, task):
    file = None if name == "verify" else str(project.database)
    spec = JobSpec(
        task=name, cluster=CLUSTER, store=store_spec(project), keys=("key",), sqlite_file=file, **{name: task}
    )
    return asyncio.run(Job(spec, folder=str(project.folder)).run())


def verify(project, time=None, shipped_until=None):
    target = ShippedTarget(time=time and time.isoformat(), shipped_until=shipped_until, method="pages")
    return run_job(project, "verify", VerifyTask(backup="latest", method="logical", shipped=target))


@pytest.fixture
def shipper(project):
    execute(project.database, NOTES)
    project.backup(cluster=CLUSTER)
    result = new_shipper(project)
    write_and_ship(project, result, INSERT)
    return result


def test_sidecar_waits_for_a_backup_and_ships_until_it_ends(project):
    assert PAGES_RUN_FOLDER == PAGES_RUN_PATH
    execute(project.database, "PRAGMA journal_mode = WAL;" + NOTES)
    spec = ShippingSpec(database=str(project.database), store=store_spec(project), key="key")
    ending = threading.Event()
    thread = threading.Thread(target=sidecar.run, args=(spec, project.folder, project.temporary, ending))
    thread.start()
    try:
        wait("the request", lambda: read_state(project.temporary).needs_backup, timeout=60)
        project.backup(cluster=CLUSTER)
        wait("the recovery point", lambda: read_state(project.temporary).shipped_until, timeout=60)
        execute(project.database, INSERT)
    finally:
        ending.set()
        thread.join()
    assert verify(project).shipped.rows == 3


def test_restore_installs_the_state_that_was_verified(project, shipper):
    verified = verify(project).shipped
    assert (verified.rows, verified.state) == (3, time_of(change_sets(project)[0]))
    write_and_ship(project, shipper, INSERT)
    project.backup(cluster=CLUSTER)  # as the safety backup
    target = ShippedTarget(method="pages", verified=verified.state)

    tables = TablesTask(
        backup="latest",
        names=("note",),
        into_schema="old",
        restore_id="r",
        folder=str(project.temporary),
        shipped=target,
    )
    assert run_job(project, "tables", tables).ok
    assert query(project.database, "SELECT count(*) FROM old_note") == [3]

    task = RestoreTask(backup="latest", mode="in-place", restore_id="r", shipped=target)
    assert run_job(project, "restore", task).shipped == replace(verified, folder=None)
    assert query(project.database, "SELECT count(*) FROM note") == [3]

    shutil.rmtree(project.folder / "store/pages")
    assert run_job(project, "restore", task).reason == "TargetNotReached"


def test_target_must_have_been_shipped(project, shipper):
    target = after_last_state()
    assert verify(project, target).reason == "TargetTooLate"
    assert verify(project, target, shipped_until=datetime.now(UTC).isoformat()).shipped.rows == 3
    assert verify(project, target - timedelta(days=1)).reason == "TargetTooEarly"
    write_and_ship(project, new_shipper(project), INSERT)
    in_gap = verify(project, target)
    assert (in_gap.shipped.rows, len(in_gap.warnings)) == (3, 1)


def test_latest_state_of_an_emptied_database_is_refused(project, shipper):
    write_and_ship(project, shipper, "DELETE FROM note")
    assert verify(project).reason == "BackupAmbiguous"


@pytest.mark.parametrize(("archive", "rows"), [(True, "3"), (False, "2")])
def test_drill_applies_the_chain_on_request(project, shipper, archive, rows):
    count = DrillQuery(name="count", sql="SELECT count(*) FROM note", database="", expect=rows)
    task = DrillTask(
        backup="latest", method="logical", folder=str(project.temporary), archive=archive, queries=(count,)
    )
    result = run_job(project, "drill", task)
    assert result.ok, result.message


def test_volume_that_cannot_be_written_is_a_fault(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError(13, "Permission denied")

    with monkeypatch.context() as patch:
        patch.setattr(type(tmp_path), "mkdir", refuse)
        assert pod.try_to_create(tmp_path / "sqlite/app.db").reason == "VolumeNotWritable"
    assert pod.try_to_create(tmp_path / "sqlite/app.db") is None
