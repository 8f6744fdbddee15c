"""A sharded cluster on Citus keeps the sum of its accounts through failovers and rebalances."""

import asyncio
import contextlib
import os

import asyncpg
import pytest

from bench.availability.faults import FAULTS, Victim, struck
from bench.common.client import Resolver
from dev.clients.kubectl import holds, wait
from dev.clients.product import Cluster, Database, resource
from dev.containers import images
from matriarch.sql.sessions import DRIVER_ERRORS
from tests.topology.citus.bank import ACCOUNTS, BALANCE, IMAGE_VARIABLE, SCHEMA, transferring

pytestmark = [
    pytest.mark.timeout(1500),
    pytest.mark.skipif(not os.environ.get(IMAGE_VARIABLE), reason=f"set {IMAGE_VARIABLE} to an image that has Citus"),
]

TIMEOUT = 300
INSTANCES = 2
TABLES = [{"name": "account", "key": "id"}, {"name": "transfer", "key": "account"}]


def wait_for_shards(bank, buckets):
    def has_expected_shards():
        found = bank.get()
        members = found.get("status", {}).get("topology", {}).get("members", ())
        return (holds(found, "Ready") and [m.get("buckets", 0) for m in members[1:]] == buckets) or None

    wait(f"shards with {buckets} buckets", has_expected_shards, timeout=TIMEOUT, show=bank.describe)


def kill_primary(bank, name):
    """Kill a member's PostgreSQL, and wait until all shards can be queried again."""
    member = Cluster(bank.kubectl, bank.namespace, f"bank-{name}")
    database = bank.database()
    member.wait_ready(timeout=TIMEOUT)

    def responds():
        with contextlib.suppress(*DRIVER_ERRORS):
            return database.value("SELECT count(*) FROM account", timeout=10)

    with struck(FAULTS["postmaster-kill"], Victim(member, member.primary, None)):
        wait(f"{name} after the kill", responds, timeout=TIMEOUT)


def test_transfers_keep_their_sum(kube_cluster, kubectl, namespace):
    image = images.archived(os.environ[IMAGE_VARIABLE])
    images.export(image)
    bank = Cluster(kubectl, namespace, "bank")
    replication = {"mode": "sharded", "sharded": {"buckets": 6, "tables": TABLES}}
    bank.apply(instances=INSTANCES, image=kube_cluster.load(image), replication=replication, deletionPolicy="Delete")
    wait_for_shards(bank, [0, 0])
    assert bank.status()["topology"]["engine"] == "citus"
    files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": {"1_init.sql": SCHEMA}}
    source = {"configMap": {"name": "files"}}
    spec = {"cluster": "bank", "tool": "sql", "source": source, "backup": {"enabled": False}}
    kubectl.apply(files, resource("Migration", "bank", spec), namespace=namespace)
    wait("the migration", lambda: holds(kubectl.need("migration", "bank", namespace), "Ready") or None, timeout=TIMEOUT)
    role = {"cluster": "bank", "name": "auditor", "preset": "read-only", "deletionPolicy": "Delete"}
    kubectl.apply(resource("DatabaseRole", "auditor", role), namespace=namespace)
    database = bank.database()

    def connect():
        return asyncpg.connect(database.uri, timeout=10)

    async def disturb():
        async with transferring(connect) as transfers:
            for shards in (3, 2):
                await asyncio.to_thread(bank.patch, {"replication": {"sharded": {"shards": shards}}})
                await asyncio.to_thread(wait_for_shards, bank, [6 // shards] * shards)
            print(
                f"rebalanced during {len(transfers.acknowledged)} transfers; longest {transfers.longest_seconds:.2f} s"
            )
            for name in ("s1", "co", "s2", "co", "s1"):
                await asyncio.to_thread(kill_primary, bank, name)
                await transfers.more(50)
        print(f"{len(transfers.acknowledged)} transfers, {len(transfers.errors)} errors")
        assert transfers.errors, "no kill interrupted a transfer"
        prepared = "SELECT sum(result::int) FROM run_command_on_workers('SELECT count(*) FROM pg_prepared_xacts')"
        await asyncio.to_thread(wait, "recovery", lambda: database.value(prepared) == 0 or None, timeout=30)
        session = await connect()
        try:
            await transfers.check(session)
        finally:
            await session.close()

    with asyncio.Runner(loop_factory=lambda: Resolver(database.names)) as runner:
        runner.run(disturb())
    auditor = Database(kubectl.secret("auditor-credentials", namespace)["uri"], database.names)
    assert auditor.value("SELECT sum(balance) FROM account") == ACCOUNTS * BALANCE
    kubectl.delete("databaserole", "auditor", namespace)
    assert database.value("SELECT to_regrole('auditor')") is None
