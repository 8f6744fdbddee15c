"""The temporary instance takes the next free number, so the autoscaler must not change the count meanwhile."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.autoscaling import reconcile
from matriarch.decide.autoscaling import replicas
from matriarch.decide.autoscaling.decision import Change
from matriarch.reports.insights import History
from tests.specs.api_manifests import manifest


@pytest.mark.parametrize(("is_replacing", "decided"), [(False, 4), (True, None)])
def test_replicas_are_not_scaled_while_volumes_are_replaced(monkeypatch, is_replacing, decided):
    monkeypatch.setattr(replicas, "next_count", lambda *_, **__: Change(4, "The replicas are busy."))
    resource = manifest("DatabaseCluster", {"instances": 3, "autoscaling": {"replicas": {"maxInstances": 6}}})
    resource["status"] = {
        "instances": 3,
        "readyInstances": 3,
        "instanceStatuses": [{"name": "orders-2"}],
        "storage": {"temporaryInstance": is_replacing},
    }
    state = reconcile._Round(DatabaseCluster.model_validate(resource), 3, datetime.now(UTC), {})
    reconcile._scale_replicas(state, state.cluster.spec.autoscaling.replicas, History(30, ()), 600)
    assert state.status.get("instances") == decided
