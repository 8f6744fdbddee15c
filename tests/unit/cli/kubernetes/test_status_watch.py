"""`matriarch status`, and its --watch."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime

import pytest

from matriarch.cli.kubernetes import status_watch
from matriarch.cli.kubernetes.cluster import render_status
from matriarch.common.errors import Refused
from tests.unit.cli.kubernetes.api_server import ApiServer, wait_until


async def test_changes_are_printed_once_until_the_cluster_is_deleted(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(status_watch, "INTERVAL", 0.001)
    cluster = {"metadata": {"name": "orders", "namespace": "default"}, "status": {"primary": "orders-1"}}
    api = ApiServer(objects={"databaseclusters": [cluster]})
    async with api.client() as kube:
        watching = asyncio.create_task(status_watch.watch_status(kube, "default", "orders", as_json=True, redraw=False))
        for statuses, primary in (({}, "orders-1"), ({"orders": 503}, "orders-1"), ({}, "orders-2")):
            api.statuses = statuses
            api.requests = []
            cluster["status"]["primary"] = primary
            await wait_until(lambda: len(api.requests) > 10)
        api.objects.clear()
        with pytest.raises(Refused):
            await asyncio.wait_for(watching, 20)
    printed = capsys.readouterr()
    assert [json.loads(line)["status"]["primary"] for line in printed.out.splitlines()] == ["orders-1", "orders-2"]
    assert len(printed.err.splitlines()) == 1


def test_a_hibernated_cluster_is_not_called_ready() -> None:
    conditions = [{"type": kind, "status": "True"} for kind in ("Ready", "Hibernated")]
    cluster = {"metadata": {"name": "orders", "namespace": "shop"}, "spec": {}, "status": {"conditions": conditions}}
    assert {"READY", "HIBERNATED"} & set(render_status(cluster, datetime.now(UTC)).split()) == {"HIBERNATED"}
