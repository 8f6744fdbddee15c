"""What a cluster's API server knows, as it was some time before: etcd's data copied while it runs, and put back later.

It is put back as Kubernetes' guide for the restoration of a backup says: no API server runs meanwhile, and afterwards
everything that follows the API server starts again. Versions of objects go back too, as they do without
`--bump-revision`: pods that watch from a later one hear nothing until that is reached again.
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

SETTLED = 3.0  # seconds


def _copy(cluster: Cluster) -> Path:
    return cluster.folder / "etcd-copy"


def take(cluster: Cluster) -> None:
    """Remember the state of now, in place of one that was remembered before. etcd stands still for a moment."""
    pid = Processes(cluster.folder).pid(ETCD)
    if pid is None:
        raise DevError("etcd does not run; only a running one can be copied")
    shutil.rmtree(_copy(cluster), ignore_errors=True)
    os.kill(pid, signal.SIGSTOP)
    try:
        _wait_stopped(pid)
        # What a killed etcd would leave, which it can go on with: all of its writes up to one moment.
        shutil.copytree(cluster.folder / "etcd", _copy(cluster))
    finally:
        os.kill(pid, signal.SIGCONT)


def _wait_stopped(pid: int) -> None:
    """A thread may still be in the middle of a write when the signal was sent."""
    for _ in range(1000):
        stats = [p.read_text() for p in Path(f"/proc/{pid}/task").glob("*/stat")]
        if all(s.rpartition(")")[2].split()[0] == "T" for s in stats):
            return
        time.sleep(0.001)
    raise DevError("etcd does not stand still")


def put_back(cluster: Cluster) -> None:
    """The state that `take` remembered is that of now; returns when the API server is ready."""
    processes = Processes(cluster.folder)
    data = cluster.folder / "etcd"
    if not _copy(cluster).is_dir():
        raise DevError("no state was remembered")
    processes.stop(API_SERVER)
    processes.stop(ETCD)
    shutil.rmtree(data)
    _copy(cluster).rename(data)
    start_api_server(cluster)
    followers = [n for n in processes.names() if n not in {ETCD, API_SERVER} and not n.endswith("-containerd")]
    running = [n for n in followers if processes.pid(n) is not None]  # a node may be switched off
    for name in running:
        processes.stop(name)
        processes.restart(name)
    _stay(processes, running)


def _stay(processes: Processes, names: list[str]) -> None:
    """Of kubelets of one machine that start at the same moment one may end (`cluster.py` says why)."""
    until = time.monotonic() + SETTLED
    while time.monotonic() < until:
        for name in names:
            processes.restart(name)
        time.sleep(0.2)
