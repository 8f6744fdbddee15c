"""A cluster with a WAL archive, and its agent's configuration."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from matriarch.agent.config import ArchiveSettings, ClusterConfig
from matriarch.agent.state import PostgresState, StatusReport, VolumeState
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import KEY, config
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

S3 = {"bucket": "backups", "prefix": "a/", "endpoint": "https://s3.example", "credentials": {"secretName": "s3"}}
ARCHIVE = {"stores": [{"name": "main", "s3": S3}], "walArchive": {"store": "main", "maxRate": "20Mi"}}


def blueprint(backup: dict[str, Any] | None) -> Blueprint:
    spec: dict[str, Any] = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}}
    if backup is not None:
        spec["backup"] = backup
    cluster = DatabaseCluster.model_validate(
        {
            "apiVersion": "matriarch.dev/v1alpha1",
            "kind": "DatabaseCluster",
            "metadata": {"name": "orders", "namespace": "prod", "uid": "u", "generation": 1},
            "spec": spec,
        }
    )
    return Blueprint(cluster, fill("orders", cluster.spec), "image")


def agent_config(b: Blueprint) -> ClusterConfig:
    return ClusterConfig.parse(json.loads(config(b, "orders-1")["data"][KEY]))


def fake_instance(tmp_path: Path, archive: ArchiveSettings | None) -> Any:
    """Return an instance with only the fields that the archiver task reads."""
    return FakeInstance(
        config=SimpleNamespace(archive=archive, uid="u"),
        env=SimpleNamespace(namespace="prod", cluster="orders"),
        server=FakeServer(paths=SimpleNamespace(pgdata=tmp_path / "pgdata", volume=tmp_path), postmaster=lambda: None),
        server_role="primary",
        is_holder=True,
        lease=None,
        postgres=PostgresState(system_identifier=""),
        volume=VolumeState(archive=None),
        report=StatusReport(warnings={}),
    )
