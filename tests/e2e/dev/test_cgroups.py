"""Limits, faults and clean-up on a one-node cluster. The timeouts allow for an emulated machine."""

import os
from contextlib import closing

import pytest

from bench.common.processes import first_process, pod_processes
from bench.history import clock
from bench.soak.peaks import PodPeaks
from dev.clients.kubectl import Kubectl, has_condition, wait
from dev.containers import images
from dev.kubebox import cgroups, faults, nodeimages, slowness
from dev.kubebox import cluster as lifecycle
from dev.kubebox.api import Api

pytestmark = pytest.mark.timeout(900)

NAME = os.environ.get("TEST_CLUSTER", "test")[:12] + "-cgroups"
MIB = 2**20
TIMEOUT = 300
NAMESPACE = "/api/v1/namespaces/default"


@pytest.fixture(scope="module")
def cluster():
    try:
        yield lifecycle.up(NAME, nodes=1)
    finally:
        lifecycle.down(NAME)


@pytest.fixture(scope="module")
def api(cluster):
    """Under emulation, `kubectl apply` times out while it downloads the schema."""
    with closing(Api(cluster, timeout=TIMEOUT)) as connection:
        yield connection


@pytest.fixture(scope="module")
def image(cluster):
    built = images.build(images.RECIPES["postgres"])
    nodeimages.load(cluster, [built.archive])
    return built.name


def create(api, kind, name, spec):
    manifest = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}
    api.close()  # the server may have closed the idle connection
    return api.apply(f"{NAMESPACE}/{kind.lower()}s/{name}", manifest)


def get_pod(api, name):
    return api.call("GET", f"{NAMESPACE}/pods/{name}")


def create_limited_pod(api, name, image, command, **spec):
    limits = {"cpu": "500m", "memory": "200Mi"}
    container = {"name": name, "image": image, "command": command, "resources": {"limits": limits}}
    return create(api, "Pod", name, {"containers": [container], **spec})


@pytest.fixture(scope="module")
def pod_uid(api, image):
    """Create a web server with limits, a volume and a Service."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "300Mi"}}}
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    create(api, "PersistentVolumeClaim", "data", claim)
    create(api, "Service", "web", {"selector": {"app": "web"}, "ports": [{"port": 8000}]})
    pod = create_limited_pod(api, "web", image, ["python", "-m", "http.server"], volumes=[volume])
    wait("the Pod's readiness", lambda: has_condition(get_pod(api, "web"), "Ready"), timeout=TIMEOUT, poll=1)
    return pod["metadata"]["uid"]


@pytest.fixture
def pid(pod_uid):
    return first_process(pod_processes(pod_uid))


def exit_code(api, name, image, command):
    create_limited_pod(api, name, image, command, restartPolicy="Never")

    def terminated():
        statuses = get_pod(api, name)["status"].get("containerStatuses")
        return statuses and statuses[0]["state"].get("terminated")

    return wait("the container's exit", terminated, timeout=TIMEOUT, poll=1)["exitCode"]


def cpu_quota(pid):
    file = cgroups.of_process(pid, "cpu") / ("cpu.max" if cgroups.is_v2() else "cpu.cfs_quota_us")
    return int(file.read_text().split()[0])


def test_product_reads_memory_limit_and_use(cluster, pod_uid):
    code = """
from matriarch.agent.settings import _memory_limit
from matriarch.monitor.container import memory_bytes
held = b"x" * 64 * 2**20
print(_memory_limit(), memory_bytes())
"""
    output = Kubectl(cluster.kubeconfig).run("exec", "web", "--", "python", "-c", code, timeout=TIMEOUT)
    limit, used = map(int, output.split())
    assert limit == 200 * MIB
    assert 64 * MIB < used < limit


def test_pod_above_memory_limit_is_killed(api, image):
    assert exit_code(api, "large", image, ["python", "-c", "b'x' * 2**29"]) == 137


def test_cpu_limit_is_lowered_and_restored(cluster, pid):
    assert cpu_quota(pid) == 50_000
    with slowness.cpu_starved(cluster, pid, 50):
        assert slowness.available_cpu(pid) < 0.15
    assert slowness.throttled_seconds(pid) > 0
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


def test_pod_reaches_service_on_its_own_node(api, image, pod_uid):
    """This needs br_netfilter, which most distributions build as a module."""
    request = ["curl", "--fail", "--max-time", "5", "--retry", "4", "--retry-all-errors", "http://web:8000/"]
    assert exit_code(api, "client", image, request) == 0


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
