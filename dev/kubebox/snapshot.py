"""Take and restore snapshots of a local cluster's etcd data.

A restore follows the Kubernetes guide: the API server is stopped meanwhile, and its clients are restarted afterwards.
Resource versions go back too, as they do without `--bump-revision`. A Pod that watches from a later version gets no
events until that version is reached again.
"""

from __future__ import annotations

import os
import shutil
import signal
import time
from pathlib import Path

from dev.host import DevError
from dev.kubebox.controlplane import API_SERVER, ETCD
from dev.kubebox.faults import start_api_server
from dev.kubebox.names import Cluster
from dev.kubebox.processes import Processes

SETTLE_SECONDS = 3.0  # seconds


def _copy(cluster: Cluster) -> Path:
    return cluster.folder / "etcd-copy"


def take(cluster: Cluster) -> None:
    """Take a snapshot, replacing the previous one. etcd is paused during the copy."""
    pid = Processes(cluster.folder).pid(ETCD)
    if pid is None:
        raise DevError("etcd does not run; only a running one can be copied")
    shutil.rmtree(_copy(cluster), ignore_errors=True)
    os.kill(pid, signal.SIGSTOP)
    try:
        _wait_stopped(pid)
        # The copy is crash-consistent, so etcd can start from it.
        shutil.copytree(cluster.folder / "etcd", _copy(cluster))
    finally:
        os.kill(pid, signal.SIGCONT)


def _wait_stopped(pid: int) -> None:
    """Wait until all threads have stopped, since one may still be writing after the signal is sent."""
    for _ in range(1000):
        stats = [p.read_text() for p in Path(f"/proc/{pid}/task").glob("*/stat")]
        if all(s.rpartition(")")[2].split()[0] == "T" for s in stats):
            return
        time.sleep(0.001)
    raise DevError("etcd does not stand still")


def restore(cluster: Cluster) -> None:
    """Restore the snapshot from `take`, and wait until the API server is ready."""
    processes = Processes(cluster.folder)
    data = cluster.folder / "etcd"
    if not _copy(cluster).is_dir():
        raise DevError("no state was remembered")
    processes.stop(API_SERVER)
    processes.stop(ETCD)
    shutil.rmtree(data)
    _copy(cluster).rename(data)
    start_api_server(cluster)
    clients = [n for n in processes.names() if n not in {ETCD, API_SERVER} and not n.endswith("-containerd")]
    running = [n for n in clients if processes.pid(n) is not None]  # a node may be switched off
    for name in running:
        processes.stop(name)
        processes.restart(name)
    _keep_running(processes, running)


def _keep_running(processes: Processes, names: list[str]) -> None:
    """Restart programs that exit early, as one of several kubelets that start together may (see `cluster.py`)."""
    until = time.monotonic() + SETTLE_SECONDS
    while time.monotonic() < until:
        for name in names:
            processes.restart(name)
        time.sleep(0.2)
