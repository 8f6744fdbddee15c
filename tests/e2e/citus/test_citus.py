"""A sharded cluster on Citus keeps the sum of its accounts through rebalances, failovers and a restore."""

import asyncio
import contextlib
import os

import asyncpg
import pytest

from bench.availability.faults import FAULTS, Victim, inject_fault
from bench.common.client import Resolver
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, resource
from matriarch.sql.sessions import DRIVER_ERRORS
from tests.e2e.topology.members import make_cluster, migrate, run
from tests.topology.citus.bank import ACCOUNTS, BALANCE, IMAGE_VARIABLE, SCHEMA, Transfers, transferring

__all__ = ["make_cluster"]

pytestmark = [
    pytest.mark.timeout(1500),
    pytest.mark.skipif(not os.environ.get(IMAGE_VARIABLE), reason=f"set {IMAGE_VARIABLE} to an image that has Citus"),
]

TIMEOUT = 300
INSTANCES = 3
TABLES = [{"name": "account", "key": "id"}, {"name": "transfer", "key": "account"}]


def wait_for_shards(bank, buckets):
    def has_expected_shards():
        found = bank.get()
        members = found.get("status", {}).get("topology", {}).get("members", ())
        return (has_condition(found, "Ready") and [m.get("buckets", 0) for m in members[1:]] == buckets) or None

    wait(f"shards with {buckets} buckets", has_expected_shards, timeout=TIMEOUT, show=bank.describe)


def kill_primary(bank, name):
    """Kill a member's PostgreSQL, and wait until a standby has taken over and all shards can be queried again."""
    member = Cluster(bank.kubectl, bank.namespace, f"{bank.name}-{name}")
    database = bank.database()
    member.wait_ready(timeout=TIMEOUT)

    def responds():
        with contextlib.suppress(*DRIVER_ERRORS):
            return database.value("SELECT count(*) FROM account", timeout=10)

    former = member.primary
    with inject_fault(FAULTS["postmaster-kill"], Victim(member, former, None)):
        wait("another primary", lambda: member.status().get("primary") not in (None, former) or None, timeout=TIMEOUT)
        wait(f"{name} after the kill", responds, timeout=TIMEOUT)


def check(bank, transfers):
    database = bank.database()
    prepared = "SELECT sum(result::int) FROM run_command_on_workers('SELECT count(*) FROM pg_prepared_xacts')"
    wait("recovery", lambda: database.value(prepared) == 0 or None, timeout=60)
    database.run(transfers.check)


@pytest.mark.usefixtures("citus")
def test_transfers_keep_their_sum(make_cluster, kubectl, namespace):
    sharded = {
        "engine": "citus",
        "shards": 1,
        "buckets": 4,
        "tables": TABLES,
        "unlistedTables": "coordinator",
        "referenceTables": ["public.currency"],
    }
    bank = make_cluster({"mode": "sharded", "sharded": sharded}, instances=INSTANCES)
    files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": {"1_init.sql": SCHEMA}}
    kubectl.apply(files, namespace=namespace)
    migrate(bank, backup={"enabled": False})
    role = {"cluster": bank.name, "name": "auditor", "preset": "read-only", "deletionPolicy": "Delete"}
    kubectl.apply(resource("DatabaseRole", "auditor", role), namespace=namespace)
    database = bank.database()
    kinds = dict(database.rows("SELECT table_name::text, citus_table_type FROM citus_tables"))
    assert [kinds.get(name) for name in ("currency", "branch", "receipt", "audit")] == [
        "reference",
        "reference",
        "local",
        None,
    ]

    def connect():
        return asyncpg.connect(database.uri, timeout=10)

    async def disturb():
        async with transferring(connect) as transfers:
            await asyncio.to_thread(bank.patch, {"replication": {"sharded": {"shards": 2}}})
            await asyncio.to_thread(wait_for_shards, bank, [2, 2])
            print(
                f"rebalanced during {len(transfers.acknowledged)} transfers; longest {transfers.longest_seconds:.2f} s"
            )
            for name in ("s1", "co"):
                await asyncio.to_thread(kill_primary, bank, name)
                await transfers.more(50)
            await asyncio.to_thread(bank.wait_ready, timeout=TIMEOUT)
            before_backup = Transfers(set(transfers.acknowledged))
            await asyncio.to_thread(run, bank, "Backup", "first", {"cluster": bank.name})
        print(f"{len(transfers.acknowledged)} transfers, {len(transfers.errors)} errors")
        assert transfers.errors, "no kill interrupted a transfer"
        return transfers, before_backup

    with asyncio.Runner(loop_factory=lambda: Resolver(database.names)) as runner:
        transfers, before_backup = runner.run(disturb())
    check(bank, transfers)
    auditor = Database(kubectl.secret("auditor-credentials", namespace)["uri"], database.names)
    assert auditor.value("SELECT sum(balance) FROM account") == ACCOUNTS * BALANCE
    auditor.run(lambda session: session.copy_from_table("receipt", output=os.devnull))  # connects to the coordinator
    kubectl.delete("databaserole", "auditor", namespace)
    assert database.value("SELECT to_regrole('auditor')") is None

    target = {"cluster": "copy", "overrides": {"instances": 1}}
    run(bank, "Restore", "copy", {"source": {"backup": {"name": "first"}}, "target": target})
    copy = Cluster(kubectl, namespace, "copy")
    check(copy, before_backup)
    hosts = "SELECT result FROM run_command_on_all_nodes($$SELECT bool_and(nodename ~ '^copy-') FROM pg_dist_node$$)"
    assert [row[0] for row in copy.database().rows(hosts)] == ["t"] * 3
    changes = "UPDATE account SET balance = 0; DELETE FROM receipt; INSERT INTO branch VALUES (2)"
    copy.database().run(lambda session: session.execute(changes))
    check(bank, transfers)
    assert database.value("SELECT count(*) FROM branch") == 1
    bank.patch({"replication": {"sharded": {"shards": 1}}})
    wait_for_shards(bank, [4])
    check(bank, transfers)
