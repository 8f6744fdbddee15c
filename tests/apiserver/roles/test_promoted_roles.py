"""A promoted replica cluster keeps the replicated passwords until its Secrets agree with them, or are rotated."""

import os
from dataclasses import replace

import asyncpg
import pytest

from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.replica_cluster.site import Site
from matriarch.postgres.scram import verifier
from tests.apiserver.roles.roles_world import DAY, READY, roles
from tests.postgres.conftest import box, pg_rootfs, pg_template
from tests.specs.api_manifests import REPLICA

__all__ = ["box", "pg_rootfs", "pg_template", "roles"]

pytestmark = pytest.mark.timeout(240)

OUTDATED = ("False", "SecretOutdated")


async def demote(roles):
    await roles.patch("orders", {"spec": {"replica": REPLICA}}, kind="DatabaseCluster")


async def promote(roles):
    """Record a forced promotion in the Lease. The spec no longer shows that there was one."""
    state = replace(lease_changes.initial("orders-1"), site=Site(forced="1:0/3000000"))
    await roles.world.kube.delete("Lease", roles.world.namespace, "orders")
    lease = lease_codec.to_manifest(
        state,
        cluster="orders",
        namespace=roles.world.namespace,
        renew_time="2026-01-01T00:00:00.000000Z",
        labels={},
        resource_version="",
    )
    await roles.world.kube.create(lease)
    for replica in ({"enabled": False}, None):
        await roles.patch("orders", {"spec": {"replica": replica}}, kind="DatabaseCluster")


async def request_rotation(roles, name, value):
    await roles.patch(name, {"metadata": {"annotations": {"matriarch.dev/rotate": value}}})


async def replicate_login(roles, role, login, password):
    stored = verifier(password, os.urandom(16))
    await roles.admin(f"CREATE ROLE {login} LOGIN PASSWORD '{stored}' IN ROLE {role}")


async def test_a_failover_keeps_the_passwords_of_the_other_site(roles):
    declared = ("same", "revoked", "overlapping", "dropped")
    for name in declared:
        await roles.create(name, password={"rotateEveryDays": 30})
    await roles.reconcile()
    old = {name: await roles.login(f"{name}-credentials") for name in declared}

    # Meanwhile the other site rotates two roles, drops one, and creates one that has no Secret here.
    await demote(roles)
    await roles.create("new", preset="read-only")
    await request_rotation(roles, "revoked", "at both sites")
    await roles.reconcile()
    await replicate_login(roles, "revoked", "revoked_login_a", "current")
    await replicate_login(roles, "overlapping", "overlapping_login_a", "current")
    await roles.admin("ALTER ROLE revoked PASSWORD NULL; DROP OWNED BY dropped; DROP ROLE dropped")
    await roles.admin("CREATE ROLE new LOGIN PASSWORD 'current'")
    current = {"revoked": "revoked_login_a", "overlapping": "overlapping_login_a", "new": "new"}

    await promote(roles)
    assert await roles.reconcile() == {"same": READY, "dropped": READY} | dict.fromkeys(current, OUTDATED)
    await roles.assert_settled()
    assert await roles.get("new-credentials", "Secret") is None
    for login in (old["same"], old["overlapping"], "dropped-credentials"):
        assert await roles.run(login)
    for login in (old["revoked"], old["dropped"]):
        with pytest.raises(asyncpg.InvalidPasswordError):
            await roles.run(login)

    # A Secret that agreed is enforced again. An outdated one is not rotated by its age.
    await roles.admin("ALTER ROLE same PASSWORD 'drift'")
    await roles.reconcile()
    assert await roles.run(old["same"]) == "same"
    roles.world.env.clock_offset.seconds += 31 * DAY
    assert (await roles.reconcile())["revoked"] == OUTDATED

    # A requested rotation is the way out, and gives the clients of the other site their overlap.
    for name in current:
        await request_rotation(roles, name, "after the failover")
    assert set((await roles.reconcile()).values()) == {READY}
    await roles.assert_settled()
    for name, login in current.items():
        assert await roles.run(f"{name}-credentials") == name
        assert await roles.run((login, "current"))
    with pytest.raises(asyncpg.InvalidPasswordError):
        await roles.run(old["revoked"])
