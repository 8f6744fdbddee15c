"""The local Kubernetes itself: what every other end-to-end test takes for granted."""

from __future__ import annotations

import json
import time
import urllib.error
import urllib.request
import uuid
from typing import TYPE_CHECKING

import pytest

from dev.clients.kubectl import KubectlError, has_condition, wait
from dev.kubebox.volumes import Volume

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dev.clients.kubectl import Kubectl, Object
    from dev.clusters.cluster import KubeCluster, Nodes

MIB = 2**20
SERVER = "import http.server as h; h.ThreadingHTTPServer(('', 8000), h.SimpleHTTPRequestHandler).serve_forever()"


@pytest.fixture(scope="module")
def image(kube_cluster: KubeCluster) -> str:
    return kube_cluster.load_images()["postgres"]


@pytest.fixture
def plain_namespace(kubectl: Kubectl) -> Iterator[str]:
    """A fresh namespace. Unlike `namespace`, this fixture does not install the operator."""
    name = f"local-{uuid.uuid4().hex[:6]}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    # Pods are rejected until the controller manager has created the default ServiceAccount.
    kubectl.run("wait", "--for=create", "serviceaccount/default", "-n", name, "--timeout=60s")
    yield name
    kubectl.run("delete", "namespace", name, "--wait=false")


def _pod(name: str, image: str, node: str, claim: str = "") -> Object:
    """A small web server with the same security settings as the product's Pods."""
    volumes: list[Object] = [{"name": "tmp", "emptyDir": {"medium": "Memory"}}]
    mounts = [{"name": "tmp", "mountPath": "/tmp"}]
    if claim:
        volumes.append({"name": "data", "persistentVolumeClaim": {"claimName": claim}})
        mounts.append({"name": "data", "mountPath": "/var/lib/matriarch"})
    container = {
        "name": "web",
        "image": image,
        "command": ["python", "-c", SERVER],
        "workingDir": "/tmp",
        "volumeMounts": mounts,
        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "containers": [container],
            "volumes": volumes,
            "nodeSelector": {"kubernetes.io/hostname": node},
            "terminationGracePeriodSeconds": 0,
            "securityContext": {
                "runAsNonRoot": True,
                "runAsUser": 999,
                "runAsGroup": 999,
                "fsGroup": 999,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
        },
    }


def _service(name: str) -> Object:
    spec = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8000}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def _claim(name: str, size: str) -> Object:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def _wait_ready(kubectl: Kubectl, plain_namespace: str, pod: str) -> None:
    kubectl.run("wait", "-n", plain_namespace, "--for=condition=Ready", f"pod/{pod}", "--timeout=90s", timeout=100)


def _service_url(kubectl: Kubectl, namespace: str, name: str) -> str:
    address = kubectl.require("service", name, namespace)["spec"]["clusterIP"]
    return f"http://{address}/"


def _responds(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=1) as answer:
            return bool(answer.status == 200)
    except (urllib.error.URLError, OSError):
        return False


def _sh(kubectl: Kubectl, plain_namespace: str, pod: str, line: str) -> str:
    return kubectl.run("exec", "-n", plain_namespace, pod, "--", "sh", "-c", line)


def test_a_volume_has_its_size_and_grows_in_use(
    kubectl: Kubectl, plain_namespace: str, image: str, nodes: Nodes
) -> None:
    kubectl.apply(_claim("data", "400Mi"), _pod("a", image, "node2", "data"), namespace=plain_namespace)
    _wait_ready(kubectl, plain_namespace, "a")
    folder = "/var/lib/matriarch"
    with pytest.raises(KubectlError, match="No space left on device"):
        _sh(kubectl, plain_namespace, "a", f"dd if=/dev/zero of={folder}/fill bs=1M count=1000")
    before = int(_sh(kubectl, plain_namespace, "a", f"stat -c %s {folder}/fill"))
    assert 200 * MIB < before <= 400 * MIB
    kubectl.patch(
        "persistentvolumeclaim", "data", plain_namespace, {"spec": {"resources": {"requests": {"storage": "800Mi"}}}}
    )
    wait(
        "the claim's new size",
        lambda: kubectl.require("pvc", "data", plain_namespace)["status"]["capacity"]["storage"] == "800Mi" or None,
        timeout=60,
    )
    _sh(kubectl, plain_namespace, "a", f"dd if=/dev/zero of={folder}/more bs=1M count=300 conv=fsync")
    assert int(_sh(kubectl, plain_namespace, "a", f"stat -c %s {folder}/fill")) == before
    with pytest.raises(KubectlError):
        kubectl.patch(
            "persistentvolumeclaim",
            "data",
            plain_namespace,
            {"spec": {"resources": {"requests": {"storage": "500Mi"}}}},
        )
    name = kubectl.require("pvc", "data", plain_namespace)["spec"]["volumeName"]
    volume = Volume(nodes.cluster.folder / "volumes" / "node2" / name)
    assert volume.image.exists()
    kubectl.delete("pod", "a", plain_namespace)
    kubectl.delete("pvc", "data", plain_namespace)
    wait("the volume's removal", lambda: kubectl.get("pv", name) is None or None, timeout=60)
    assert not volume.folder.exists()


def test_names_of_services_and_pods_resolve(kubectl: Kubectl, plain_namespace: str, image: str) -> None:
    kubectl.apply(_pod("a", image, "node1"), _pod("b", image, "node2"), _service("b"), namespace=plain_namespace)
    for pod in ("a", "b"):
        _wait_ready(kubectl, plain_namespace, pod)
    cluster_ip = kubectl.require("service", "b", plain_namespace)["spec"]["clusterIP"]
    for name in ("b", f"b.{plain_namespace}", f"b.{plain_namespace}.svc.cluster.local"):
        assert _sh(kubectl, plain_namespace, "a", f"getent hosts {name}").split()[0] == cluster_ip
    # The Pod becomes ready slightly before kube-proxy on the other node updates its rules.
    curl = "curl -s -m 3 -o /dev/null -w '%{http_code}' http://b/"
    answer = wait("an answer of the Service", lambda: _sh(kubectl, plain_namespace, "a", curl) or None, timeout=20)
    assert answer == "200"
    with pytest.raises(KubectlError):
        _sh(kubectl, plain_namespace, "a", "getent hosts no-such-service")


def test_services_are_reached_from_the_machine_whichever_node_is_lost(
    kubectl: Kubectl, plain_namespace: str, image: str, nodes: Nodes
) -> None:
    names = [n.name for n in nodes.cluster.nodes]
    for node in names:
        kubectl.apply(
            _claim(node, "300Mi"),
            _pod(f"on-{node}", image, node, node),
            _service(f"on-{node}"),
            namespace=plain_namespace,
        )
    addresses = {}
    for node in names:
        _wait_ready(kubectl, plain_namespace, f"on-{node}")
        _sh(kubectl, plain_namespace, f"on-{node}", f"echo {node} > /var/lib/matriarch/kept; sync")
        addresses[node] = _service_url(kubectl, plain_namespace, f"on-{node}")
        wait(f"an answer from {node}", lambda url=addresses[node]: _responds(url) or None, timeout=20)  # type: ignore[misc]
    for lost in names:
        nodes.kill_node(lost)
        try:
            assert not _responds(addresses[lost])
            for other in names:
                assert other == lost or _responds(addresses[other]), f"{other} is unreachable without {lost}"
        finally:
            nodes.start_node(lost)
        wait(f"an answer from {lost}", lambda url=addresses[lost]: _responds(url) or None, timeout=90)  # type: ignore[misc]
        assert _read_marker(kubectl, plain_namespace, f"on-{lost}") == lost


def _read_marker(kubectl: Kubectl, plain_namespace: str, pod: str) -> str:
    """Read the marker file on the Pod's volume, once its kubelet is running again."""
    return wait(
        "the pod's shell", lambda: _sh(kubectl, plain_namespace, pod, "cat /var/lib/matriarch/kept").strip(), timeout=60
    )


@pytest.mark.parametrize("direction", ["both", "in", "out"])
def test_network_partition_drops_packets_silently_and_heals(
    kubectl: Kubectl, plain_namespace: str, image: str, nodes: Nodes, direction: str
) -> None:
    kubectl.apply(_pod("a", image, "node3"), _service("a"), namespace=plain_namespace)
    _wait_ready(kubectl, plain_namespace, "a")
    url = _service_url(kubectl, plain_namespace, "a")
    wait("an answer", lambda: _responds(url) or None, timeout=20)
    nodes.cut("node3", direction)  # type: ignore[arg-type]  # a valid literal
    try:
        started = time.monotonic()
        assert not _responds(url)
        assert time.monotonic() - started >= 0.9, "the connection was refused instead of timing out"
    finally:
        nodes.heal("node3")
        nodes.heal("node3")
    wait("an answer", lambda: _responds(url) or None, timeout=20)


def test_refused_connection_fails_immediately_and_the_node_stays_ready(
    kubectl: Kubectl, plain_namespace: str, image: str, nodes: Nodes
) -> None:
    kubectl.apply(_pod("a", image, "node3"), _service("a"), namespace=plain_namespace)
    _wait_ready(kubectl, plain_namespace, "a")
    url = _service_url(kubectl, plain_namespace, "a")
    wait("an answer", lambda: _responds(url) or None, timeout=20)
    nodes.refuse("node3")  # type: ignore[attr-defined]  # only local nodes have this method
    try:
        nodes.refuse("node3")  # type: ignore[attr-defined]
        started = time.monotonic()
        assert not _responds(url)
        assert time.monotonic() - started < 0.9, "the connection timed out instead of being refused"
        assert has_condition(kubectl.require("node", "node3"), "Ready")
    finally:
        nodes.heal("node3")
    wait("an answer", lambda: _responds(url) or None, timeout=20)


def test_the_api_server_stops_and_comes_back(kubectl: Kubectl, nodes: Nodes) -> None:
    nodes.stop_api()
    nodes.stop_api()
    with pytest.raises(KubectlError):
        kubectl.run("get", "--raw", "/readyz", timeout=10)
    nodes.start_api()
    nodes.start_api()
    assert kubectl.run("get", "--raw", "/readyz") == "ok"
    nodes.freeze_api()
    with pytest.raises(KubectlError):
        kubectl.run("get", "--raw", "/readyz", "--request-timeout=2s", timeout=10)
    nodes.start_api()
    assert kubectl.run("get", "--raw", "/readyz") == "ok"


def test_pods_and_the_machine_reach_the_same_s3_server(
    kubectl: Kubectl, plain_namespace: str, image: str, kube_cluster: KubeCluster, tmp_path: Path
) -> None:
    server = kube_cluster.s3()
    assert kube_cluster.s3() == server
    bucket = f"b-{uuid.uuid4().hex[:8]}"
    server.make_bucket(bucket)
    kubectl.apply(_pod("a", image, "node1"), namespace=plain_namespace)
    _wait_ready(kubectl, plain_namespace, "a")
    code = (
        "import boto3, json, sys; c = json.load(sys.stdin);"
        "s = boto3.client('s3', endpoint_url=c['endpoint'], region_name='us-east-1',"
        " aws_access_key_id=c['access'], aws_secret_access_key=c['secret']);"
        "s.put_object(Bucket=c['bucket'], Key='from-a-pod', Body=b'hello')"
    )
    keys = {"endpoint": server.endpoint, "access": server.access_key, "secret": server.secret_key, "bucket": bucket}
    kubectl.run("exec", "-i", "-n", plain_namespace, "a", "--", "python", "-c", code, stdin=json.dumps(keys))
    assert server.client().get_object(Bucket=bucket, Key="from-a-pod")["Body"].read() == b"hello"


def test_pod_security_is_enforced(kubectl: Kubectl, plain_namespace: str, image: str) -> None:
    pod = _pod("root", image, "node1")
    pod["spec"]["securityContext"] = {"runAsUser": 0}
    with pytest.raises(KubectlError, match="violates PodSecurity"):
        kubectl.apply(pod, namespace=plain_namespace)
