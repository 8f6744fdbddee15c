"""A sharded cluster keeps its ids through failovers of the coordinator, and its keys through migrations."""

import asyncio
import contextlib
import os

import asyncpg
import pytest

from bench.availability.faults import FAULTS, Victim
from bench.common.client import Resolver
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster
from matriarch.sql.sessions import DRIVER_ERRORS
from tests.e2e.topology.members import TIMEOUT, make_cluster, migrate, run
from tests.topology.citus.bank import IMAGE_VARIABLE

__all__ = ["make_cluster"]

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.skipif(not os.environ.get(IMAGE_VARIABLE), reason=f"set {IMAGE_VARIABLE} to an image that has Citus"),
    pytest.mark.usefixtures("citus"),
]

FAILOVERS = 10
TICKET = {"name": "ticket", "key": "team", "unenforcedKeys": ["ticket_pkey"]}
SCHEMA = "CREATE TABLE ticket (id bigserial PRIMARY KEY, team int NOT NULL, code text);"
INSERT = "INSERT INTO ticket (team) VALUES ($1) RETURNING id"


def set_migrations(cluster, *scripts):
    data = {f"{number}_change.sql": script for number, script in enumerate(scripts, 1)}
    files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": data}
    cluster.kubectl.apply(files, namespace=cluster.namespace)


def start_tickets(make_cluster, instances):
    sharded = {"engine": "citus", "shards": 1, "buckets": 4, "tables": [TICKET], "unlistedTables": "coordinator"}
    cluster = make_cluster({"mode": "sharded", "sharded": sharded}, instances=instances)
    set_migrations(cluster, SCHEMA)
    migrate(cluster, backup={"enabled": False})
    return cluster


async def insert_around_kill(uri, kill):
    """Return the last id before the kill, and the first that any client can get after it."""
    slow = await asyncpg.connect(uri, timeout=10)
    quick = await asyncpg.connect(uri, timeout=10)
    for session in (slow, quick):  # The kill must come before the WAL writer's next flush, so connect to the shard now.
        await session.fetchval(INSERT, 0)
    await quick.execute("SELECT setval('ticket_id_seq', nextval('ticket_id_seq'))")  # The next value is logged.
    await slow.execute("BEGIN")
    await slow.fetchval(INSERT, 0)
    acknowledged = [await quick.fetchval(INSERT, team) for team in range(1, 11)]
    kill()
    slow.terminate()
    quick.terminate()
    async with asyncio.timeout(120):
        while True:
            with contextlib.suppress(*DRIVER_ERRORS):
                session = await asyncpg.connect(uri, timeout=10)
                try:
                    return acknowledged[-1], await session.fetchval("SELECT nextval('ticket_id_seq')")
                finally:
                    session.terminate()
            await asyncio.sleep(0.05)


def test_failovers_of_the_coordinator_and_a_restore_repeat_no_id(make_cluster, kubectl, namespace):
    cluster = start_tickets(make_cluster, instances=3)
    coordinator = Cluster(kubectl, namespace, f"{cluster.name}-co")
    database = cluster.database()
    run(cluster, "Backup", "first", {"cluster": cluster.name})

    def fail_over():
        coordinator.wait_ready(timeout=TIMEOUT)
        former = coordinator.primary
        fault = FAULTS["postmaster-kill"].prepare(Victim(coordinator, former, None))
        with asyncio.Runner(loop_factory=lambda: Resolver(database.names)) as runner:
            ids = runner.run(insert_around_kill(database.uri, fault.strike))
        wait("another primary", lambda: coordinator.status().get("primary") not in (None, former) or None, timeout=60)
        return ids

    for _ in range(FAILOVERS):
        before, after = fail_over()
        print(f"id {before} before the failover, {after} after it")
        assert after > before
    assert database.value("SELECT count(DISTINCT id) FROM ticket") == FAILOVERS * 12

    target = {"cluster": "copy", "overrides": {"instances": 1}}
    run(cluster, "Restore", "copy", {"source": {"backup": {"name": "first"}}, "target": target})
    copy = Cluster(kubectl, namespace, "copy").database()
    assert copy.value("INSERT INTO ticket (team) VALUES (1) RETURNING id") > 1_000_000


def test_migration_stops_or_warns_when_it_loses_a_key(make_cluster, kubectl, namespace):
    cluster = start_tickets(make_cluster, instances=1)

    def status_when(condition):
        migration = kubectl.require("migration", "shop", namespace)
        return migration["status"] if has_condition(migration, condition) else None

    set_migrations(cluster, SCHEMA, "CREATE UNIQUE INDEX ticket_code ON ticket (code);")
    status = wait("the refusal", lambda: status_when("Stalled"), timeout=120)
    assert "ticket_code" in str(status["conditions"])

    cluster.patch({"replication": {"sharded": {"tables": [{"name": "ticket", "key": "team", "unenforced": True}]}}})
    (warning,) = wait("the deploy", lambda: status_when("Ready"), timeout=120)["history"]["warnings"]
    assert "ticket_code" in warning
    assert "ticket_pkey" not in warning
