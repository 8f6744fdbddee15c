"""The CRDs on a real API server: they are accepted, reject bad specs with exact messages, and cause no drift."""

from __future__ import annotations

import json
import re
import uuid
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from dev.clients.kubectl import Kubectl, KubectlError
from dev.generate.files import KINDS
from dev.host import PROJECT
from matriarch.api.model import Resource
from tests.apiserver.http import Http
from tests.specs.api_cases import BAD, GOOD
from tests.specs.api_manifests import API_VERSION, InvalidManifest, manifest

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dev.servers.apiserver import ApiServer

MODELS: dict[str, type[Resource]] = {m.__name__: m for m in KINDS}
SAMPLES = sorted((PROJECT / "manifests/samples").glob("*.yaml"))


@pytest.fixture(scope="module")
def crds(kubectl: Kubectl) -> Kubectl:
    """An API server with our definitions, accepted with strict validation and established."""
    kubectl.run("apply", "--server-side", "--force-conflicts", "--validate=strict", "-f", PROJECT / "crds")
    kubectl.run("wait", "--for=condition=Established", "--timeout=60s", "-f", PROJECT / "crds")
    return kubectl


@pytest.fixture(scope="module")
def http(api_server: ApiServer, crds: Kubectl) -> Iterator[Http]:
    """A direct HTTP connection to the same server."""
    del crds  # needed only for its side effect
    connection = Http(api_server)
    yield connection
    connection.close()


@pytest.fixture
def namespace(http: Http) -> str:
    """A namespace of its own for each test; the server is thrown away with all of them."""
    name = f"t-{uuid.uuid4().hex[:12]}"
    response = http.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    assert response.code == 201, response.body
    return name


@pytest.mark.parametrize("case", BAD, ids=lambda b: b.what)
def test_invalid_spec_is_rejected_with_the_exact_message(http: Http, namespace: str, case: InvalidManifest) -> None:
    if case.old is not None:
        assert http.create(manifest(case.kind, case.old, case.name), namespace).code == 201
        changed = manifest(case.kind, case.change, case.name)
        changed["spec"] |= dict.fromkeys(case.removed)
        answer = http.merge(changed, namespace)
    else:
        answer = http.create(manifest(case.kind, case.change, case.name), namespace)
    assert answer.code == 422, answer.body
    causes = answer.causes
    assert [(field, message.split(": ", 2)[2]) for field, message in causes] == [(case.field, case.message)]


def with_store(**kind):
    return {"backup": {"stores": [{"name": "main", **kind}]}}


@pytest.mark.parametrize(
    ("kind", "change", "field", "example"),
    [
        *(
            ("DatabaseCluster", {"storage": {"size": size}}, "size", "10Gi")
            for size in ("10GB", "10GiB", "10 Gi", "10g")
        ),
        ("DatabaseCluster", with_store(local={"size": "1TB"}), "size", "10Gi"),
        ("DatabaseCluster", with_store(s3={"bucket": "s3://acme/path"}), "bucket", "acme-backups"),
        ("DatabaseCluster", with_store(gcs={"bucket": "gs://acme"}), "bucket", "acme-backups"),
        ("DatabaseCluster", with_store(azure={"account": "acme", "container": "a/b"}), "container", "acme-backups"),
        ("DatabaseCluster", with_store(s3={"bucket": "acme", "endpoint": "minio:9000"}), "endpoint", "https://"),
        ("DatabaseCluster", with_store(s3={"bucket": "acme", "endpoint": "http://s3/acme"}), "endpoint", "https://"),
        ("DatabaseCluster", with_store(s3={"bucket": "acme", "prefix": "s3://a/b"}), "prefix", "databases/prod"),
        ("DatabaseCluster", {"resources": {"requests": {"cpu": 0.5}}}, "cpu", "500m"),
        ("DatabaseCluster", {"resources": {"limits": {"memory": "4GB"}}}, "memory", "4Gi"),
        ("DatabaseCluster", {"cache": {"memory": "256MB"}}, "memory", "500Mi"),
        ("DatabaseCluster", {"parameters": {"search_path": ["app"]}}, "search_path", "auto_explain,pgaudit"),
        ("Backup", {"maxRate": "20MB/s"}, "maxRate", "500Mi"),
        ("BackupSchedule", {"drill": {"cron": "@weekly", "resources": {"limits": {"cpu": 1.5}}}}, "cpu", "500m"),
        ("Restore", {"source": {"backup": None, "store": {"s3": {"bucket": "acme/path"}}}}, "bucket", "acme-backups"),
        ("Import", {"maxRetainedWal": "10GB"}, "maxRetainedWal", "10Gi"),
    ],
)
def test_a_wrong_form_gets_an_example_and_no_regular_expression(http, kind, change, field, example):
    answer = http.create(manifest(kind, change), "default", dry_run=True)
    assert answer.code == 422
    assert any(path.endswith(field) and example in message for path, message in answer.causes), answer.causes
    assert "^" not in answer.body["message"]


@pytest.mark.parametrize("value", [[], ["pgaudit"], {}, {"log": "ddl"}, "x" * 4097])
def test_a_parameter_value_is_a_short_scalar(http: Http, namespace: str, value: object) -> None:
    answer = http.create(manifest("DatabaseCluster", {"parameters": {"pgaudit": value}}), namespace)
    assert answer.code == 422
    assert "spec.parameters.pgaudit" in dict(answer.causes)


def test_the_parameters_of_a_restore_cannot_change(http: Http, namespace: str) -> None:
    def restore(cost: float) -> dict[str, Any]:
        overrides = {"parameters": {"random_page_cost": cost}}
        return manifest("Restore", {"target": {"cluster": "copy", "overrides": overrides}})

    assert http.create(restore(1.1), namespace).code == 201
    labelled = restore(1.1)
    labelled["metadata"]["labels"] = {"team": "shop"}
    assert http.merge(labelled, namespace).code == 200
    assert http.merge(restore(1.2), namespace).code == 422


def test_kubectl_prints_the_validation_message(crds: Kubectl, namespace: str) -> None:
    with pytest.raises(KubectlError) as refused:
        _apply(crds, namespace, manifest("DatabaseCluster", {"parameters": {"hba_file": "x"}}))
    assert refused.value.stderr == (
        'The DatabaseCluster "orders" is invalid: spec.parameters: Invalid value: "object": parameter hba_file is'
        " managed by Matriarch: file locations in the container are fixed. Remove it from parameters"
    )


@pytest.mark.parametrize(("what", "kind", "change"), GOOD, ids=lambda v: v if isinstance(v, str) else "")
def test_a_good_spec_is_stored_as_it_was_written(
    http: Http, namespace: str, what: str, kind: str, change: dict[str, Any]
) -> None:
    del what
    obj = manifest(kind, change)
    assert http.create(obj, namespace).code == 201
    stored = http.get(kind, namespace, "orders")
    assert stored["spec"] == obj["spec"], "the API server must add nothing: Git would see a difference"
    assert stored["status"] == {"observedGeneration": -1}
    read = MODELS[kind].model_validate(stored)
    submitted = MODELS[kind].model_validate(obj)
    assert read.spec == submitted.spec  # type: ignore[attr-defined]  # every kind has one
    reapplied = http.apply(obj, namespace, "git")
    assert reapplied.code == 200
    assert reapplied.body["metadata"]["generation"] == 1


def test_kubectl_diff_of_what_was_applied_is_empty(crds: Kubectl, namespace: str) -> None:
    manifests = [
        manifest(kind, change, f"o{i}") for i, (_, kind, change) in enumerate(GOOD) if "orders-" not in str(change)
    ]
    objects = {"apiVersion": "v1", "kind": "List", "items": manifests}
    for flags in ([], ["--server-side", "--force-conflicts"]):
        _apply(crds, namespace, objects, *flags)
        assert crds.run("diff", "-n", namespace, *flags, "-f", "-", stdin=json.dumps(objects)) == ""


@pytest.mark.core
def test_a_misspelt_field_is_refused_with_its_name(crds: Kubectl, namespace: str) -> None:
    with pytest.raises(KubectlError, match=r'strict decoding error: unknown field "spec.instnces"'):
        _apply(crds, namespace, manifest("DatabaseCluster", {"instnces": 3}))


def test_kubectl_scale_and_its_limits(crds: Kubectl, http: Http, namespace: str) -> None:
    http.create(manifest("DatabaseCluster", {"replication": {"sync": {"number": 2}}}), namespace)
    crds.run("scale", "-n", namespace, "dbc/orders", "--replicas=5")
    assert http.get("DatabaseCluster", namespace, "orders")["spec"]["instances"] == 5
    with pytest.raises(KubectlError, match=r"sync\.number must be below instances"):
        crds.run("scale", "-n", namespace, "dbc/orders", "--replicas=2")
    with pytest.raises(KubectlError, match="should be less than or equal to 9"):
        crds.run("scale", "-n", namespace, "dbc/orders", "--replicas=10")
    assert http.get("DatabaseCluster", namespace, "orders")["spec"]["instances"] == 5


def test_storage_can_grow(http: Http, namespace: str) -> None:
    http.create(manifest("DatabaseCluster"), namespace)
    assert http.merge(manifest("DatabaseCluster", {"storage": {"size": "0.02Ti"}}), namespace).code == 200


def test_storage_shrinks_below_the_volumes_only_if_they_can_be_replaced(http: Http, namespace: str) -> None:
    """Otherwise a storage class without volume expansion would leave the cluster unready forever."""
    http.create(manifest("DatabaseCluster"), namespace)
    assert _apply_status(http, namespace, {"volumeSize": "10Gi"}, "matriarch-controller") == (200, "")
    assert http.merge(manifest("DatabaseCluster", {"storage": {"size": "20Gi"}}), namespace).code == 200
    assert http.merge(manifest("DatabaseCluster"), namespace).code == 200
    smaller = {"storage": {"size": "9.9Gi"}}
    for obstacle in ({"instances": 1}, {"autoscaling": {"storage": {"maxSize": "20Gi"}}}):
        ((field, message),) = http.merge(manifest("DatabaseCluster", smaller | obstacle), namespace).causes
        assert field == "spec.storage.size"
        assert "from 10Gi to 9.9Gi" in message
    assert http.merge(manifest("DatabaseCluster", smaller), namespace).code == 200
    larger = {"volumeSize": "30Gi"}  # the status must be accepted after a manual expansion too
    assert _apply_status(http, namespace, larger, "matriarch-controller") == (200, "")


def test_the_version_can_be_lowered_until_the_data_has_it(http: Http, namespace: str) -> None:
    def change_to(version):
        return http.merge(manifest("DatabaseCluster", {"version": version}), namespace).code

    http.create(manifest("DatabaseCluster", {"version": "18"}), namespace)
    status = {"systemIdentifier": "7", "effective": {"version": "17"}}
    assert _apply_status(http, namespace, status, "matriarch-controller") == (200, "")
    assert [change_to(version) for version in ("17", 17, 18)] == [200, 200, 200]
    assert _apply_status(http, namespace, status | {"effective": {"version": "18"}}, "matriarch-controller") == (
        200,
        "",
    )
    assert [change_to(version) for version in ("17", 17, "18")] == [422, 422, 200]
    [(field, message)] = http.merge(manifest("DatabaseCluster", {"version": "18.1"}), namespace).causes
    assert field == "spec.version"
    assert message.endswith('18.1 is not supported: this release runs 17 and 18. Set version: "17" or "18"')


@pytest.mark.core
def test_status_is_a_subresource_with_a_map_of_conditions(crds: Kubectl, http: Http, namespace: str) -> None:
    http.create({**manifest("DatabaseCluster"), "status": {"phase": "Healthy"}}, namespace)
    status = http.get("DatabaseCluster", namespace, "orders")["status"]
    assert status == {"observedGeneration": -1}, "a write to the spec must not set the status"
    ready = {
        "type": "Ready",
        "status": "True",
        "reason": "Ok",
        "message": "",
        "lastTransitionTime": "2026-11-23T00:00:00Z",
    }
    response = _apply_status(http, namespace, {"observedGeneration": 1, "conditions": [ready]}, "matriarch-controller")
    assert response == (200, "")
    assert _apply_status(http, namespace, {"conditions": [{**ready, "type": "BackupHealthy"}]}, "matriarch-backup") == (
        200,
        "",
    )
    status = http.get("DatabaseCluster", namespace, "orders")["status"]
    assert [c["type"] for c in status["conditions"]] == ["Ready", "BackupHealthy"], "one writer must not drop another's"
    assert status["observedGeneration"] == 1
    crds.run("wait", "-n", namespace, "dbc/orders", "--for=condition=Ready", "--timeout=5s")
    code, message = _apply_status(http, namespace, {"conditions": [ready, ready]}, "other")
    assert code >= 400
    assert "duplicate entries for key" in message


def _apply_status(http: Http, namespace: str, status: Any, manager: str) -> tuple[int, str]:
    obj = {"apiVersion": API_VERSION, "kind": "DatabaseCluster", "metadata": {"name": "orders"}, "status": status}
    answer = http.apply(obj, namespace, manager, status=True)
    return answer.code, "" if answer.code == 200 else answer.body["message"]


def test_kubectl_get_prints_the_expected_columns(crds: Kubectl, http: Http, namespace: str) -> None:
    for kind in MODELS:
        http.create(manifest(kind), namespace)
    heads = {kind: crds.run("get", "-n", namespace, kind).splitlines()[0].split("  ") for kind in MODELS}
    titles = {kind: [word.strip() for word in head if word.strip()] for kind, head in heads.items()}
    released = ["NAME", "READY", "STATUS", "PRIMARY", "INSTANCES", "LAST BACKUP", "AGE"]
    assert titles["DatabaseCluster"] == [*released, "RECOVERY POINT"]
    assert titles["Backup"] == ["NAME", "CLUSTER", "STATUS", "FINISHED", "SIZE", "AGE"]
    assert titles["BackupSchedule"] == ["NAME", "READY", "CLUSTER", "CRON", "NEXT", "LAST SUCCESS", "AGE"]
    assert titles["Restore"] == ["NAME", "CLUSTER", "STATUS", "STEP", "PERCENT", "FINISHED", "AGE"]
    everything = crds.run("get", "-n", namespace, "database,dbc,bak,bks,rst", "-o", "name").split()
    assert set(everything) == {f"{m.__name__.lower()}.matriarch.dev/orders" for m in MODELS.values()}


def test_explain_shows_what_a_field_means(crds: Kubectl) -> None:
    assert "switchover" in crds.run("explain", "databasecluster.spec.primary")


def _apply(kubectl: Kubectl, namespace: str, obj: Any, *flags: str) -> str:
    return kubectl.run("apply", "-n", namespace, "--validate=strict", *flags, "-f", "-", stdin=json.dumps(obj))


@pytest.mark.core
def test_all_samples_pass_a_dry_run(crds: Kubectl, namespace: str) -> None:
    files = [f"--filename={path}" for path in SAMPLES]
    output = crds.run("apply", "-n", namespace, "--validate=strict", "--dry-run=server", *files, timeout=180)
    assert output.count("(server dry run)") >= len(SAMPLES)


@pytest.mark.parametrize("path", SAMPLES, ids=lambda p: p.name)
def test_every_sample_is_accepted_and_applied_twice_changes_nothing(crds: Kubectl, namespace: str, path: Path) -> None:
    crds.run("apply", "-n", namespace, "--validate=strict", "-f", path)
    assert crds.run("diff", "-n", namespace, "-f", path) == ""


@pytest.mark.core
def test_resources_of_the_readme_pass_a_dry_run(crds: Kubectl, namespace: str) -> None:
    blocks = re.findall(r"(?s)```yaml\n(.*?)```", (PROJECT / "README.md").read_text(encoding="utf-8"))
    flags = ("--validate=strict", "--dry-run=server", "--output=name")
    accepted = crds.run("apply", "-n", namespace, *flags, "-f", "-", stdin="---\n".join(blocks))
    assert [name.split(".")[0] for name in accepted.split()] == ["databasecluster", "backupschedule", "restore"]


def test_there_are_samples() -> None:
    assert len(SAMPLES) >= 8
