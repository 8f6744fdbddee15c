"""A benchmark repairs a Kubernetes that a killed run left broken, but not one that never finished starting."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from bench.common import contenders
from bench.history import snapshot
from dev.clusters import cluster
from dev.kubebox import cluster as lifecycle
from dev.kubebox import names

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("given", [None, "demo", "mine"])
@pytest.mark.parametrize("complete", [True, False])
def test_leftover_faults_are_removed_before_the_health_check(
    given: str | None, complete: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = given or "demo"
    monkeypatch.delenv("CLUSTER", raising=False)
    monkeypatch.setattr(names, "RUN", tmp_path)
    entry = {"index": 0, "size": 3, "base": [10, 88], "state": str(tmp_path)}
    (tmp_path / "clusters.json").write_text(json.dumps({name: entry}))
    (tmp_path / name).mkdir()
    if complete:
        (tmp_path / name / "identity").write_text("x")
    healed: list[str] = []
    replaced: list[str] = []

    def up(wanted: str) -> cluster.KubeCluster:
        if wanted not in healed:
            replaced.append(wanted)
        return cluster.KubeCluster("kubebox", wanted, tmp_path)

    monkeypatch.setattr(snapshot, "heal_everything", lambda _, nodes: healed.append(nodes.cluster.name))
    monkeypatch.setattr(lifecycle, "healthy", lambda one: one.name in healed)
    monkeypatch.setattr(cluster, "up", up)
    assert contenders.kubernetes(given).name == (name if complete or given else "failover")
    assert healed == ([name] if complete else [])
    assert replaced == ([] if complete else [given or "failover"])
