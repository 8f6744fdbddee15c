"""Run the controller of a checkout against a real API server, and read what it creates and exports."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import yaml

from dev.clients.kubectl import Kubectl, KubectlError, Object, wait
from dev.machine.ports import free_port
from dev.servers import apiserver
from matriarch.common.pki import create_ca
from tests.compat.release import LATEST, Checkout
from tests.compat.surface import key_paths, metrics

KINDS = ("objects", "secret_keys", "pod_commands", "job_exit_codes", "metrics")
"""Keys of an observation and of surface.json. An item may leave these sets only with an upgrade step."""
_RESOURCES = LATEST.data / "resources"
"""Each file gets a namespace of its name. No Pod runs here, so the files also have the statuses."""
_CLUSTERS_WITH_CA = {
    "kinds": ("idle",),
    "import": ("serving",),
    "tuning": ("idle", "serving"),
    "passwords": ("idle", "serving"),
    "shipping": ("serving",),
}

# `python -m`, with the controller's fixed port 8080 replaced by a free one.
_LAUNCHER = """
import runpy, socket, sys
bind, (module, port) = socket.socket.bind, sys.argv[1:]
socket.socket.bind = lambda self, to: bind(self, (to[0], int(port), *to[2:]) if to[1] == 8080 else to)
del sys.argv[1:]
runpy.run_module(module, run_name="__main__", alter_sys=True)
"""

# Without agents the controller would report these clusters as down, and then start no Job for them.
_KEEP_SERVING = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: keep-serving}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [matriarch.dev]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [databaseclusters/status]
        resourceNames: [serving, idle]
  validations:
    - expression: object.status.readyInstances == 2
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: keep-serving}
spec: {policyName: keep-serving, validationActions: [Deny]}
"""


@dataclass(frozen=True, slots=True)
class Controller:
    """A running controller that was given the release's resources."""

    kubectl: Kubectl
    port: int
    log: Path

    def observe(self) -> dict[str, set[str]]:
        """Return what is there now, by the keys in `KINDS` and `job_task_fields`."""
        found: dict[str, set[str]] = {kind: set() for kind in (*KINDS, "job_task_fields")}
        found["metrics"] = metrics(http_get(self.port, "/metrics"))
        kinds = "secret,service,pod,persistentvolumeclaim,lease,deployment,job,configmap,databasecluster"
        items = json.loads(self.kubectl.run("get", kinds, "--all-namespaces", "-o", "json"))["items"]
        for item in items:
            for kind, text in _describe(item):
                found[kind].add(text)
        return found


def http_get(port: int, path: str) -> str:
    """Return the body from a local process, or nothing while it is starting."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
            return response.read().decode()
    except urllib.error.URLError:
        return ""


def _describe(item: Object) -> Iterator[tuple[str, str]]:
    """Yield the compatibility items of an object, each with its key in an observation."""
    metadata = item["metadata"]
    kind = item["kind"]
    labels = metadata.get("labels", {})
    name = f"Job {labels['matriarch.dev/job']}" if kind == "Job" else f"{kind} {metadata['name']}"
    if kind == "Job" or metadata["name"].startswith("fresh"):
        yield "objects", name
        yield from (("objects", f"{name} label {key}") for key in labels)
        yield from (("objects", f"{name} annotation {key}") for key in metadata.get("annotations", ()))
        yield from (("secret_keys", f"{name} has {key}") for key in item.get("data", ()))
        if journal := item.get("data", {}).get("state.json"):
            yield from (("objects", path) for path in key_paths(json.loads(journal), f"{name} journal"))
    if kind not in ("Job", "Deployment"):
        return
    template = item["spec"]["template"]
    yield from (("objects", f"{name} Pod label {key}") for key in template["metadata"]["labels"] if "matriarch" in key)
    pod = template["spec"]
    container = pod["containers"][0]
    yield "pod_commands", f"{name}: {' '.join(container['command'])}"
    if kind == "Job":
        yield from _describe_job(item, name)


def _describe_job(job: Object, name: str) -> Iterator[tuple[str, str]]:
    pod = job["spec"]["template"]["spec"]
    for volume in pod["volumes"]:
        for source in volume.get("projected", {}).get("sources", ()):
            secret = source.get("secret", {})
            for entry in secret.get("items", ()):
                yield "secret_keys", f"Secret {secret['name']} is read at {entry['key']}"

    for rule in job["spec"].get("podFailurePolicy", {}).get("rules", ()):
        for code in rule.get("onExitCodes", {}).get("values", ()):
            yield "job_exit_codes", f"{name}: {code} {rule['action']}"

    variables = pod["containers"][0]["env"]
    task = json.loads(next(variable["value"] for variable in variables if variable["name"] == "MATRIARCH_JOB"))
    if task["task"] != "predecessor":  # always runs in the operator's own image
        for path in key_paths(task, "MATRIARCH_JOB"):
            yield "job_task_fields", path


@contextlib.contextmanager
def running(checkout: Checkout, folder: Path) -> Iterator[Controller]:
    """Start an API server with the checkout's CRDs and the release's resources, then the controller."""
    with apiserver.running(folder) as server:
        kubectl = Kubectl(server.kubeconfig)
        _install_definitions(kubectl, checkout)
        for file in sorted(_RESOURCES.glob("*.yaml")):
            _create_resources(kubectl, file, namespace=file.stem)
            for cluster in _CLUSTERS_WITH_CA.get(file.stem, ()):
                _create_ca(kubectl, cluster, namespace=file.stem)
        controller = Controller(kubectl, free_port("127.0.0.1"), folder / "controller.log")
        module = LATEST.read("entry-points")["controller"]["module"]
        settings = {
            "KUBECONFIG": str(server.kubeconfig),
            "MATRIARCH_NAMESPACE": "default",
            "MATRIARCH_CITUS_IMAGE": "localhost/matriarch/citus:unused",
            "MATRIARCH_POSTGRES_IMAGES": json.dumps(dict.fromkeys(("17", "18"), "localhost/matriarch/postgres:unused")),
        }
        command = [sys.executable, "-P", "-c", _LAUNCHER, module, str(controller.port)]
        with controller.log.open("w") as log:
            process = subprocess.Popen(command, env=checkout.environment(settings), stdout=log, stderr=log)
        try:
            yield controller
        finally:
            process.kill()
            process.wait(30)


def _install_definitions(kubectl: Kubectl, checkout: Checkout) -> None:
    crds = [word for file in (checkout.root / "crds").glob("*.yaml") for word in ("-f", file)]
    kubectl.run("create", *crds)
    kubectl.run("create", "-f", "-", stdin=_KEEP_SERVING)
    kubectl.run("wait", "--for=condition=Established", "crd", "--all")


def _create_ca(kubectl: Kubectl, cluster: str, namespace: str) -> None:
    """Create the CA that signs the certificate of a Job or an Import's worker."""
    ca = create_ca(cluster, namespace, datetime.now(UTC))
    files = {"tls.crt": ca.certificate, "tls.key": ca.key, "ca.crt": ca.certificate, "heartbeat.key": "unused"}
    metadata = {"name": f"{cluster}-ca", "labels": {"matriarch.dev/cluster": cluster}}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": files}, namespace=namespace
    )


def _create_resources(kubectl: Kubectl, file: Path, namespace: str) -> None:
    kubectl.run("create", "namespace", namespace)
    kubectl.run("create", "-n", namespace, "-f", file)

    def patch_status(kind: str, name: str, status: Object, *flags: str) -> None:
        patch = ("--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))
        kubectl.run("patch", kind, name, "-n", namespace, *patch, *flags)

    for item in yaml.safe_load_all(file.read_text()):
        if "status" in item:
            patch_status(item["kind"], item["metadata"]["name"], item["status"])

    def policy_is_active() -> bool:
        try:
            patch_status("DatabaseCluster", "serving", {"readyInstances": 0}, "--dry-run=server")
        except KubectlError as error:
            return "keep-serving" in str(error)
        return False

    wait("the admission policy", policy_is_active, timeout=60)
