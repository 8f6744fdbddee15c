"""Helm and kustomize install the same objects, with least privilege, and the API server accepts them without drift."""

from __future__ import annotations

import ast
import asyncio
import json
import re
import shutil
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any

import pytest
import yaml

from dev.clients.kubectl import Kubectl, KubectlError, kubectl_command
from dev.host import PROJECT
from dev.toolchain import programs
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.event_handlers import OWNED
from matriarch.kube.kinds import KINDS
from matriarch.kube.security_audit import audit_secret_policy
from matriarch.resources import sqlite_objects
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.jobs.job import labels
from matriarch.resources.pod import pod as instance_pod
from matriarch.resources.pooler import pooler
from matriarch.resources.rbac import access, pooler_readiness_access
from tests.specs.api_manifests import manifest

CHART = PROJECT / "helm/matriarch"
NAMESPACE = "matriarch-system"
Object = dict[str, Any]
Permission = tuple[str, str, str]  # API group, resource and verb
# Template functions and values whose result depends on when or where the chart is rendered.
NONDETERMINISTIC_TEMPLATE = re.compile(
    r"\blookup\b|\brand(Alpha|Numeric|Ascii|Bytes|Int)|uuidv4|genCA|IsUpgrade|IsInstall|\{\{-? *now\b"
)


def _helm(*arguments: object) -> subprocess.CompletedProcess[str]:
    helm = shutil.which("helm") or str(programs.ensure("helm"))
    return subprocess.run([helm, *map(str, arguments)], text=True, capture_output=True, check=False)


def _template(*arguments: str, release: str = "matriarch") -> list[Object]:
    result = _helm("template", release, CHART, "--namespace", NAMESPACE, *arguments)
    assert result.returncode == 0, result.stderr
    return [obj for obj in yaml.load_all(result.stdout, yaml.CSafeLoader) if obj]


def _kustomize(folder: str) -> list[Object]:
    result = subprocess.run(
        [*kubectl_command(), "kustomize", str(PROJECT / "manifests" / folder)],
        text=True,
        capture_output=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return [obj for obj in yaml.load_all(result.stdout, yaml.CSafeLoader) if obj]


def _without_tool_metadata(obj: Object) -> Object:
    """Remove the labels and annotations that only identify the installation tool."""
    obj = json.loads(json.dumps(obj))
    labels = obj["metadata"].get("labels", {})
    for name in ("helm.sh/chart", "app.kubernetes.io/managed-by"):
        labels.pop(name, None)
    annotations = obj["metadata"].get("annotations", {})
    annotations.pop("helm.sh/resource-policy", None)
    if not annotations:
        obj["metadata"].pop("annotations", None)
    return dict(obj)


def _by_name(objects: list[Object]) -> dict[tuple[str, str, str], Object]:
    return {
        (o["kind"], o["metadata"].get("namespace", ""), o["metadata"]["name"]): _without_tool_metadata(o)
        for o in objects
    }


@pytest.mark.parametrize(
    ("folder", "values"),
    [("base", []), ("namespaced", [f"--set=watchNamespace={NAMESPACE}", "--set=rbac.aggregateClusterRoles=false"])],
)
@pytest.mark.core
def test_helm_and_kustomize_give_the_same_objects(folder: str, values: list[str]) -> None:
    by_helm = _by_name(_template(*values))
    by_kustomize = _by_name(_kustomize(folder))
    # Helm creates the namespace with --create-namespace.
    assert by_kustomize.pop(("Namespace", "", NAMESPACE))
    assert set(by_helm) == set(by_kustomize)
    for key, obj in by_helm.items():
        assert obj == by_kustomize[key], key
    assert len(by_helm) >= 9


@pytest.mark.parametrize("release", ["matriarch", "other"])
def test_the_podmonitor_finds_the_operators_pods_and_port(release: str) -> None:
    monitor = yaml.safe_load((PROJECT / "manifests/monitoring/podmonitor.yaml").read_text())["spec"]
    (endpoint,) = monitor["podMetricsEndpoints"]
    for objects in (_template(release=release), _kustomize("base")):
        pods = [o["spec"]["template"] for o in objects if o["kind"] == "Deployment"]
        selector_labels = monitor["selector"]["matchLabels"].items()
        (pod,) = [pod for pod in pods if selector_labels <= pod["metadata"]["labels"].items()]
        (container,) = pod["spec"]["containers"]
        assert endpoint["port"] in {port["name"] for port in container["ports"]}
    # Without honorLabels, `namespace` would be the operator's, and clusters with the same name would be merged.
    assert (endpoint["path"], endpoint["honorLabels"]) == ("/metrics", True)


def test_the_podmonitors_select_the_instances_and_poolers() -> None:
    static_spec = yaml.safe_load((PROJECT / "manifests/monitoring/podmonitor-databases.yaml").read_text())["spec"]
    objects = _template("--set", "podMonitor.enabled=true", "--set", "podMonitor.labels.release=mine")
    controller, databases = (o for o in objects if o["kind"] == "PodMonitor")
    assert (controller["metadata"]["labels"]["release"], databases["spec"]) == ("mine", static_spec)

    spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}, "pooler": {"mode": "rw"}}
    cluster = DatabaseCluster.model_validate({"metadata": {"name": "a", "namespace": "b", "uid": "c"}, "spec": spec})
    blueprint = Blueprint(cluster, fill("a", cluster.spec), "image:1", pooler_image="image:1")
    (deployment,) = (o for o in pooler(blueprint) if o["kind"] == "Deployment")
    (component,) = static_spec["selector"]["matchExpressions"]
    for generated in (
        instance_pod(blueprint, "a-1", "uid"),
        deployment["spec"]["template"],
        sqlite_objects.pod(blueprint, create_database=True),
    ):
        found = generated["metadata"]["labels"]
        assert static_spec["selector"]["matchLabels"].items() <= found.items()
        assert (found[component["key"]] in component["values"], found["app.kubernetes.io/instance"]) == (True, "a")
        ports = {port["name"]: port["containerPort"] for port in generated["spec"]["containers"][0]["ports"]}
        assert ports[static_spec["podMetricsEndpoints"][0]["port"]] == 9187


def test_strict_helm_lint_passes() -> None:
    result = _helm("lint", "--strict", CHART)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("replica=2", "additional properties 'replica' not allowed"),
        ("image.tagg=1", "additional properties 'tagg' not allowed"),
        ("replicas=0", "minimum: got 0, want 1"),
        ("image.pullPolicy=Sometimes", "value must be one of"),
        ("image.digest=abc", "does not match pattern"),
        ("watchNamespace=Not_A_Name", "does not match pattern"),
        ("postgres.images.12=x", "additional properties '12' not allowed"),
        ("crds.enabled=maybe", "got string, want boolean"),
    ],
)
def test_a_wrong_value_is_refused_with_its_name(value: str, message: str) -> None:
    result = _helm("template", "matriarch", CHART, "--set", value)
    assert result.returncode != 0
    assert message in result.stderr


def test_values_reach_the_objects() -> None:
    digest = "sha256:" + "0" * 64
    objects = _by_name(
        _template(
            f"--set=image.repository=example.com/op,image.digest={digest},postgres.images.17=example.com/pg:17",
            "--set=postgres.images.18=example.com/pg:18",
            "--set=replicas=1,crds.enabled=false,serviceAccount.create=false,serviceAccount.name=mine",
            "--set=imagePullSecrets[0].name=registry",
            release="other",
        )
    )
    assert not [key for key in objects if key[0] in {"CustomResourceDefinition", "PodDisruptionBudget"}]
    assert [name for kind, _, name in objects if kind == "ServiceAccount"] == ["other-matriarch-web"]
    pod = objects["Deployment", NAMESPACE, "other-matriarch"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["image"] == f"example.com/op@{digest}"
    env = {e["name"]: e.get("value") for e in pod["containers"][0]["env"]}
    assert json.loads(env["MATRIARCH_POSTGRES_IMAGES"]) == {"17": "example.com/pg:17", "18": "example.com/pg:18"}
    assert (pod["serviceAccountName"], pod["imagePullSecrets"]) == ("mine", [{"name": "registry"}])


def test_the_chart_renders_the_same_everywhere() -> None:
    """Argo CD only renders templates, so lookups, random values and upgrade checks would cause drift."""
    text = "".join(p.read_text(encoding="utf-8") for p in (CHART / "templates").rglob("*") if p.is_file())
    assert not NONDETERMINISTIC_TEMPLATE.search(text)
    assert _template() == _template("--is-upgrade")


def test_crds_are_kept_when_the_release_is_uninstalled() -> None:
    crds = [o for o in _template() if o["kind"] == "CustomResourceDefinition"]
    assert {o["metadata"]["annotations"]["helm.sh/resource-policy"] for o in crds} == {"keep"}
    assert len(crds) == len(list((PROJECT / "crds").glob("matriarch.dev_*.yaml")))
    assert not any("annotations" in o["metadata"] for o in _template("--set=crds.keep=false") if o in crds)


@pytest.fixture(scope="module")
def installed(kubectl: Kubectl, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What Helm renders, applied by kubectl."""
    path = tmp_path_factory.mktemp("install") / "all.yaml"
    path.write_text(yaml.dump_all(_template(), Dumper=yaml.CSafeDumper))
    labels = "pod-security.kubernetes.io/enforce=restricted"
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
    kubectl.run("apply", "-f", "-", stdin=json.dumps(namespace))
    kubectl.run("label", "namespace", NAMESPACE, labels, "--overwrite")
    kubectl.run("apply", "--server-side", "--force-conflicts", "--validate=strict", "-f", path)
    return path


def test_a_second_apply_changes_nothing(kubectl: Kubectl, installed: Path) -> None:
    assert kubectl.run("diff", "--server-side", "--force-conflicts", "-f", installed) == ""


@pytest.mark.parametrize("name", ["matriarch", "matriarch-web"])
@pytest.mark.core
def test_operator_pods_pass_the_restricted_standard(kubectl: Kubectl, installed: Path, name: str) -> None:
    del installed
    template = _by_name(_template("--set=web.tls.secretName=mine"))["Deployment", NAMESPACE, name]["spec"]["template"]
    pod = {"apiVersion": "v1", "kind": "Pod", **template}
    pod["metadata"] = {**template["metadata"], "name": "probe"}
    kubectl.run("create", "-n", NAMESPACE, "--dry-run=server", "-f", "-", stdin=json.dumps(pod))
    pod["spec"]["containers"][0]["securityContext"]["allowPrivilegeEscalation"] = True
    with pytest.raises(KubectlError, match="violates PodSecurity"):
        kubectl.run("create", "-n", NAMESPACE, "--dry-run=server", "-f", "-", stdin=json.dumps(pod))


def test_each_selector_matches_the_pods_of_one_component() -> None:
    """A PodDisruptionBudget that counts other Pods protects none, and a Service would route to them."""
    for objects in (_template("--set=replicas=2"), _kustomize("base")):
        pods = [o["spec"]["template"]["metadata"]["labels"] for o in objects if o["kind"] == "Deployment"]
        assert len(pods) == 2
        for obj in objects:
            if obj["kind"] in {"Deployment", "PodDisruptionBudget", "Service"}:
                selector = obj["spec"]["selector"]
                selector_labels = selector.get("matchLabels", selector).items()
                assert [selector_labels <= labels.items() for labels in pods].count(True) == 1, obj["metadata"]["name"]


def test_web_api_can_access_only_its_own_certificate() -> None:
    """The web API makes all other requests with the caller's token."""
    subject = {"kind": "ServiceAccount", "name": "matriarch-web", "namespace": NAMESPACE}
    objects = _template()
    bound = [o["roleRef"] for o in objects if subject in o.get("subjects", ())]
    assert [(ref["kind"], ref["name"]) for ref in bound] == [("Role", "matriarch-web")]
    rules = _by_name(objects)["Role", NAMESPACE, "matriarch-web"]["rules"]
    named = [(rule["resources"], rule["resourceNames"], rule["verbs"]) for rule in rules]
    assert named == [
        (["secrets"], ["matriarch-web-tls"], ["get", "patch"]),
        (["configmaps"], ["matriarch-web-ca"], ["get", "patch"]),
    ]


def test_web_api_has_no_permissions_with_a_user_supplied_certificate() -> None:
    objects = _template("--set=web.tls.secretName=mine")
    web = {key for key in _by_name(objects) if "web" in key[2]}
    assert {kind for kind, _, _ in web} == {"Deployment", "Service", "ServiceAccount"}
    pod = _by_name(objects)["Deployment", NAMESPACE, "matriarch-web"]["spec"]["template"]["spec"]
    assert pod["volumes"][0]["secret"]["secretName"] == "mine"
    assert not [key for key in _by_name(_template("--set=web.enabled=false")) if "web" in key[2]]


# --- permissions --------------------------------------------------------------------------------------------------

VERBS = {
    "get": {"get"},
    "list": {"list"},
    "watch": {"list", "watch"},
    "create": {"create"},
    "replace": {"update"},
    "apply": {"create", "patch"},
    "apply_status": {"patch"},
    "patch": {"patch"},
    "delete": {"delete"},
}


def _permissions_of(rules: list[Object]) -> set[Permission]:
    granted = set()
    for rule in rules:
        granted.update(product(rule["apiGroups"], rule["resources"], rule["verbs"]))
    return granted


@pytest.fixture(scope="module")
def permissions() -> set[Permission]:
    """The operator's permissions, as (group, resource, verb)."""
    role = next(o for o in _template() if o["kind"] == "ClusterRole" and o["metadata"]["name"] == "matriarch")
    return _permissions_of(role["rules"])


def _literal_api_calls() -> set[tuple[str, str]]:
    """Return (method, kind) for every API call in the controller's source whose kind is a string literal."""
    found = set()
    source = PROJECT / "operator/matriarch"
    for path in [*source.glob("controller/**/*.py"), source / "kube/events.py", source / "kube/lease.py"]:
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.args):
                continue
            first = node.args[0]
            if node.func.attr not in VERBS:
                continue
            if isinstance(first, ast.Dict):
                pairs = zip(first.keys, first.values, strict=True)
                first = next((v for k, v in pairs if isinstance(k, ast.Constant) and k.value == "kind"), first)
            if isinstance(first, ast.Constant) and first.value in KINDS:
                found.add((node.func.attr, str(first.value)))
    return found


def _permission(kind: str, verb: str, subresource: str = "") -> Permission:
    return KINDS[kind].group, KINDS[kind].plural + subresource, verb


@pytest.mark.core
def test_operator_has_permission_for_every_api_call_in_its_source(permissions: set[Permission]) -> None:
    calls = _literal_api_calls()
    assert len(calls) > 30
    for method, kind in calls:
        subresource = "/status" if method == "apply_status" else ""
        for verb in VERBS[method]:
            assert _permission(kind, verb, subresource) in permissions, f"{method} of {kind}"


def test_operator_can_watch_and_write_all_owned_kinds(
    permissions: set[Permission],
) -> None:
    for kind in OWNED:
        for verb in ("list", "watch", "create", "patch", "delete"):
            assert _permission(kind, verb) in permissions, f"{verb} of {kind}"


def _rules_of_generated_roles() -> list[list[Object]]:
    cluster = DatabaseCluster.model_validate(manifest("DatabaseCluster"))
    blueprint = Blueprint(cluster, fill("orders", cluster.spec), "image")
    objects = [*access(blueprint, blueprint.instances), *pooler_readiness_access(blueprint, ("pooler",))]
    return [o["rules"] for o in objects if o["kind"] == "Role"]


def test_the_operator_holds_what_it_grants(permissions: set[Permission]) -> None:
    """The API server does not let an account grant permissions that it lacks."""
    assert len(_rules_of_generated_roles()) >= 2
    for rules in _rules_of_generated_roles():
        assert _permissions_of(rules) <= permissions


def test_permissions_have_no_wildcards_and_only_two_are_cluster_scoped(permissions: set[Permission]) -> None:
    assert not [permission for permission in permissions if "*" in permission]
    namespaced = {(k.group, k.plural) for k in KINDS.values() if k.namespaced}
    cluster_scoped = {
        (group, resource, verb)
        for group, resource, verb in permissions
        if (group, resource.split("/")[0]) not in namespaced
    }
    assert cluster_scoped == {("storage.k8s.io", "storageclasses", "get"), ("", "nodes", "list")}


# Calls whose kind is not a string literal.
DYNAMIC_CALLS = {
    ("replace", "Lease"),  # kube/lease.py, actions.py
    ("replace", "Secret"),  # cluster/certificates.py
    ("create", "DatabaseCluster"),  # restore/execute.py: the new cluster
    ("create", "Backup"),  # restore/execute.py: the safety backup
    ("create", "Restore"),  # migration/children.py
    ("create", "Event"),  # kube/events.py
    ("apply_status", "DatabaseCluster"),  # status.py
    ("patch", "Backup"),  # jobs/run_once.py
    ("patch", "Restore"),  # jobs/run_once.py
    ("get", "StatefulSet"),  # application.py
    ("list", "StatefulSet"),  # application.py
    ("patch", "StatefulSet"),  # application.py
    ("apply", "DatabaseCluster"),  # topology/objects.py: the members
    ("apply_status", "MaintenanceSchedule"),  # maintenance/status.py
    ("apply_status", "Database"),  # database/
    ("apply_status", "DatabaseRole"),  # role/
    ("apply_status", "SearchIndex"),  # search/
    ("apply_status", "Import"),  # online_import/
    ("apply_status", "BackupSchedule"),  # schedule/
    ("apply_status", "Migration"),  # migration/
    *(("patch", kind) for kind in ("Database", "DatabaseRole", "Import", "SearchIndex")),  # their finalizers
    ("list", "NetworkPolicy"),  # kube/security_facts.py
    ("get", "StorageClass"),  # kube/security_facts.py
}


def test_operator_has_no_unneeded_permission(permissions: set[Permission]) -> None:
    custom_kinds = [name for name, kind in KINDS.items() if kind.group == "matriarch.dev"]
    needed = {
        _permission(kind, verb) for kind in OWNED for verb in ("get", "list", "watch", "create", "patch", "delete")
    }
    needed |= {_permission(kind, verb) for kind in custom_kinds for verb in ("get", "list", "watch")}
    # Owner references that block deletion.
    needed |= {_permission(kind, "update", "/finalizers") for kind in custom_kinds}
    needed |= {_permission(kind, "get", "/status") for kind in custom_kinds}
    needed |= {_permission("Pod", "get", "/log")}  # the log reviews
    for method, kind in _literal_api_calls() | DYNAMIC_CALLS:
        needed |= {_permission(kind, verb, "/status" if method == "apply_status" else "") for verb in VERBS[method]}
    for rules in _rules_of_generated_roles():
        needed |= _permissions_of(rules)
    assert permissions - needed == set()


@pytest.mark.core
def test_api_server_enforces_the_operator_permissions(kubectl: Kubectl, installed: Path) -> None:
    del installed
    impersonation = f"--as=system:serviceaccount:{NAMESPACE}:matriarch"
    kubectl.run("auth", "can-i", "create", "pods", "-n", "any", impersonation)
    kubectl.run(
        "auth", "can-i", "patch", "databaseclusters.matriarch.dev/x", "--subresource=status", "-n", "any", impersonation
    )
    forbidden_requests = (
        ["patch", "nodes"],
        ["create", "clusterroles"],
        ["create", "pods", "--subresource=exec", "-n", "any"],
        ["list", "namespaces"],
    )
    for refused in forbidden_requests:
        with pytest.raises(KubectlError):
            kubectl.run("auth", "can-i", *refused, impersonation)


# --- admission policies -------------------------------------------------------------------------------------------


@pytest.fixture
def accounts(kubectl: Kubectl, installed: Path) -> Iterator[str]:
    """A namespace with the RBAC objects of a cluster, and an account that can only create Backups."""
    del installed
    namespace = f"accounts-{uuid.uuid4().hex[:8]}"
    kubectl.run("create", "namespace", namespace)
    found = manifest("DatabaseCluster")
    found["metadata"] |= {"namespace": namespace, "uid": "u"}
    cluster = DatabaseCluster.model_validate(found)
    blueprint = Blueprint(cluster, fill("orders", cluster.spec), "image")
    generated = [o for o in access(blueprint, ("orders-1",)) if o["kind"] != "ServiceAccount"]
    generated += pooler_readiness_access(blueprint, ("pooler",))
    for obj in generated:
        obj["metadata"].pop("ownerReferences", None)
    create_backups = {"apiGroups": ["matriarch.dev"], "resources": ["backups"], "verbs": ["create"]}
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "caller"}}
    kubectl.apply(*generated, {**role, "rules": [create_backups]}, namespace=namespace)
    kubectl.run(
        "create", "rolebinding", "caller", "--role=caller", f"--serviceaccount={namespace}:caller", "-n", namespace
    )
    caller = f"--as=system:serviceaccount:{namespace}:caller"
    forged = _backup("probe", **{"matriarch.dev/schedule": "x"})
    for _ in range(60):  # new policies take effect after a short delay
        try:
            kubectl.run("create", "--dry-run=server", "-n", namespace, "-f", "-", caller, stdin=forged)
        except KubectlError:
            break
        time.sleep(0.5)
    yield namespace
    kubectl.run("delete", "namespace", namespace, "--wait=false")


def _backup(name: str, **labels: str) -> str:
    metadata = {"name": name, "labels": labels}
    return json.dumps(
        {"apiVersion": "matriarch.dev/v1alpha1", "kind": "Backup", "metadata": metadata, "spec": {"cluster": "orders"}}
    )


def test_job_can_update_only_the_progress_in_backup_status(kubectl: Kubectl, accounts: str) -> None:
    """The operator takes a backup's store and its Secrets from that status."""
    kubectl.run("create", "-n", accounts, "-f", "-", stdin=_backup("files"))
    job = f"--as=system:serviceaccount:{accounts}:orders-backup"

    def patch(status: Object, *impersonation: str) -> None:
        arguments = ("--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))
        kubectl.run("patch", "backup", "files", "-n", accounts, *arguments, *impersonation)

    patch({"phase": "Running", "backupName": "b"})
    patch({"progress": {"step": "Dumping", "updatedAt": "2026-03-01T02:00:00Z"}}, job)
    for status in ({"phase": "Complete"}, {"keySecret": {"name": "billing-superuser"}}, {"backupName": None}):
        with pytest.raises(KubectlError, match=r"status\.progress"):
            patch(status, job)


def test_create_only_account_cannot_trigger_retention_with_a_schedule_label(kubectl: Kubectl, accounts: str) -> None:
    caller = f"--as=system:serviceaccount:{accounts}:caller"
    nightly = {"matriarch.dev/schedule": "nightly"}
    kubectl.run("create", "-n", accounts, "-f", "-", caller, stdin=_backup("mine"))
    with pytest.raises(KubectlError, match="retention"):
        kubectl.run("create", "-n", accounts, "-f", "-", caller, stdin=_backup("forged", **nightly))
    kubectl.run("create", "-n", accounts, "-f", "-", stdin=_backup("real", **nightly))


def test_agent_cannot_redirect_the_traffic_of_another_service(kubectl: Kubectl, accounts: str) -> None:
    labels = {"matriarch.dev/cluster": "orders", "kubernetes.io/service-name": "orders-rw"}
    endpoint_slice = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "addressType": "IPv4",
        "endpoints": [],
        "metadata": {"name": "orders-rw", "labels": labels},
    }
    container = {"name": "postgres", "image": "i"}
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "spec": {"containers": [container]},
        "metadata": {"name": "orders-1", "labels": {"matriarch.dev/cluster": "orders"}},
    }
    with suppress(KubectlError):  # it already exists if the ServiceAccount controller runs
        kubectl.run("create", "serviceaccount", "default", "-n", accounts)
    kubectl.apply(endpoint_slice, pod, namespace=accounts)
    agent = f"--as=system:serviceaccount:{accounts}:orders"

    def label(kind: str, name: str, value: str, *impersonation: str) -> None:
        kubectl.run("label", kind, name, value, "-n", accounts, "--overwrite", *impersonation)

    label("pod", "orders-1", "matriarch.dev/role=primary", agent)
    kubectl.run("annotate", "endpointslice", "orders-rw", "matriarch.dev/epoch=2", "-n", accounts, agent)
    with pytest.raises(KubectlError, match="which Services select"):
        label("pod", "orders-1", "app=billing", agent)
    with pytest.raises(KubectlError, match="moves the slice to another Service"):
        label("endpointslice", "orders-rw", "kubernetes.io/service-name=billing", agent)
    label("endpointslice", "orders-rw", "kubernetes.io/service-name=orders-ro")


def test_an_agent_changes_only_the_readiness_of_its_own_poolers(kubectl: Kubectl, accounts: str) -> None:
    with suppress(KubectlError):
        kubectl.run("create", "serviceaccount", "default", "-n", accounts)
    for name in ("pooler", "other"):
        kubectl.run("run", name, "--image=i", "--labels=matriarch.dev/pooler-of=orders", "-n", accounts)
    agent = f"--as=system:serviceaccount:{accounts}:orders"
    # kubectl reads the subresource before it patches it, which the agent does not.
    kubectl.run("create", "role", "read", "--verb=get", "--resource=pods/status", "-n", accounts)
    kubectl.run("create", "rolebinding", "read", "--role=read", f"--serviceaccount={accounts}:orders", "-n", accounts)

    def patch(name: str, change: Object, *impersonation: str) -> None:
        arguments = ("--subresource=status", "--type=merge", "-p", json.dumps(change))
        kubectl.run("patch", "pod", name, "-n", accounts, *arguments, *impersonation)

    not_ready = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    patch("pooler", {"status": {"podIP": "192.0.2.1"}})
    patch("pooler", not_ready, agent)
    with pytest.raises(KubectlError, match="cannot patch"):
        patch("other", not_ready, agent)
    for change in (
        {"status": {"podIP": "192.0.2.2"}},
        {"metadata": {"labels": {"app": "billing"}}},
        {"metadata": {"labels": None}},
    ):
        with pytest.raises(KubectlError, match="where clients are routed"):
            patch("pooler", change, agent)


def test_lowered_durability_is_rejected_when_it_is_applied(kubectl: Kubectl, accounts: str) -> None:
    def apply(**parameters: object) -> None:
        kubectl.apply(manifest("DatabaseCluster", {"parameters": parameters}), namespace=accounts)

    with pytest.raises(KubectlError, match="parameter fsync is managed by Matriarch"):
        apply(fsync="off")
    apply(fsync=True, full_page_writes=1, synchronous_commit="ON")
    for name, value in (("full_page_writes", False), ("synchronous_commit", "local")):
        with pytest.raises(KubectlError, match=f"parameter {name} is managed"):
            apply(**{name: value})


def test_the_only_copy_of_a_key_is_not_deleted_by_mistake(kubectl: Kubectl, accounts: str) -> None:
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "orders-backup-key", "labels": labels("orders", "key")},
    }
    kubectl.apply(secret, namespace=accounts)
    with pytest.raises(KubectlError, match="store a copy outside"):
        kubectl.run("delete", "secret", "orders-backup-key", "-n", accounts)
    kubectl.run("annotate", "secret", "orders-backup-key", "matriarch.dev/saved=true", "-n", accounts)
    kubectl.run("delete", "secret", "orders-backup-key", "-n", accounts)


@pytest.mark.timeout(240)
@pytest.mark.parametrize("action", ["Deny", "Warn"])
async def test_naming_a_secret_needs_permission_to_read_it(
    kubectl: Kubectl, accounts: str, world: Any, action: str
) -> None:
    values = ["--set=admissionPolicies.secretReferences=Warn"] if action == "Warn" else []
    binding = _by_name(_template(*values))["ValidatingAdmissionPolicyBinding", "", "matriarch-secrets"]
    kubectl.run(
        "patch",
        binding["kind"],
        "matriarch-secrets",
        "--type=merge",
        "-p",
        json.dumps(binding),
        "--field-manager=kubectl",
    )
    rules = [
        {
            "apiGroups": ["matriarch.dev"],
            "resources": ["databaseclusters", "databaseroles", "searchindexes"],
            "verbs": ["*"],
        },
        {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["mine"], "verbs": ["get"]},
    ]
    kubectl.run("patch", "role", "caller", "-n", accounts, "--type=merge", "-p", json.dumps({"rules": rules}))

    def role(secret: str, key: str = "password", **spec: Any) -> Object:
        return manifest("DatabaseRole", {"password": {"secretKeyRef": {"name": secret, "key": key}}, **spec})

    def index(secret: str, **fields: Any) -> Object:
        target = {"url": "https://search.invalid", "index": "items", "credentials": {"secretName": secret}, **fields}
        return manifest("SearchIndex", {"target": target})

    def submit(resource: Object) -> str:
        resource["metadata"]["namespace"] = accounts
        caller = [f"--kubeconfig={kubectl.kubeconfig}", f"--as=system:serviceaccount:{accounts}:caller"]
        command = [*kubectl_command(), *caller, "apply", "--dry-run=server", "--validate=false", "-f", "-"]
        result = subprocess.run(command, input=json.dumps(resource), text=True, capture_output=True, check=False)
        if "ask for get on Secret" in result.stderr:
            return "Deny" if result.returncode else "Warn"
        return result.stderr or "Allow"

    async with asyncio.timeout(60):  # a binding takes effect after a short delay
        while submit(role("theirs")) != action:  # noqa: ASYNC110
            await asyncio.sleep(0.5)
    assert {submit(resource) for resource in (manifest("DatabaseRole"), role("mine"), index("mine"))} == {"Allow"}
    assert {submit(resource) for resource in (index("theirs"), index("mine", ca={"secretName": "theirs"}))} == {action}
    for user in ("owner", "superuser"):
        for secret, expected in (("mine", "Allow"), ("theirs", action)):
            cluster = manifest("DatabaseCluster", {"passwords": {user: {"secretKeyRef": {"name": secret}}}})
            cluster["metadata"]["name"] = "given-passwords"
            assert submit(cluster) == expected

    for existing in (role("theirs"), index("theirs")):
        existing["metadata"]["namespace"] = accounts
        kubectl.run("apply", "-f", "-", stdin=json.dumps(existing))
    harmless = (role("theirs", connectionLimit=3), role("mine"), index("theirs", index="other"))
    assert {submit(resource) for resource in harmless} == {"Allow"}
    changed = (
        role("theirs", "token"),
        index("theirs", url="https://b.invalid"),
        index("theirs", ca={"secretName": "mine"}),
    )
    assert {submit(resource) for resource in changed} == {action}

    findings = [finding.id for finding in (await audit_secret_policy(world.kube)).findings]
    assert findings == ([] if action == "Deny" else ["unchecked-secret-references"])
