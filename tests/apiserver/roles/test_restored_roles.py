"""Deleted DatabaseRoles and Restores, against a real API server and a real PostgreSQL. The test acts as the Job."""

import asyncio

import asyncpg
import pytest

from matriarch.backup.postgresql.deleted_roles import disable_in_dump
from matriarch.backup.postgresql.logical.roles import dump_roles
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.restore.client_access import update_client_access
from matriarch.controller.role.deletions import read_deleted
from matriarch.decide.role.deleted import VARIABLE
from tests.apiserver.backup_world import backup_result, status_and_reason, task_of
from tests.apiserver.jobs.in_place_restores import (
    advance_to_closed_gate,
    closed_by,
    request_restore,
    set_up_application,
)
from tests.apiserver.jobs.restores import complete_verify_job, restore_result
from tests.apiserver.roles.roles_world import READY, Roles, connect_to
from tests.postgres.conftest import box, pg_rootfs, pg_template

__all__ = ["box", "pg_rootfs", "pg_template"]

pytestmark = pytest.mark.timeout(240)

RESOURCES = ("deleted", "late", "applied", "retained", "retained-at-once", "deleted-at-once")
LOGINS = "SELECT array_agg(rolname::text) FROM pg_roles WHERE rolcanlogin AND rolname = ANY ($1)"


class Site(Roles):
    """The cluster `orders` with a Backup, and roles whose resources are changed after it."""

    async def prepare(self):
        self.orders = await set_up_application(self.world)
        for name in RESOURCES:
            await self.create(name, deletionPolicy="Retain" if name == "deleted-at-once" else "Delete")
        await self.admin("CREATE ROLE unmanaged LOGIN")
        assert set((await self.reconcile()).values()) == {READY}
        await self.assert_settled()
        self.old_logins = {name: await self.login(f"{name}-credentials") for name in RESOURCES}
        self.taken_at = self.world.env.now()
        self.dump = await self.dump_roles()

        await self.patch("retained", {"spec": {"deletionPolicy": "Retain"}})
        await self.patch("deleted-at-once", {"spec": {"deletionPolicy": "Delete"}})
        await self.reconcile()
        await self.patch("retained-at-once", {"spec": {"deletionPolicy": "Retain"}})
        for name in ("deleted", "retained", "retained-at-once", "deleted-at-once"):
            await self.delete(name)
        assert await self.reconcile() == {"late": READY, "applied": READY}
        await asyncio.sleep(1)  # The times in a Restore's status are whole seconds.

    async def dump_roles(self):
        session = await self.server.connect()
        try:
            async with session.transaction():
                return (await dump_roles(session)).sql.encode()
        finally:
            await session.close()

    async def load(self, job, monkeypatch):
        """Replace the roles with those of the backup, as this Job would on an empty server."""
        (container,) = job["spec"]["template"]["spec"]["containers"]
        monkeypatch.setenv(VARIABLE, next(entry["value"] for entry in container["env"] if entry["name"] == VARIABLE))
        await self.admin("DROP ROLE IF EXISTS " + ", ".join(f'"{name}"' for name in (*RESOURCES, "unmanaged")))
        text, _ = disable_in_dump(self.dump, (), self.taken_at)
        await self.admin(text.decode())

    async def locked_out(self):
        names = {*RESOURCES, "unmanaged"}
        session = await self.server.connect()
        try:
            return names - set(await session.fetchval(LOGINS, list(names)))
        finally:
            await session.close()

    async def start_copy(self):
        """Return the Job that loads the Backup into the new cluster `copy`."""
        world = self.world
        await world.create("Restore", "copy", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "copy"}})
        await world.reconcile("Restore", "copy")
        await complete_verify_job(world, "copy")
        await world.create_ca_secret("copy")
        await world.mark_available("copy")
        await world.reconcile("Restore", "copy")
        (job,) = await world.jobs("restore")
        return job


@pytest.fixture
async def site(world, box, monkeypatch):
    server = await box.primary()
    monkeypatch.setattr(sql, "connect", connect_to(server))
    site = Site(world, server)
    await site.prepare()
    return site


async def test_in_place_restore_admits_clients_only_after_deleted_roles_are_disabled(site, world, monkeypatch):
    await request_restore(world)
    safety = (await advance_to_closed_gate(world, site.orders))["status"]["safetyBackup"]
    backup = await world.reconcile("Backup", safety)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == safety)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", safety)
    restore = await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")

    await site.delete("late")
    await site.reconcile()
    await site.load(job, monkeypatch)
    assert await site.locked_out() == {"deleted", "deleted-at-once"}
    await world.complete_job(job, restore_result(restore["status"]["backupName"]))

    def unreachable(*_):
        raise Unavailable("the primary does not answer")

    with monkeypatch.context() as patched:
        patched.setattr(sql, "connect", unreachable)
        assert (await world.reconcile("Restore", "back"))["status"]["step"] == "restore"
    await site.orders.reconcile()
    assert await closed_by(world)

    assert (await world.reconcile("Restore", "back"))["status"]["step"] == "open-door"
    assert await site.locked_out() == {"deleted", "deleted-at-once", "late"}
    assert "RolesDisabled" in await site.events()
    with pytest.raises(asyncpg.InvalidAuthorizationSpecificationError):
        await site.run(site.old_logins["late"])
    assert await site.run(site.old_logins["retained"]) == "retained"
    await site.orders.reconcile()
    assert status_and_reason(await world.reconcile("Restore", "back"), "Complete") == ("True", "Complete")

    await site.create("deleted", deletionPolicy="Delete")
    assert await site.reconcile() == {"applied": READY, "deleted": READY}
    assert await site.run("deleted-credentials") == "deleted"
    with pytest.raises(asyncpg.InvalidPasswordError):
        await site.run(site.old_logins["deleted"])


async def test_copy_follows_the_resources_of_its_source(site, world, monkeypatch):
    async def is_closed():
        uid, _ = await update_client_access(await site.get("copy", "DatabaseCluster"), world.env)
        return bool(uid)

    job = await site.start_copy()
    assert not await is_closed()
    await site.delete("late")
    assert await is_closed()
    await site.reconcile()
    await site.load(job, monkeypatch)
    assert await site.locked_out() == {"deleted", "deleted-at-once"}
    assert await is_closed()

    await world.complete_job(job, restore_result(task_of(job).restore.backup))
    assert status_and_reason(await world.reconcile("Restore", "copy"), "Complete") == ("True", "Complete")
    assert await site.locked_out() == {"deleted", "deleted-at-once", "late"}
    assert not await is_closed()


async def test_without_the_record_only_marked_roles_without_a_resource_are_disabled(site, monkeypatch):
    """A rebuilt namespace has the backups, and the resources that are still in Git."""
    await site.admin('CREATE ROLE deleted LOGIN; CREATE ROLE "deleted-at-once" LOGIN')
    site.dump = await site.dump_roles()  # The retained roles have lost their marks.
    await site.delete("late")
    await site.reconcile()
    await site.delete("orders-deleted-roles", "ConfigMap")
    await site.load(await site.start_copy(), monkeypatch)
    assert await site.locked_out() == {"late"}


async def test_deletion_is_recorded_without_its_cluster(site, world):
    await site.patch("orders", {"metadata": {"finalizers": ["example.com/hold"]}}, "DatabaseCluster")
    await site.delete("orders", "DatabaseCluster")
    await site.delete("late")
    assert (await site.reconcile()).keys() == {"applied"}
    deleted = await read_deleted(world.env, world.namespace, {"orders"}, site.taken_at)
    assert deleted.dropped.keys() == {"deleted", "deleted-at-once", "late"}
    assert deleted.kept == {"applied", "retained", "retained-at-once"}
