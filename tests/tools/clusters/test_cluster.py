"""Which kind of Kubernetes the development tools choose."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from dev.clusters import cluster
from dev.host import DevError
from dev.servers import s3


@pytest.mark.parametrize(
    ("environment", "engine", "expected"),
    [
        ({}, False, "kubebox"),
        ({}, True, "kind"),
        ({"CLUSTER": "existing"}, True, "existing"),
        ({"CLUSTER": "kubebox"}, True, "kubebox"),
        ({"CLUSTER": "kind"}, False, "kind"),
    ],
)
def test_cluster_type_follows_the_variable_then_the_container_engine(
    environment: dict[str, str], engine: bool, expected: str
) -> None:
    assert cluster.choose_kind(environment, engine=engine) == expected


def test_an_unknown_choice_is_refused() -> None:
    with pytest.raises(DevError, match="CLUSTER is `minikube`; it can be existing, kind or kubebox"):
        cluster.choose_kind({"CLUSTER": "minikube"}, engine=False)


def test_down_stops_the_object_stores_on_the_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "STATE", tmp_path)
    monkeypatch.setenv("CLUSTER", "existing")
    server = s3.ensure(tmp_path / "s3-dev")
    (tmp_path / "gcs-dev").mkdir()  # the state of a cluster with that name
    try:
        cluster.down("dev")
        assert [path.name for path in tmp_path.iterdir()] == ["gcs-dev"]
        with pytest.raises(ConnectionRefusedError), socket.create_connection((server.address, server.port), timeout=5):
            pass
    finally:
        server.stop()
