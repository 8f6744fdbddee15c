"""A Migration waits for the policies that a Database declares, with a real API server and a real PostgreSQL."""

import asyncio

import pytest

from matriarch.controller import sql
from matriarch.controller.database.reconcile import reconcile_database
from matriarch.controller.queue import Key
from tests.apiserver.backup_world import status_and_reason
from tests.apiserver.migration_resource.application import application_replicas
from tests.apiserver.migration_resource.driver import migration_result, reconcile_until, start_migration
from tests.postgres.backup.conftest import short_folder, tools
from tests.postgres.conftest import pg_rootfs
from tests.postgres.databases.conftest import plain_server
from tests.postgres.databases.server import Managed

__all__ = ["pg_rootfs", "plain_server", "short_folder", "tools"]

POLICY = {"table": "invoice", "policies": [{"name": "own", "using": "tenant = 3"}]}


@pytest.fixture
async def deploying(world, plain_server, monkeypatch):
    """Return a function that runs SQL as the application. The Migration has stopped it, and is deploying."""
    database = Managed(plain_server, "app")
    monkeypatch.setattr(sql, "connect", lambda env, cluster, name, user="postgres": database.connect(name, user))
    await asyncio.to_thread(
        plain_server.sql, "DROP DATABASE IF EXISTS app WITH (FORCE)", "CREATE DATABASE app OWNER app"
    )
    await start_migration(world, applicationSelector={"matchLabels": {"app": "works"}}, backup={"enabled": False})
    await world.create("Database", "app", {"cluster": "orders", "rowSecurity": [POLICY]})
    await apply_policies(world)
    await reconcile_until(world, "Deploying")
    return lambda *statements: asyncio.to_thread(database.sql, *statements)


async def apply_policies(world):
    await reconcile_database(Key("Database", world.namespace, "app"), world.env)


@pytest.mark.parametrize("failure", [None, "MigrationFailed"])
async def test_the_application_starts_only_once_a_new_table_is_protected(world, deploying, failure):
    await deploying("CREATE TABLE invoice AS SELECT generate_series(1, 10) AS tenant")
    found = await reconcile_until(world, "WaitingForPolicies", migration_result(int(bool(failure)), failure))
    assert "invoice" in str((await world.reconcile("Migration", "shop"))["status"]["conditions"]), found
    assert await application_replicas(world) == 0

    await apply_policies(world)
    await reconcile_until(world, failure or "UpToDate")
    assert (await application_replicas(world), await deploying("TABLE invoice")) == (2, [(3,)])


async def test_a_table_that_no_migration_has_created_yet_is_not_awaited(world, deploying):
    await reconcile_until(world, "UpToDate", migration_result(0))


async def test_a_policy_that_cannot_be_applied_stalls_the_migration_until_it_is_corrected(world, deploying):
    await deploying("CREATE TABLE invoice (customer int)")
    await apply_policies(world)
    await reconcile_until(world, "WaitingForPolicies", migration_result(0))
    world.env.clock_offset.seconds += 360
    found = await world.reconcile("Migration", "shop")
    assert status_and_reason(found, "Stalled") == ("True", "PoliciesNotApplied")
    assert await application_replicas(world) == 0

    await deploying("ALTER TABLE invoice RENAME customer TO tenant")
    await apply_policies(world)
    await reconcile_until(world, "UpToDate")
    assert await application_replicas(world) == 2
