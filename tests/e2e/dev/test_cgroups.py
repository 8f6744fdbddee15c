"""Limits, faults and clean-up on a one-node cluster. The timeouts allow for an emulated machine."""

import os

import pytest

from bench.common.processes import first_process, pod_processes
from bench.history import clock
from bench.soak.peaks import PodPeaks
from dev import images
from dev.kubebox import cgroups, faults, nodeimages, slowness
from dev.kubebox import cluster as lifecycle
from dev.kubectl import Kubectl, wait

pytestmark = pytest.mark.timeout(900)

NAME = os.environ.get("TEST_CLUSTER", "test")[:12] + "-cgroups"
MIB = 2**20
TIMEOUT = 300


@pytest.fixture(scope="module")
def cluster():
    try:
        yield lifecycle.up(NAME, nodes=1)
    finally:
        lifecycle.down(NAME)


@pytest.fixture(scope="module")
def kubectl(cluster):
    return Kubectl(cluster.kubeconfig)


@pytest.fixture(scope="module")
def image(cluster):
    built = images.build(images.RECIPES["postgres"])
    nodeimages.load(cluster, [built.archive])
    return built.name


def manifest(kind, name, spec):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def limited_pod(name, image, command, **spec):
    limits = {"cpu": "500m", "memory": "200Mi"}
    container = {"name": name, "image": image, "command": command, "resources": {"limits": limits}}
    return manifest("Pod", name, {"containers": [container], **spec})


@pytest.fixture(scope="module")
def pod_uid(kubectl, image):
    """Create a web server with limits, a volume and a Service."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "300Mi"}}}
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    kubectl.apply(
        manifest("PersistentVolumeClaim", "data", claim),
        manifest("Service", "web", {"selector": {"app": "web"}, "ports": [{"port": 8000}]}),
        limited_pod("web", image, ["python", "-m", "http.server"], volumes=[volume]),
    )
    kubectl.run("wait", "--for=condition=Ready", "pod/web", f"--timeout={TIMEOUT}s", timeout=TIMEOUT + 30)
    return kubectl.need("pod", "web", "default")["metadata"]["uid"]


@pytest.fixture
def pid(pod_uid):
    return first_process(pod_processes(pod_uid))


def exit_code(kubectl, name, image, command):
    kubectl.apply(limited_pod(name, image, command, restartPolicy="Never"))

    def terminated():
        statuses = kubectl.need("pod", name, "default")["status"].get("containerStatuses")
        return statuses and statuses[0]["state"].get("terminated")

    return wait("the container's exit", terminated, timeout=TIMEOUT, poll=1)["exitCode"]


def cpu_quota(pid):
    file = cgroups.of_process(pid, "cpu") / ("cpu.max" if cgroups.is_v2() else "cpu.cfs_quota_us")
    return int(file.read_text().split()[0])


def test_product_reads_memory_limit_and_use(kubectl, pod_uid):
    code = """
from matriarch.agent.settings import _memory_limit
from matriarch.monitor.container import memory_bytes
held = b"x" * 64 * 2**20
print(_memory_limit(), memory_bytes())
"""
    output = kubectl.run("exec", "web", "--", "python", "-c", code, timeout=TIMEOUT)
    limit, used = map(int, output.split())
    assert limit == 200 * MIB
    assert 64 * MIB < used < limit


def test_pod_above_memory_limit_is_killed(kubectl, image):
    assert exit_code(kubectl, "large", image, ["python", "-c", "b'x' * 2**29"]) == 137


def test_cpu_limit_is_lowered_and_restored(cluster, pid):
    assert cpu_quota(pid) == 50_000
    before = slowness.throttled_seconds(pid)
    with slowness.cpu_starved(cluster, pid, 50):
        assert slowness.available_cpu(pid) < 0.15
    assert slowness.throttled_seconds(pid) > before
    assert cpu_quota(pid) == 50_000


def test_volume_is_throttled_and_restored(cluster, pid):
    (volume,) = cluster.folder.glob("volumes/*/*/mount")
    with slowness.volume_throttled(cluster, volume, MIB):
        assert slowness.write_rate(pid, volume, 4) < 1.5 * MIB
    assert slowness.write_rate(pid, volume, 16) > 2 * MIB


def test_busy_processes_get_their_own_cgroup(cluster):
    busy = cgroups.folder(f"{cluster.cgroup}.busy", "cpu")
    with slowness.machine_busy(cluster, 3):
        assert len((busy / "cgroup.procs").read_text().split()) == 3
    assert not busy.exists()


def test_pod_reaches_service_on_its_own_node(kubectl, image, pod_uid):
    """This needs br_netfilter, which most distributions build as a module."""
    request = ["curl", "--fail", "--max-time", "5", "--retry", "4", "--retry-all-errors", "http://web:8000/"]
    assert exit_code(kubectl, "client", image, request) == 0


def test_benchmarks_find_the_container(cluster, pod_uid):
    servers = [process for process in pod_processes(pod_uid) if process.name != "pause"]
    assert (clock.root(cluster.run, servers) / "opt/matriarch").is_dir()


def test_killed_node_restarts_its_pod_with_limits(cluster, pod_uid):
    faults.kill_node(cluster, "node1")
    wait("the end of the Pod's processes", lambda: not pod_processes(pod_uid), timeout=30)
    peaks = PodPeaks(cluster.cgroup)
    faults.start_node(cluster, "node1")

    def servers():
        return [process for process in pod_processes(pod_uid) if "http.server" in process.command]

    (server,) = wait("the Pod's restart", servers, timeout=TIMEOUT)
    assert cpu_quota(server.pid) == 50_000
    peaks.sample()
    assert peaks.mib[pod_uid] > 0


def test_down_leaves_no_cgroup(cluster, pod_uid):
    """This test must be the last one."""
    cgroups.create(f"{cluster.cgroup}.busy")  # as a killed benchmark leaves it
    lifecycle.down(NAME)
    assert list(cgroups.ROOT.rglob(f"matriarch-{NAME}*")) == []
