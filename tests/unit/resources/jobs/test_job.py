"""The Job manifest: its Pod's mounts, permissions and placement, and which failures are retried."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.postgres.facts import Paths
from matriarch.jobs.result import RESULT_LIMIT
from matriarch.jobs.spec import KEY_FOLDER, Exit
from matriarch.postgres.server_spec import TLS_FOLDER
from matriarch.repository.spec import STORE_FOLDER
from matriarch.resources import names
from matriarch.resources.jobs import job as module
from matriarch.resources.jobs.job import DEADLINE, JobTemplate, deadline, job, job_name, labels, logical_memory
from tests.unit.support.sample_jobs import JOB_TEMPLATE, UID


def pod(template: JobTemplate) -> dict[str, Any]:
    found: dict[str, Any] = job(template)["spec"]["template"]["spec"]
    return found


def test_mount_paths_match_the_engine() -> None:
    assert (module.TLS_PATH, module.KEY_PATH, module.STORE_PATH) == (TLS_FOLDER, KEY_FOLDER, STORE_FOLDER)


def test_only_permanent_failures_end_the_job_without_retry() -> None:
    spec = job(JOB_TEMPLATE)["spec"]
    final = next(r["onExitCodes"] for r in spec["podFailurePolicy"]["rules"] if r["action"] == "FailJob")
    assert final["operator"] == "In"
    assert set(final["values"]) == {Exit.REFUSED, Exit.CORRUPT}
    assert final["containerName"] == pod(JOB_TEMPLATE)["containers"][0]["name"]
    assert 0 < spec["backoffLimit"] < 10
    assert pod(JOB_TEMPLATE)["restartPolicy"] == "Never", "podFailurePolicy requires it"


def test_the_result_is_read_from_the_file_and_not_from_the_log() -> None:
    assert pod(JOB_TEMPLATE)["containers"][0]["terminationMessagePolicy"] == "File"
    assert RESULT_LIMIT == 4096


@pytest.mark.parametrize(("tib", "limit"), [(0.05, "256Mi"), (0.45, "256Mi"), (1, "412Mi"), (8, "2510Mi")])
def test_memory_limit_grows_with_database_size(tib: float, limit: str) -> None:
    assert logical_memory(int(tib * (1 << 40)), compressed=True) == limit


def test_no_token_is_mounted_without_service_account() -> None:
    assert pod(JOB_TEMPLATE)["automountServiceAccountToken"] is True
    without = pod(replace(JOB_TEMPLATE, account=None))
    assert without["automountServiceAccountToken"] is False
    assert "serviceAccountName" not in without


def test_password_is_passed_by_secret_reference() -> None:
    container = pod(replace(JOB_TEMPLATE, password="orders-superuser"))["containers"][0]
    values = {e["name"]: e.get("value") for e in container["env"]}
    assert values["PGPASSWORD"] is None
    reference = next(e["valueFrom"] for e in container["env"] if e["name"] == "PGPASSWORD")
    assert reference == {"secretKeyRef": {"name": "orders-superuser", "key": "password"}}


def test_member_volume_is_mounted_read_only_on_same_node() -> None:
    assert "affinity" not in pod(JOB_TEMPLATE)
    spec = pod(replace(JOB_TEMPLATE, member="orders-2"))
    (term,) = spec["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert term["topologyKey"] == "kubernetes.io/hostname"
    assert term["labelSelector"]["matchLabels"].items() <= names.labels("orders", "orders-2").items()
    claims = [v["persistentVolumeClaim"] for v in spec["volumes"] if "persistentVolumeClaim" in v]
    assert claims == [{"claimName": "orders-2", "readOnly": True}]
    mount = next(m for m in spec["containers"][0]["volumeMounts"] if m["name"] == "member")
    assert mount["readOnly"]
    assert "subPath" not in mount, "the kubelet would create a missing subPath"
    assert str(Paths().pgdata) == module.PGDATA


@pytest.mark.parametrize("member", [None, "orders-2"])
def test_job_prefers_node_where_store_volume_is_in_use(member: str | None) -> None:
    claim = "a-claim-s-name-may-be-longer-than-a-label-" + "x" * 200
    spec = pod(replace(JOB_TEMPLATE, claim=claim, member=member))
    near_volume, near_instance = spec["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert (
        near_instance["podAffinityTerm"]["labelSelector"]["matchLabels"]["matriarch.dev/cluster"]
        == JOB_TEMPLATE.cluster
    )
    assert near_instance["weight"] < near_volume["weight"]
    other = job(replace(JOB_TEMPLATE, cluster="billing", purpose="drill", claim=claim))["spec"]["template"]["metadata"][
        "labels"
    ]
    assert near_volume["podAffinityTerm"]["labelSelector"]["matchLabels"].items() <= other.items()
    assert all(len(value) <= 63 for value in other.values())
    assert ("requiredDuringSchedulingIgnoredDuringExecution" in spec["affinity"]["podAffinity"]) is (member is not None)


def test_job_pod_lacks_cluster_labels() -> None:
    """Services, disruption budgets and the controller's queries select by these labels."""
    template = job(JOB_TEMPLATE)["spec"]["template"]["metadata"]["labels"]
    assert not set(names.selector("orders").items()) <= set(template.items())
    assert names.CLUSTER_LABEL not in template
    assert template["app.kubernetes.io/managed-by"] == "matriarch", "the controller watches this label"
    assert labels("orders", "key").keys() | names.NO_MESH.keys() == template.keys()


@pytest.mark.parametrize("purpose", ["backup", "verify", "restore", "retain"])
def test_names_fit_limit_and_differ_per_attempt(purpose: str) -> None:
    longest = "c" * 40
    first = job_name(longest, purpose, UID, 1)
    second = job_name(longest, purpose, UID, 2)
    assert len(first) <= 63
    assert first != second
    assert first == job_name(longest, purpose, UID, 1)


def test_job_is_protected_from_autoscalers_and_preemption() -> None:
    annotations = job(JOB_TEMPLATE)["spec"]["template"]["metadata"]["annotations"]
    assert annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"] == "false"
    assert annotations["karpenter.sh/do-not-disrupt"] == "true"
    assert "priorityClassName" not in pod(JOB_TEMPLATE)
    assert pod(replace(JOB_TEMPLATE, priority_class="databases"))["priorityClassName"] == "databases"


def test_only_kept_job_has_no_ttl() -> None:
    assert job(JOB_TEMPLATE)["spec"]["ttlSecondsAfterFinished"] > 0
    assert "ttlSecondsAfterFinished" not in job(replace(JOB_TEMPLATE, keep=True))["spec"]
    assert job(replace(JOB_TEMPLATE, suspended=True))["spec"]["suspend"] is True


def test_target_volume_is_writable_and_released_soon() -> None:
    template = replace(JOB_TEMPLATE, fills="copy-1", command=("python", "-m", "x"), memory="3Gi")
    template = replace(template, requests={"cpu": "1", "memory": "2Gi"})
    spec = pod(template)
    assert {"name": "data", "persistentVolumeClaim": {"claimName": "copy-1"}} in spec["volumes"]
    container = spec["containers"][0]
    assert {"name": "data", "mountPath": module.MEMBER_PATH} in container["volumeMounts"]
    assert container["command"] == ["python", "-m", "x"]
    assert container["resources"] == {"requests": {"cpu": "1", "memory": "2Gi"}, "limits": {"memory": "3Gi"}}
    for mounts in (template, replace(JOB_TEMPLATE, member="orders-2")):
        ttl = job(mounts)["spec"]["ttlSecondsAfterFinished"]
        assert ttl <= 600, "a claim is not deleted while an ended Pod names it"


def test_restore_deadline_exceeds_backup_deadline() -> None:
    assert deadline("backup", None) == DEADLINE
    assert deadline("restore", None) == deadline("backup", 1 << 20) > DEADLINE
