"""The security rules for a cluster's Kubernetes objects."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
import yaml

from dev.host import PROJECT
from matriarch.decide.security.facts import SecurityFacts
from matriarch.decide.security.rules import audit_objects
from matriarch.reports.audit import MAX_PER_KIND
from matriarch.resources import names

SAMPLE = list(yaml.safe_load_all((PROJECT / "manifests/samples/network-policy.yaml").read_text()))
INSTANCE = {
    "metadata": {
        "name": "orders-1",
        "labels": names.labels("orders", "orders-1"),
        "annotations": {names.IMAGE: "pg:2"},
    },
    "spec": {"containers": [{"ports": [{"name": "postgres", "containerPort": 5432}]}]},
}
POOLER = {"metadata": {"name": "orders-pooler", "labels": names.pooler_selector("orders", "rw")}}
OFF = {"disabled": "i-accept-plaintext-backups"}


def audit(spec=None, **facts):
    defaults = {"pods": [INSTANCE, POOLER], "network_policies": SAMPLE, "operator_image": "pg:2"}
    cluster = {"metadata": {"name": "orders"}, "spec": spec or {}}
    return audit_objects(SecurityFacts(cluster, datetime(2027, 1, 1, tzinfo=UTC), **defaults | facts))


def found(spec=None, **facts):
    return [(finding.id, finding.subject) for finding in audit(spec, **facts).findings]


def policy(**spec):
    return {"metadata": {"name": "own"}, "spec": {"podSelector": {}, **spec}}


def test_a_default_cluster_with_the_sample_policies_passes():
    result = audit(failed_logins={"orders-1": 0})
    assert (result.findings, result.not_checked) == ((), ())


MISSING = [("missing-network-policy", "orders")]
OPEN = [("open-network-policy", "own")]


@pytest.mark.parametrize(
    ("policies", "expected"),
    [
        ([], MISSING),
        (SAMPLE[:2], MISSING),  # none for the pooler
        ([policy()], []),
        ([policy(policyTypes=["Egress"])], MISSING),
        ([policy(podSelector={"matchLabels": {"app": "web"}})], MISSING),
        ([policy(podSelector={"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]})], []),
        ([policy(podSelector={"matchExpressions": [{"key": "app", "operator": "Exists"}]})], MISSING),
        ([*SAMPLE, policy(ingress=[{}])], OPEN),
        ([policy(ingress=[{"from": [{"namespaceSelector": {}}], "ports": [{"port": "postgres"}]}])], OPEN),
        (
            [policy(ingress=[{"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}], "ports": [{"port": 1, "endPort": 6000}]}])],
            OPEN,
        ),
        ([policy(ingress=[{"ports": [{"port": 9187}, {"protocol": "UDP"}]}])], []),
    ],
)
def test_network_policies(policies, expected):
    assert found(network_policies=policies) == expected


@pytest.mark.parametrize(
    ("provisioner", "parameters", "findings", "notes"),
    [
        ("ebs.csi.aws.com", {"encrypted": "true"}, 0, 0),
        ("ebs.csi.aws.com", None, 1, 0),
        ("rook-ceph.rbd.csi.ceph.com", {"pool": "a"}, 1, 0),
        ("pd.csi.storage.gke.io", None, 0, 0),
        ("csi.example.com", {"encrypted": "false"}, 1, 0),
        ("rancher.io/local-path", None, 0, 1),
    ],
)
def test_storage_classes(provisioner, parameters, findings, notes):
    result = audit(storage_classes=[{"metadata": {"name": "a"}, "provisioner": provisioner, "parameters": parameters}])
    assert ([f.id for f in result.findings], len(result.not_checked)) == (["unencrypted-storage"] * findings, notes)


def test_unencrypted_backups_of_sqlite():
    stores = [{"name": "plain"}, {"name": "keyed", "encryption": {"keySecret": {"name": "key"}}}]
    spec = {"engine": "sqlite", "backup": {"stores": stores, "encryption": OFF, "shipping": {"unencrypted": "yes"}}}
    backups = [{"metadata": {"name": f"b-{flag}"}, "status": {"encrypted": flag}} for flag in (True, False, None)]
    result = audit(spec, backups=backups, pods=[])
    assert [(f.id, f.subject) for f in result.findings] == [
        ("unencrypted-store", "plain"),
        ("unencrypted-shipping", "orders"),
        ("unencrypted-backups", "orders"),
    ]
    assert result.findings[-1].evidence == {"count": 1, "backups": "b-False"}


def test_only_a_write_to_the_password_makes_a_secret_younger():
    def secret(name, key):
        write = {"time": "2026-12-01T00:00:00Z", "fieldsV1": {"f:data": {f"f:{key}": {}}}}
        return {"name": name, "creationTimestamp": "2024-01-01T00:00:00Z", "managedFields": [write]}

    assert found(password_secrets=[secret("new", "password"), secret("old", "note")]) == [("old-password", "old")]


def test_failed_logins_are_a_warning_when_they_are_many():
    findings = audit(failed_logins={"orders-1": 3, "orders-2": 500}).findings
    assert [(f.subject, f.severity) for f in findings] == [("orders-2", "warning"), ("orders-1", "info")]


def test_images():
    assert found(operator_image="pg:3") == [("outdated-image", "orders")]
    assert found({"image": "pg:2"}, operator_image="pg:3") == [("pinned-image", "orders")]


def test_what_is_left_out_is_noted():
    assert len(audit(pods=[]).not_checked) == 1
    result = audit(failed_logins={f"orders-{n}": 1 for n in range(MAX_PER_KIND + 1)})
    assert (len(result.findings), len(result.not_checked)) == (MAX_PER_KIND, 1)
