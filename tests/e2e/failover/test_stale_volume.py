"""All nodes fail, and the primary's volume returns from an old snapshot. An up-to-date replica is promoted."""

from __future__ import annotations

import contextlib
import filecmp
import os
import shutil
from pathlib import Path

import pytest

from bench.availability.faults import FAULTS, Nodes, Victim
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.clusters.cluster import KubeCluster
from matriarch.decide.ha.lease_codec import from_manifest
from matriarch.postgres.lsn import parse_lsn
from tests.e2e.inside import PodShell

pytestmark = pytest.mark.timeout(900)


def mirror(source: Path, target: Path) -> None:
    """Makes `target` a copy of `source`, and skips the files whose size and modification time are unchanged."""

    def copy_if_changed(file: str, copy: str) -> None:
        if not (Path(copy).exists() and filecmp.cmp(file, copy)):
            before = Path(file).stat()
            shutil.copy(file, copy)
            os.utime(copy, ns=(before.st_atime_ns, before.st_mtime_ns))  # a write during the copy counts as a change

    # The agent keeps running, and a new session rewrites its catalog cache.
    transient = shutil.ignore_patterns("matriarch.closed*", "pg_internal.init*")
    shutil.copytree(source, target, ignore=transient, copy_function=copy_if_changed, dirs_exist_ok=True)
    for copy in target.rglob("*"):
        if copy.is_file() and not (source / copy.relative_to(target)).exists():
            copy.unlink()


def test_primary_on_an_old_snapshot_is_replaced(
    kube_cluster: KubeCluster, nodes: Nodes, orders: Cluster, tmp_path: Path
) -> None:
    assert kube_cluster.nodes is not None
    old = orders.primary
    claim = orders.kubectl.require("persistentvolumeclaim", old, orders.namespace)
    (mount,) = (kube_cluster.nodes.cluster.folder / "volumes").glob(f"*/{claim['spec']['volumeName']}/mount")
    database = orders.database()
    database.execute("CREATE TABLE late (i int)")

    # A snapshot holds the volume at one moment. A freeze longer than stallTimeout causes a failover, so most of the
    # copying happens before it.
    freeze = FAULTS["postmaster-freeze"].prepare(Victim(orders, old, nodes))
    with contextlib.suppress(shutil.Error):  # a file may vanish while PostgreSQL runs
        mirror(mount / "pgdata", tmp_path / "pgdata")
    freeze.strike()
    try:
        mirror(mount / "pgdata", tmp_path / "pgdata")
    finally:
        freeze.heal()
    database.execute("INSERT INTO late SELECT generate_series(1, 1000)")
    assert orders.primary == old
    end = parse_lsn(PodShell(orders, old).sql("SELECT pg_current_wal_flush_lsn()"))

    def lease_has_wal_position() -> bool:
        wal = from_manifest(orders.kubectl.require("lease", orders.name, orders.namespace)).state.wal
        return wal is not None and wal.lsn >= end

    wait("a Lease renewal with the current WAL position", lease_has_wal_position, timeout=60)

    names = [f"node{number}" for number in (1, 2, 3)]
    try:
        for name in names:
            nodes.kill_node(name)
        owner = (mount / "pgdata").stat()
        shutil.rmtree(mount / "pgdata")
        shutil.copytree(tmp_path / "pgdata", mount / "pgdata", symlinks=True)
        for path in (mount / "pgdata", *(mount / "pgdata").rglob("*")):
            shutil.chown(path, owner.st_uid, owner.st_gid)
    finally:
        for name in names:
            nodes.start_node(name)

    wait("another primary", lambda: orders.status().get("primary") not in (None, old) or None, timeout=300)
    orders.wait_ready(timeout=300)
    for name in orders.instances():
        wait(
            f"every row at {name}",
            lambda i=name: PodShell(orders, i).sql("SELECT count(*) FROM late") == "1000" or None,  # type: ignore[misc]
            timeout=60,
            show=orders.describe,
        )

    def client_sees_all_rows() -> bool:
        try:
            return bool(orders.database().value("SELECT count(*) = 1000 FROM late"))
        except (OSError, TimeoutError):  # every kube-proxy has just started, too
            return False

    wait("a client from outside", client_sees_all_rows, timeout=120, show=orders.describe)
