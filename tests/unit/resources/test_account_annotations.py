"""The spec adds and removes the ServiceAccount annotations that grant a cloud role in place of keys."""

from __future__ import annotations

from typing import Any

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.cluster.objects.drift import has_stale_annotations, is_subset
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.pod import pod, pod_hash
from matriarch.resources.rbac import access

ROLE = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/backups"}
STORE = {"name": "offsite", "s3": {"bucket": "backups"}}


def blueprint(**spec: Any) -> Blueprint:
    backup = {"stores": [STORE], "walArchive": {"store": "offsite"}}
    full_spec = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}, "backup": backup, **spec}
    metadata = {"name": "orders", "namespace": "prod", "uid": "u"}
    cluster = DatabaseCluster.model_validate({"metadata": metadata, "spec": full_spec})
    return Blueprint(cluster, fill("orders", cluster.spec), "image")


def accounts(b: Blueprint) -> dict[str, Any]:
    return {o["metadata"]["name"]: o for o in access(b, b.instances) if o["kind"] == "ServiceAccount"}


def test_instances_and_jobs_have_the_role() -> None:
    found = accounts(blueprint(serviceAccountAnnotations=ROLE))
    assert set(found) == {"orders", "orders-backup"}
    assert all(account["metadata"]["annotations"].items() >= ROLE.items() for account in found.values())


def test_annotation_removed_from_spec_is_stale() -> None:
    before = accounts(blueprint(serviceAccountAnnotations=ROLE))
    now = accounts(blueprint())
    for name in before:
        assert is_subset(now[name], before[name]), "others may annotate it, too"
        assert has_stale_annotations(now[name], before[name])
        assert not has_stale_annotations(before[name], before[name])
        assert not has_stale_annotations(before[name], now[name])
        assert not has_stale_annotations(now[name], None)


def test_role_change_replaces_pods_but_empty_annotations_do_not() -> None:
    plain = blueprint()
    role = blueprint(serviceAccountAnnotations=ROLE)
    assert pod_hash(plain, "orders-1") != pod_hash(role, "orders-1")
    assert pod_hash(plain, "orders-1") == pod_hash(blueprint(serviceAccountAnnotations={}), "orders-1")


def test_an_archive_without_keys_mounts_none() -> None:
    volumes = {v["name"] for v in pod(blueprint(), "orders-1", "claim")["spec"]["volumes"]}
    assert "archive-store" not in volumes
    assert "archive-key" in volumes
