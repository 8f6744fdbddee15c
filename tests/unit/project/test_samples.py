"""The samples are documentation, so they must be short, explained and valid, also under the operator's rules."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from dev.generate.files import KINDS
from dev.host import PROJECT
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import Resource, refusals
from matriarch.postgres.config.parameters import validate
from matriarch.resources.services import MEMBER_PORTS

MODELS: dict[str, type[Resource]] = {m.__name__: m for m in KINDS}
SAMPLES = sorted((PROJECT / "manifests/samples").glob("*.yaml"))


def _objects(path: Path) -> list[Any]:
    return [obj for obj in yaml.safe_load_all(path.read_text(encoding="utf-8")) if obj]


@pytest.mark.parametrize("path", SAMPLES, ids=lambda p: p.name)
def test_sample_is_explained_and_valid(path: Path) -> None:
    assert path.read_text(encoding="utf-8").startswith("# "), "a sample starts with a comment on its purpose"
    for obj in _objects(path):
        if obj["kind"] == "Secret":
            assert all("fill-in" in value for value in obj["stringData"].values()), "no sample holds a secret"
            continue
        if obj["kind"] in {
            "ServiceAccount",
            "Role",
            "RoleBinding",
            "NetworkPolicy",
            "Service",
            "ConfigMap",
            "Deployment",
            "CronJob",
        }:
            continue
        resource = MODELS[obj["kind"]].model_validate(obj)
        assert refusals(resource) == []
        if isinstance(resource, DatabaseCluster) and resource.spec.version is not None:
            own_image = resource.spec.image is not None
            assert validate(resource.spec.parameters or {}, resource.spec.version, own_image=own_image) == []


def test_samples_have_no_unknown_fields() -> None:
    for path in SAMPLES:
        for obj in _objects(path):
            if obj["kind"] in MODELS:
                resource = MODELS[obj["kind"]].model_validate(obj).model_dump(by_alias=True, exclude_unset=True)
                assert _keys(obj["spec"]) == _keys(resource["spec"]), path.name


def _keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _keys(inner) for key, inner in value.items()}
    return [_keys(inner) for inner in value] if isinstance(value, list) else None


def test_the_smallest_cluster_is_small() -> None:
    text = (SAMPLES[0].parent / "smallest.yaml").read_text(encoding="utf-8")
    assert len(text.splitlines()) < 15


def test_the_network_policy_lets_instances_reach_each_other() -> None:
    policy, *_ = _objects(SAMPLES[0].parent / "network-policy.yaml")
    ports = policy["spec"]["ingress"][1]["ports"]
    assert {(p["port"], p.get("protocol", "TCP")) for p in ports} == {(p["port"], p["protocol"]) for p in MEMBER_PORTS}


def test_restore_samples_refer_to_existing_samples() -> None:
    kinds = {"schedule": "BackupSchedule", "backup": "Backup"}
    defined = {(obj["kind"], obj["metadata"]["name"]) for path in SAMPLES for obj in _objects(path)}
    sources = [obj["spec"]["source"] for path in SAMPLES for obj in _objects(path) if obj["kind"] == "Restore"]
    referenced = set()
    for key, kind in kinds.items():
        referenced |= {(kind, source[key]["name"]) for source in sources if key in source}
    assert referenced <= defined


def test_samples_share_their_clusters_and_owner() -> None:
    objects = [obj for path in SAMPLES for obj in _objects(path) if obj["kind"] in MODELS]
    clusters = [obj for obj in objects if obj["kind"] == "DatabaseCluster"]
    referenced = {obj["spec"]["cluster"] for obj in objects if "cluster" in obj["spec"]}
    assert referenced == {"orders", "orders-v18", "codepal"} <= {cluster["metadata"]["name"] for cluster in clusters}
    for cluster in clusters:
        assert {"database", "owner"}.isdisjoint(cluster["spec"].get("bootstrap", {}))


def test_samples_mention_only_existing_samples() -> None:
    for path in SAMPLES:
        mentioned = re.findall(r"(?<![\w/-])[\w-]+\.yaml", path.read_text(encoding="utf-8"))
        assert set(mentioned) <= {sample.name for sample in SAMPLES}, path.name


def test_every_kind_has_a_sample() -> None:
    assert {obj["kind"] for path in SAMPLES for obj in _objects(path)} >= set(MODELS)
