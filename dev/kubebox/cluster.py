"""Start and remove a local cluster. Both operations are idempotent and can be interrupted at any point."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dev.host import CACHE, PROJECT, DevError, lock, need_tools, say, unmount_below
from dev.kubebox import (
    cgroups,
    controlplane,
    dns,
    names,
    network,
    node,
    nodeimages,
    provisioner,
    seed,
    slowness,
    volumes,
)
from dev.kubebox.api import Api, ApiError
from dev.kubebox.names import Cluster
from dev.kubebox.processes import Processes, in_namespace_or_cgroup, kill, wait_for_exit
from dev.machine.privileges import need_privileges
from dev.toolchain import programs

TOOLS = (
    "containerd",
    "ctr",
    "runc",
    "ip",
    "iptables",
    "nft",
    "conntrack",
    "losetup",
    "mkfs.xfs",
    "xfs_growfs",
    "mount",
    "nsenter",
    "sysctl",
)
PROVISIONER = "provisioner"
LAYOUT_VERSION = 1  # increase this when the code becomes incompatible with running clusters
_INOTIFY = {"max_user_instances": 8192, "max_user_watches": 524288}
GATEWAY = "gateway-proxy"


def need_machine() -> None:
    """Check the host's privileges and tools before anything is changed."""
    need_privileges("a local Kubernetes")
    need_tools(*TOOLS)
    node.cni_folder()


def _raise_limits() -> None:
    """Raise the inotify limits. Every node component watches files, so a second cluster would reach the defaults."""
    for name, minimum in _INOTIFY.items():
        path = Path("/proc/sys/fs/inotify") / name
        if int(path.read_text()) < minimum:
            path.write_text(str(minimum))


def _lock(name: str) -> contextlib.AbstractContextManager[None]:
    return lock(names.RUN / f"{name}.lock")


def identity() -> str:
    """Return a digest of the layout and binaries. Any checkout with the same digest can reuse a running cluster."""
    return programs.digest(str(LAYOUT_VERSION), *(programs.PROGRAMS[p].key() for p in ("kubebox", "coredns", "pause")))


def healthy(cluster: Cluster) -> bool:
    """Return whether all recorded processes are running and every node is Ready."""
    processes = Processes(cluster.folder)
    expected = processes.names()
    if not expected or any(processes.pid(n) is None for n in expected) or not controlplane.reachable(cluster):
        return False
    api = Api(cluster)
    try:
        return _ready_nodes(api) == {n.name for n in cluster.nodes}
    except (OSError, DevError):
        return False
    finally:
        api.close()


@contextlib.contextmanager
def running_cluster(name: str) -> Iterator[Cluster | None]:
    """Yield the named cluster, locked against replacement, or None if it is absent or did not finish starting."""
    if name not in names.registered():
        yield None
        return
    with _lock(name):
        existing = names.registered().get(name)
        yield existing if existing and _saved_identity(existing) else None


def up(name: str, *, nodes: int = 3, replace: bool = False) -> Cluster:
    """Return the named cluster if it is healthy and matches the request. Otherwise create or replace it."""
    need_machine()
    names.validate_name(name)
    _raise_limits()
    with _lock(name):
        existing = names.registered().get(name)
        if existing:
            if not replace and existing.size == nodes and _saved_identity(existing) == identity() and healthy(existing):
                say(f"cluster {name} is up")
                return existing
            say(f"cluster {name} is replaced")
            _down(existing)
        cluster = names.allocate(name, nodes)
        try:
            _up(cluster)
        except BaseException:
            say(f"cluster {name} did not come up; its logs are kept in {_keep_logs(cluster)}")
            _down(cluster)
            raise
    return cluster


def _saved_identity(cluster: Cluster) -> str:
    with contextlib.suppress(OSError):
        return (cluster.folder / "identity").read_text()
    return ""


def _keep_logs(cluster: Cluster) -> Path:
    kept = CACHE / "logs" / f"cluster-{cluster.name}"
    shutil.rmtree(kept, ignore_errors=True)
    with contextlib.suppress(OSError):
        shutil.copytree(cluster.folder / "logs", kept)
    return kept


def _up(cluster: Cluster) -> None:
    binary = programs.ensure("kubebox")
    coredns = programs.ensure("coredns")
    pause = nodeimages.unpack(nodeimages.pause_archive(programs.ensure("pause")))
    processes = Processes(cluster.folder)
    cluster.folder.mkdir(parents=True, exist_ok=True)
    cluster.folder.chmod(0o711)  # Pod users must reach their volumes; the keys inside stay private
    shutil.copy("/etc/resolv.conf", cluster.folder / "resolv.conf")
    network.make(cluster)
    ca = controlplane.certificates(cluster)
    for cluster_node in cluster.nodes:
        node.prepare(cluster_node, ca)
    with ThreadPoolExecutor() as pool:
        # Nodes wait for the API server on their own, so everything can start in parallel.
        waiting = [pool.submit(_start_node, cluster, n, processes, binary, pause) for n in range(len(cluster.nodes))]
        controlplane.start(cluster, processes, binary)
        api = Api(cluster)
        _retry(
            lambda: api.apply(
                f"/apis/storage.k8s.io/v1/storageclasses/{provisioner.CLASS}", provisioner.storage_class()
            )
        )
        _retry(lambda: dns.start(cluster, processes, coredns, api))
        processes.start(PROVISIONER, provisioner_command(cluster))
        for started in waiting:
            started.result()
    _wait_nodes(cluster, api, processes)
    settings = cluster.folder / "gateway-proxy.json"
    settings.write_text(json.dumps(node.proxy_settings(cluster, cluster.nodes[0].name)))
    netns = Path("/run/netns") / cluster.gateway_netns
    processes.start(GATEWAY, [binary, "kube-proxy", f"--config={settings}"], netns=netns)
    _wait_default_account(api)
    (cluster.folder / "identity").write_text(identity())
    api.close()


def provisioner_command(cluster: Cluster) -> list[object]:
    """Return the command that runs the provisioner from this checkout, which must be on PYTHONPATH."""
    path = os.pathsep.join([str(PROJECT)])
    return [
        "env",
        f"PYTHONPATH={path}",
        f"MATRIARCH_STATE={cluster.state}",
        sys.executable,
        "-m",
        provisioner.__name__,
        cluster.name,
    ]


def _start_node(
    cluster: Cluster, number: int, processes: Processes, binary: Path, pause: list[nodeimages.Packed]
) -> None:
    cluster_node = cluster.nodes[number]
    network.plug(cluster_node)
    cluster_node.run.mkdir(parents=True, exist_ok=True)
    seed.populate_root(cluster_node.folder / "containerd")
    node.start_containerd(cluster_node, processes)
    nodeimages.load_into(cluster_node.containerd, pause)
    node.start(cluster_node, processes, binary)


def _retry(step: Callable[[], object], timeout: float = 30.0) -> None:
    """Retry a step, because a new API server rejects some calls until it has finished initializing."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            step()
        except (ApiError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)
        else:
            return


def _ready_nodes(api: Api) -> set[str]:
    return {
        n["metadata"]["name"]
        for n in api.items("/api/v1/nodes")
        if any(c["type"] == "Ready" and c["status"] == "True" for c in n["status"].get("conditions", []))
    }


def _wait_nodes(cluster: Cluster, api: Api, processes: Processes, timeout: float = 120.0) -> None:
    """Wait until every node is Ready.

    All kubelets on a host share the hard-coded path of the device plugin socket. If two bind it at the same time, one
    exits. It is restarted here, as an init system would do, with a limit on the total number of restarts.
    """
    deadline = time.monotonic() + timeout
    expected = {n.name for n in cluster.nodes}
    restarts_left = 2 * len(expected)
    while expected - _ready_nodes(api):
        for name in processes.names():
            if processes.pid(name) is None and name.endswith("-kubelet") and restarts_left:
                restarts_left -= 1
                processes.restart(name)
            elif processes.pid(name) is None:
                raise DevError(f"{name} has exited; last lines of its log:\n{processes.tail(name)}")
        if time.monotonic() > deadline:
            missing = sorted(expected - _ready_nodes(api))
            raise DevError(
                f"{', '.join(missing)} did not become Ready within {timeout:.0f} s; see {cluster.folder}/logs"
            )
        time.sleep(0.2)


def _wait_default_account(api: Api, timeout: float = 30.0) -> None:
    """Wait for the ServiceAccount of the namespace `default`. Pods there are rejected until it exists."""
    _retry(lambda: api.call("GET", "/api/v1/namespaces/default/serviceaccounts/default"), timeout)


def down(name: str) -> bool:
    """Remove a cluster and all its resources. Return False if it did not exist."""
    need_privileges("taking a local Kubernetes down")
    names.validate_name(name)
    with _lock(name):
        cluster = names.registered().get(name)
        if cluster is None:
            return False
        _down(cluster)
    return True


def _down(cluster: Cluster) -> None:
    (cluster.folder / "identity").unlink(missing_ok=True)  # first, so that a partly removed cluster is never reused
    # Include the servers that have their own subfolder in the cluster's folder, such as S3.
    owners = [Processes(p.parent) for pattern in ("processes", "*/processes") for p in cluster.folder.glob(pattern)]
    recorded = [pid for o in owners for pid in map(o.pid, o.names()) if pid is not None]
    kill(recorded, signal.SIGKILL)
    wait_for_exit(recorded, 10)
    slowness.reset(cluster)  # a write limit would stay on the loop device
    for cluster_node in cluster.nodes:
        node.kill_all(cluster_node)
    remaining = in_namespace_or_cgroup(Path("/run/netns") / cluster.gateway_netns, cluster.cgroup)
    kill(remaining, signal.SIGKILL)
    wait_for_exit(remaining, 10)
    for cluster_node in cluster.nodes:
        node.forget(cluster_node)
    unmount_below(cluster.run)
    for cluster_node in cluster.nodes:
        unmount_below(cluster_node.folder)
    for volume in volumes.list_volumes(cluster.folder / "volumes"):
        volume.remove()
    unmount_below(cluster.folder)
    network.remove(cluster)
    cgroups.remove(cluster.cgroup)
    _remove_log_links(cluster)
    shutil.rmtree(cluster.folder, ignore_errors=True)
    shutil.rmtree(cluster.run, ignore_errors=True)
    names.release(cluster.name)


def _remove_log_links(cluster: Cluster) -> None:
    """Remove the container log links that the kubelet creates on the host regardless of its configuration."""
    for link in Path("/var/log/containers").glob("*.log"):
        if link.is_symlink() and link.readlink().is_relative_to(cluster.folder):
            link.unlink()
