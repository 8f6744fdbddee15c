"""A Migration with `spec.database` against a real API server. The end-to-end tests run its login's SQL."""

import contextlib
from unittest import mock

import pytest

from matriarch.common import pki
from matriarch.controller import sql
from tests.apiserver.backup_world import status_and_reason, task_of
from tests.apiserver.migration_resource.application import RESTORING
from tests.apiserver.migration_resource.driver import IMAGE, migration_result, reconcile_until, start_migration


@pytest.fixture
async def connection(world, monkeypatch):
    await world.create("Secret", "orders-app", stringData={"username": "app"})
    connection = mock.AsyncMock(**{"fetchval.return_value": False})
    monkeypatch.setattr(sql, "connect", lambda *_: contextlib.nullcontext(connection))
    return connection


async def create_database(world):
    await world.create("Database", "preview", {"cluster": "orders", "name": "pr_7", "owner": "author"})
    status = {"status": {"owner": "author", "appliedGeneration": 1}}
    await world.kube.patch("Database", world.namespace, "preview", status, subresource="status")


async def test_the_jobs_and_the_restore_concern_only_the_named_database(world, connection):
    variable = {"name": "DIRECT_URL", "secretKeyRef": {"name": "orders-app", "key": "uri"}}
    await start_migration(
        world, database="pr_7", tool="command", command=["true"], env=[variable], rehearse=True, **RESTORING
    )
    await reconcile_until(world, "WaitingForDatabase")
    await create_database(world)
    await reconcile_until(world, "Deploying")
    secret = (await world.reconcile("Migration", "shop"))["status"]["job"]
    assert pki.text(await world.kube.get("Secret", world.namespace, secret), "uri").endswith("/pr_7")
    await world.create("Migration", "main", IMAGE)
    assert status_and_reason(await world.reconcile("Migration", "main"), "Ready") == ("False", "AnotherMigration")

    await reconcile_until(world, "Restoring", migration_result(1, "CommandFailed"))
    await world.reconcile("Migration", "shop")

    (restore,) = await world.kube.list("Restore", world.namespace)
    assert restore["spec"]["database"] == "pr_7"
    assert status_and_reason(await world.reconcile("Migration", "main"), "Waiting") is not None
    (job,) = await world.jobs("rehearse")
    assert (task_of(job).rehearse.database, task_of(job).rehearse.role) == ("pr_7", "author")
    assert "orders-app" not in str(await world.jobs())
    assert await world.kube.get("Secret", world.namespace, secret) is None
    assert ["CREATE ROLE" in call.args[0] for call in connection.execute.await_args_list] == [True, False] * 2


async def test_a_database_that_is_created_again_is_migrated_again(world, connection):
    await start_migration(world, database="pr_7", backup={"enabled": False})
    await create_database(world)
    await reconcile_until(world, "UpToDate", check=migration_result(0))
    await world.kube.delete("Database", world.namespace, "preview")
    await reconcile_until(world, "WaitingForDatabase")
    await create_database(world)
    assert (await reconcile_until(world, "Checking"))["status"]["run"]["number"] == 2


async def test_an_owner_who_controls_the_server_gets_no_login(world, connection):
    connection.fetchval.return_value = True
    await start_migration(world, database="pr_7")
    await create_database(world)
    await reconcile_until(world, "Refused")
    connection.execute.assert_not_awaited()


async def test_sqlite_has_no_other_database(world):
    await world.create("DatabaseCluster", "orders", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    await world.mark_available("orders")
    await world.create("Migration", "shop", IMAGE | {"database": "app", "backup": {"enabled": False}})
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Stalled") == ("True", "UnsupportedByEngine")
