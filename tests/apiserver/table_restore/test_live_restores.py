"""Restores of tables, of one database and of one transaction, on a real API server."""

from __future__ import annotations

import pytest

from matriarch.controller.backup.context import gather
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from matriarch.kube.errors import Invalid
from tests.apiserver.backup_world import S3, World, status_and_reason, task_of
from tests.apiserver.recovery_world import backup_file, create_physical_backup, create_source_cluster, verify_result

TABLES = {"tables": {"names": ["User"], "intoSchema": "old", "storage": {"size": "5Gi"}}}
UNDO = {"undo": {"transaction": "771", "confirm": "orders", "skipConflicts": True, "skipTables": ["log"]}}
ARCHIVE = {"backup": {"stores": [S3], "walArchive": {"enabled": True}}}
LOGICAL = backup_file(hour=2).replace("physical", "sql.gz")


async def create_cluster_with_backups(world: World, **spec: object) -> None:
    await create_source_cluster(world, **spec)
    await world.create_ca_secret("orders")
    await create_physical_backup(world, "base", hour=1)
    await create_physical_backup(world, "dump", hour=2, method="logical", backupName=LOGICAL)


async def start(world: World, name: str, spec: Object, backup: str = "base") -> Object:
    await world.create(
        "Restore", name, {"source": {"backup": {"name": backup}}, "target": {"cluster": "orders"}, **spec}
    )
    return await world.reconcile("Restore", name)


async def complete_restore_job(world: World, name: str, purpose: str, result: Result) -> Object:
    await world.complete_job((await world.jobs(purpose))[0], result)
    return await world.reconcile("Restore", name)


@pytest.mark.parametrize(
    ("backup", "file"), [pytest.param("base", backup_file(hour=1), marks=pytest.mark.core), ("dump", LOGICAL)]
)
async def test_tables_are_restored_while_the_cluster_works(world: World, backup: str, file: str) -> None:
    await create_cluster_with_backups(world)
    await start(world, "users", TABLES, backup)
    await complete_restore_job(world, "users", "verify", verify_result(file))

    (job,) = await world.jobs("tables")
    tables = task_of(job).tables
    assert (tables.backup, tables.database, tables.names, tables.into_schema) == (file, "shop", ("User",), "old")
    volumes = {volume["name"]: volume for volume in job["spec"]["template"]["spec"]["volumes"]}
    certificate = volumes["tls"]["secret"]["secretName"]
    assert volumes["drill"]["emptyDir"] == {"sizeLimit": "5Gi"}
    assert await world.kube.get("Secret", world.namespace, certificate) is not None
    context = await gather(world.namespace, "orders", world.env)
    assert (context.restoring, context.has_live_restore) == (None, True)

    completed = await complete_restore_job(
        world, "users", "tables", Result(ok=True, task="tables", reason="Completed", message="Copied.")
    )
    assert [step["name"] for step in completed["status"]["steps"]] == ["check", "verify", "tables"]
    assert completed["status"]["phase"] == "Complete"
    assert await world.kube.get("Secret", world.namespace, certificate) is None
    assert await world.jobs("restore") == []


async def test_an_undo_holds_retention_and_yields_to_a_restore_in_place(world: World) -> None:
    await create_cluster_with_backups(world, **ARCHIVE)
    await start(world, "undo", UNDO)
    (job,) = await world.jobs("undo")
    undo = task_of(job).undo
    assert (undo.transaction, undo.apply, undo.skip_conflicts, undo.skip_tables) == (771, True, True, ("log",))
    assert not job["spec"]["suspend"]
    assert (await gather(world.namespace, "orders", world.env)).choosing == "undo"

    assert (await start(world, "whole", {"inPlace": {"confirm": "orders"}}))["status"]["phase"] == "Running"
    assert status_and_reason(await world.reconcile("Restore", "undo"), "Failed") == ("True", "AnotherRestore")


async def test_an_undo_without_confirmation_only_reads(world: World) -> None:
    await create_cluster_with_backups(world, **ARCHIVE)
    options = {"transaction": "771", "since": "2026-03-01T02:00:00Z", "limit": 3, "reportTokenSha256": "a" * 64}
    await start(world, "preview", {"undo": options})
    undo = task_of((await world.jobs("undo"))[0]).undo
    assert (undo.apply, undo.limit, undo.report_token_sha256) == (False, 3, "a" * 64)


async def test_a_span_reaches_the_job_only_if_it_is_complete(world: World) -> None:
    await create_cluster_with_backups(world, **ARCHIVE)
    since = "2026-03-01T02:00:00.000001+00:00"
    until = "2026-03-01T02:00:00.000002+00:00"
    span = {"all": True, "since": since, "until": until, "tables": ["User"], "confirm": "orders"}
    for number, bad in enumerate(({"all": True}, {"columns": ["a"], "database": "b"}, {**span, "transaction": "7"})):
        assert status_and_reason(await start(world, f"bad-{number}", {"undo": bad}), "Failed") == ("True", "Refused")
    await start(world, "span", {"undo": {**span, "columns": ["name"], "deleteInserted": True}})
    (undo,) = (task_of(job).undo for job in await world.jobs("undo"))
    assert (undo.since, undo.until, undo.database, undo.tables, undo.columns) == (
        since,
        until,
        "shop",
        ("User",),
        ("name",),
    )
    assert (undo.whole_span, undo.delete_inserted, undo.apply) == (True, True, True)


async def test_refusals_start_no_job(world: World) -> None:
    await create_cluster_with_backups(world)
    role = {"cluster": "orders", "name": "analyst", "preset": "read-only", "schemas": ["old"]}
    await world.create("DatabaseRole", "analyst", role)
    await world.create_cluster("writers", replication={"mode": "multi-primary", "multiPrimary": {"writers": 2}})
    cases = [
        (TABLES, "BadSpec"),
        (UNDO, "ArchiveElsewhere"),
        ({"database": "shop", "inPlace": {"confirm": "orders/shop"}}, "BadSpec"),
        ({**TABLES, "target": {"cluster": "writers"}}, "HasMembers"),
        ({**TABLES, "target": {"cluster": "absent"}}, "MissingCluster"),
        ({}, "TargetExists"),  # what an older CRD or controller leaves of `tables` and `undo`
    ]
    for number, (spec, reason) in enumerate(cases):
        assert status_and_reason(await start(world, f"case-{number}", spec), "Failed") == ("True", reason), spec
    with pytest.raises(Invalid):  # and what it leaves of `database`
        await start(world, "pruned", {"inPlace": {"confirm": "orders/shop"}})
    assert await world.jobs("verify") == await world.jobs("undo") == []


async def test_a_mistyped_database_fails_before_clients_are_disconnected(world: World) -> None:
    await create_cluster_with_backups(world)
    await start(world, "one", {"database": "shpo", "inPlace": {"confirm": "orders/shpo"}}, "dump")
    failed = await complete_restore_job(world, "one", "verify", verify_result(LOGICAL))
    assert (failed["status"]["step"], status_and_reason(failed, "Failed")) == ("verify", ("True", "BadSpec"))


async def test_the_job_loads_only_the_selected_database(world: World) -> None:
    await create_cluster_with_backups(world)
    await start(world, "one", {"database": "shop", "target": {"cluster": "copy"}}, "dump")
    await complete_restore_job(world, "one", "verify", verify_result(LOGICAL))
    await world.mark_available("copy")
    await world.create_ca_secret("copy")
    await world.reconcile("Restore", "one")
    assert task_of((await world.jobs("restore"))[0]).restore.databases == ("shop",)
