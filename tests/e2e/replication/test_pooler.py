"""Pooler clients see no error in a switchover, a short outage in a failover, and never a false acknowledgement."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from bench.availability.faults import FAULTS, Nodes, Victim, pooler_node
from bench.availability.placement import place_operator, place_primary
from bench.common.load import Load
from bench.common.processes import pod_processes
from dev.clients.kubectl import Object, condition, has_condition, wait
from dev.clients.product import Cluster, Database
from tests.e2e.operations import endpoint_addresses, pick_replica

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def pooled(orders: Cluster) -> Iterator[Cluster]:
    """The shared cluster with a pooler, which is removed afterwards."""
    orders.wait_ready()
    orders.patch({"pooler": {"mode": "both", "instances": 2}})

    def available_cluster() -> Object | None:
        found = orders.get()
        return found if has_condition(found, "PoolerAvailable") and has_condition(found, "Ready") else None

    def is_routed() -> int | None:
        try:
            return int(database(orders).value("SELECT 1"))
        except (OSError, asyncpg.PostgresError):
            return None

    wait("the pooler accepts clients", available_cluster, timeout=120, show=orders.describe)
    # After an API server outage in an earlier test, kube-proxy can take a minute to notice a new Service.
    wait("kube-proxy to route to the pooler", is_routed, timeout=90)
    yield orders
    orders.patch({"pooler": None})

    def is_removed() -> bool | None:
        return not orders.kubectl.list("deployment", orders.namespace) or None

    wait("the pooler is gone", is_removed, timeout=60)


def database(cluster: Cluster, key: str = "pooler-uri") -> Database:
    uri = cluster.credentials()[key]
    return Database(uri, cluster.kubectl.resolve(uri))


def test_no_client_inherits_a_setting(pooled: Cluster) -> None:
    for key in ("pooler-uri", "pooler-ro-uri"):
        database(pooled, key).execute("SET app.tenant = 'ann'")
        for _ in range(3):
            assert not database(pooled, key).value("SELECT current_setting('app.tenant', true)")


def test_rw_pooler_routes_to_the_primary_and_ro_pooler_to_a_replica(pooled: Cluster) -> None:
    instance_query = "SELECT current_setting('cluster_name')"
    assert database(pooled).value(instance_query) == pooled.primary
    assert database(pooled, "pooler-ro-uri").value(instance_query) != pooled.primary
    status = pooled.status()
    assert status["endpoints"]["pooledWrite"] == f"{pooled.name}-pooler-rw.{pooled.namespace}.svc"
    assert status["effective"]["pooler"]["maxConnections"] == 10
    assert condition(pooled.get(), "PoolerAvailable")["reason"] == "PodsReady"
    nodes = {p["spec"]["nodeName"] for p in pooled.kubectl.list("pod", pooled.namespace, "matriarch.dev/pooler=rw")}
    assert len(nodes) == 2


def _outcomes(load: Load, since: int) -> Counter[str]:
    return Counter(a.outcome + (f" ({a.error})" if a.error else "") for a in load.attempts() if a.ended >= since)


@pytest.mark.parametrize("round_", range(2))
def test_a_switchover_shows_no_error(pooled: Cluster, artifacts: Path, round_: int) -> None:
    pooled.wait_ready()
    target = pick_replica(pooled)
    with Load(database(pooled), artifacts / "load" / f"pooler-switchover-{round_}.log") as load:
        steady_since = load.flowing()
        pooled.hand_over(target)
        pooled.wait_primary(target)
        load.flowing()
        load.stop()
        metrics = load.figures(steady_since)
    print(f"switchover through the pooler: {metrics}")
    assert set(_outcomes(load, steady_since)) == {"ok"}
    assert metrics.lost == ()


@pytest.mark.parametrize("fault", ["postmaster-kill", "pod-delete-now"])
def test_a_failover_is_over_soon_and_loses_nothing(pooled: Cluster, nodes: Nodes, artifacts: Path, fault: str) -> None:
    pooled.wait_ready(timeout=240)
    victim = Victim(pooled, pooled.primary, nodes)
    injection = FAULTS[fault].prepare(victim)
    with Load(database(pooled), artifacts / "load" / f"pooler-{fault}.log") as load:
        steady_since = load.flowing()
        injected_at = time.monotonic_ns()
        injection.strike()
        load.flowing(timeout=60)
        load.stop()
        metrics = load.figures(injected_at)
    print(f"{fault} through the pooler: {metrics}; {_outcomes(load, steady_since)}")
    assert metrics.lost == ()
    assert not metrics.gap.open_end
    pooled.wait_ready(timeout=240)


@contextmanager
def _paused_wal_receivers(cluster: Cluster) -> Iterator[None]:
    """Pause the WAL receiver of every replica inside the block. All other processes keep running."""
    stopped = []
    for instance in cluster.status()["instanceStatuses"]:
        if instance["name"] == cluster.primary:
            continue
        for process in pod_processes(cluster.pod(instance["name"])["metadata"]["uid"]):
            if "walreceiver" in process.command:
                os.kill(process.pid, signal.SIGSTOP)
                stopped.append(process.pid)
    assert len(stopped) == 2
    try:
        yield
    finally:
        for pid in stopped:
            try:
                os.kill(pid, signal.SIGCONT)
            except ProcessLookupError:
                continue


CANCEL = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'"


@pytest.mark.parametrize("uri_key", ["uri", "pooler-uri"])
def test_a_cancelled_wait_for_replication_is_a_lost_connection(pooled: Cluster, nodes: Nodes, uri_key: str) -> None:
    pooled.wait_ready(timeout=240)
    direct = database(pooled, "uri")
    direct.execute("CREATE TABLE IF NOT EXISTS cancelled (uri_key text PRIMARY KEY)")
    direct.execute(f"DELETE FROM cancelled WHERE uri_key = '{uri_key}'")

    def cancel() -> bool:
        command = ("psql", "-XAtq", "-h", "/run/matriarch/pg", "-U", "postgres", "-c", CANCEL)
        output = pooled.kubectl.run("exec", pooled.primary, "-n", pooled.namespace, "--", *command)
        return output.strip() == "1"

    async def insert(connection: Any) -> str:
        work = asyncio.create_task(connection.execute(f"INSERT INTO cancelled VALUES ('{uri_key}')"))
        while not work.done():
            if await asyncio.to_thread(cancel):
                break
            await asyncio.sleep(0.05)
        return str(await asyncio.wait_for(work, 5))

    with (
        _paused_wal_receivers(pooled),
        pytest.raises(
            (asyncpg.PostgresConnectionError, asyncpg.InterfaceError, asyncpg.InternalClientError, ConnectionError)
        ),
    ):
        database(pooled, uri_key).run(insert)
    pooled.wait_ready(timeout=240)
    # The row was committed locally before the cancellation, and reaches the replicas once their receivers resume.
    assert direct.value(f"SELECT count(*) FROM cancelled WHERE uri_key = '{uri_key}'") == 1
    wait("a replica that admits readers", lambda: endpoint_addresses(pooled, "ro"), timeout=60)
    replica = database(pooled, "pooler-ro-uri")
    wait(
        "the row on a replica",
        lambda: replica.value(f"SELECT count(*) FROM cancelled WHERE uri_key = '{uri_key}'") == 1 or None,
        timeout=30,
    )


def _ready_endpoints(cluster: Cluster) -> set[tuple[str, str]]:
    """Return the name and node of each Pod to which the two pooler Services route."""
    slices = cluster.kubectl.list("endpointslice", cluster.namespace, "matriarch.dev/pooler")
    endpoints = [e for found in slices for e in found["endpoints"] or ()]
    return {(e["targetRef"]["name"], e["nodeName"]) for e in endpoints if e["conditions"]["ready"]}


def test_clients_leave_a_lost_node_that_also_held_the_primary_and_the_operator(
    pooled: Cluster, nodes: Nodes, artifacts: Path
) -> None:
    pooled.wait_ready(timeout=240)
    node = pooler_node(pooled, database(pooled))
    place_primary(pooled, node)
    place_operator(pooled.kubectl, node, there=True)

    def all_endpoints() -> set[tuple[str, str]] | None:
        endpoints = _ready_endpoints(pooled)
        return endpoints if len(endpoints) == 4 else None

    before = wait("four poolers", all_endpoints, timeout=60)
    survivors = {(pod, pod_node) for pod, pod_node in before if pod_node != node}
    with Load(database(pooled), artifacts / "load" / "pooler-node.log") as load:
        load.flowing()
        cut_at = time.monotonic_ns()
        nodes.cut(node)
        try:
            load.flowing(timeout=30)
            wait("only the other nodes' poolers", lambda: _ready_endpoints(pooled) == survivors or None, timeout=10)
        finally:
            nodes.heal(node)
        wait("the same poolers are back", lambda: _ready_endpoints(pooled) == before or None, timeout=90)
        load.stop()
        metrics = load.figures(cut_at)
    print(f"a pooler's lost node: {metrics}")
    assert metrics.lost == ()
    assert metrics.slowest_client < 15  # on a busy machine; Kubernetes alone needs 40 s
    pooled.wait_ready(timeout=240)
    events = [e for e in pooled.kubectl.list("event", pooled.namespace) if e["reason"] == "PoolerUnreachable"]
    assert {pod for pod in before if any(pod[0] in e["message"] for e in events)} == before - survivors
