"""Restoring an etcd snapshot restarts the API server's clients, except those that were stopped."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.host import DevError
from dev.kubebox import snapshot
from dev.kubebox.controlplane import API_SERVER, ETCD, SCHEDULER
from dev.kubebox.names import Cluster
from dev.kubebox.processes import Processes

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")

PROGRAMS = (ETCD, API_SERVER, SCHEDULER, "node1-containerd", "node1-kubelet", "node2-kubelet")


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A cluster of sleeping stub processes, with node2 stopped."""
    cluster = Cluster("one", 0, state=tmp_path)
    processes = Processes(cluster.folder)

    def start_api_server(_: Cluster) -> None:
        processes.restart(ETCD)
        processes.restart(API_SERVER)

    monkeypatch.setattr(snapshot, "SETTLE_SECONDS", 0.1)
    monkeypatch.setattr(snapshot, "start_api_server", start_api_server)
    (cluster.folder / "etcd" / "member").mkdir(parents=True)
    for name in PROGRAMS:
        processes.start(name, ["sleep", "600"])
    processes.stop("node2-kubelet")
    yield cluster
    for name in PROGRAMS:
        processes.stop(name)


def test_restore_replaces_etcd_data_and_restarts_running_clients(cluster: Cluster) -> None:
    processes = Processes(cluster.folder)
    data = cluster.folder / "etcd" / "member"
    (data / "db").write_text("before")
    snapshot.take(cluster)
    (data / "db").write_text("after")
    (data / "newer").touch()
    pids = {name: processes.pid(name) for name in PROGRAMS}
    snapshot.restore(cluster)
    assert {p.name: p.read_text() for p in data.iterdir()} == {"db": "before"}
    now = {name: processes.pid(name) for name in PROGRAMS}
    assert {name for name in PROGRAMS if now[name] == pids[name]} == {"node1-containerd", "node2-kubelet"}
    assert now["node2-kubelet"] is None
    with pytest.raises(DevError, match="no state"):
        snapshot.restore(cluster)


def test_snapshot_requires_a_running_etcd(cluster: Cluster) -> None:
    Processes(cluster.folder).stop(ETCD)
    with pytest.raises(DevError, match="does not run"):
        snapshot.take(cluster)
