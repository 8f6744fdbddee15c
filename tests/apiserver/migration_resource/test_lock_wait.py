"""A Migration names the lock that it waits for, with a real API server, a real PostgreSQL and the real deploy lock."""

import asyncio
import contextlib

import asyncpg
import pytest

from matriarch.cli.doctor.migrations import check_migrations
from matriarch.cli.kubernetes.cluster import render_status
from matriarch.cli.kubernetes.doctor import migration_facts
from matriarch.controller import sql
from matriarch.controller.cluster import dependants
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.objects import condition_of
from matriarch.migrations.database import Timeouts, open_database
from matriarch.sql.lock_holders import DEPLOY_APPLICATION, MIGRATION_LOCK
from matriarch.web import responses
from tests.apiserver.backup_world import status_and_reason
from tests.apiserver.migration_resource.driver import migration_result, reconcile_until, start_migration
from tests.postgres.backup.conftest import short_folder, tools
from tests.postgres.conftest import pg_rootfs
from tests.postgres.databases.conftest import plain_server
from tests.postgres.databases.server import Managed
from tests.postgres.pgbox import eventually

__all__ = ["pg_rootfs", "plain_server", "short_folder", "tools"]


@pytest.fixture
async def url(world, plain_server, monkeypatch):
    """The database's URL. A first release has been deployed, and the next one has begun its check."""
    database = Managed(plain_server, "app")
    monkeypatch.setattr(sql, "connect", lambda env, cluster, name: database.connect(name, "postgres"))
    await asyncio.to_thread(
        plain_server.sql, "DROP DATABASE IF EXISTS app WITH (FORCE)", "CREATE DATABASE app OWNER app"
    )
    await start_migration(world, backup={"enabled": False})
    await reconcile_until(world, "UpToDate", migration_result(0))
    await world.kube.patch("Migration", world.namespace, "shop", {"spec": {"source": {"image": {"name": "shop:2"}}}})
    await reconcile_until(world, "Checking")
    return f"postgresql://app@/app?host={plain_server.folder}"


@pytest.fixture
async def other_client(url):
    session = await asyncpg.connect(url, server_settings={"application_name": "web"})
    yield session
    session.terminate()


async def start_pod(world):
    """Act as the kubelet for the open Job, and let twenty seconds pass."""
    name = (await world.reconcile("Migration", "shop"))["status"]["job"]
    job = await world.kube.get("Job", world.namespace, name)
    labels = {"batch.kubernetes.io/job-name": name}
    await world.create("Pod", name, job["spec"]["template"]["spec"], metadata={"labels": labels})
    await world.kube.patch("Pod", world.namespace, name, {"status": {"phase": "Running"}}, subresource="status")
    world.env.clock_offset.seconds = 20


async def reconciled_cluster(world):
    await dependants.reconcile_dependants(Key(dependants.KIND, world.namespace, "orders"), world.env)
    return await world.kube.get("DatabaseCluster", world.namespace, "orders")


async def ready_reason(world):
    return condition_of(await world.reconcile("Migration", "shop"), "Ready")["reason"]


async def test_every_surface_names_the_holder_of_a_stranded_lock(world, url, other_client):
    await other_client.execute("SELECT pg_advisory_lock($1)", MIGRATION_LOCK)
    remedy = f"SELECT pg_terminate_backend({other_client.get_server_pid()})"
    await start_pod(world)
    assert await ready_reason(world) == "Checking"  # The Job has not asked for the lock yet.

    async with open_database(url) as database, contextlib.AsyncExitStack() as held:
        is_waiting = asyncio.Event()
        locking = asyncio.create_task(held.enter_async_context(database.deploy_lock(Timeouts(), is_waiting.set)))
        await asyncio.wait_for(is_waiting.wait(), 30)
        await asyncio.sleep(0.5)  # It reads the holder once, and then only polls.
        migration = await world.reconcile("Migration", "shop")
        assert status_and_reason(migration, "Ready") == ("False", "WaitingForLock")
        assert remedy in condition_of(migration, "Ready")["message"]
        assert METRICS.migrations[world.namespace, "orders", "shop"]["matriarch_migration_pending"] == 1

        cluster = await reconciled_cluster(world)
        now = world.env.now()
        (problem,) = (each for each in assess_cluster(cluster, now).problems if each.area == "migrations")
        assert (problem.severity, problem.reason) == ("warning", "WaitingForLock")
        assert remedy in render_status(cluster, now)
        checks = {check.name: check for check in check_migrations(migration_facts(cluster, migration))}
        assert (checks["lock"].result, checks["files"].result) == ("warn", "skip")
        assert remedy in checks["lock"].detail
        (response,) = responses.migrations(cluster, [migration])["migrations"]
        assert (response["upToDate"], response["pendingCount"]) == (False, None)
        assert remedy in response["message"]

        async with open_database(url) as administrator:
            await administrator.query(remedy)
        await asyncio.wait_for(locking, 30)
        assert await ready_reason(world) == "Checking"  # The Job's own lock is no obstacle.

    cluster = await reconciled_cluster(world)
    assert status_and_reason(cluster, "MigrationsApplied") is None
    assert status_and_reason(cluster, "Migrating") == ("True", "Checking")
    assert condition_of(cluster, "Migrating")["message"] in render_status(cluster, now)
    await reconcile_until(world, "UpToDate", migration_result(0))
    assert status_and_reason(await reconciled_cluster(world), "Migrating") is None
    assert METRICS.migrations[world.namespace, "orders", "shop"]["matriarch_migration_pending"] == 0


async def test_a_deploy_names_the_transaction_that_blocks_its_statement(world, url, other_client):
    await reconcile_until(world, "Deploying")
    await start_pod(world)
    await other_client.execute("CREATE TABLE t ()")
    await other_client.execute("BEGIN; SELECT 'private' FROM t")
    deploy = await asyncpg.connect(url, server_settings={"application_name": DEPLOY_APPLICATION})
    altering = asyncio.create_task(deploy.execute("ALTER TABLE t ADD bio text"))

    async def is_reported():
        return await ready_reason(world) == "WaitingForLock"

    await eventually(is_reported, "the wait is reported")
    message = condition_of(await world.reconcile("Migration", "shop"), "Ready")["message"]
    assert f"pg_terminate_backend({other_client.get_server_pid()})" in message
    assert "private" not in message

    await other_client.execute("COMMIT")
    await altering
    await deploy.close()
    assert await ready_reason(world) == "Deploying"
