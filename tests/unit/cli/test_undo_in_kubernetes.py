"""What `matriarch undo NAME` requests and prints, with and without the report from the Job's Pod."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from matriarch.api.restore import RestoreSpec
from matriarch.cli.kubernetes import undo as undo_command
from matriarch.cli.main import build_app
from matriarch.cli.terminal import Exit
from matriarch.jobs.live_spec import UndoReport
from matriarch.kube.errors import Forbidden
from matriarch.reports.undo import UndoResult
from tests.unit.cli.support import Kubernetes, kubernetes

__all__ = ["kubernetes"]

BACKUP = {
    "metadata": {"name": "base"},
    "spec": {"cluster": "orders", "method": "physical"},
    "status": {"phase": "Complete", "store": {"name": "s3"}, "finishedAt": "2026-03-01T02:00:00Z"},
}


@pytest.mark.parametrize(("verdict", "code"), [("Complete", Exit.OK), ("Failed", Exit.DEGRADED)])
def test_the_status_stands_in_for_the_report(kubernetes: Kubernetes, verdict: str, code: Exit) -> None:
    async def get(kind: str, namespace: str, name: str):
        found = await Kubernetes(verdict).get(kind, namespace, name)
        return found | {"spec": {}, "status": found["status"] | {"job": "undo-1", "walArchive": {"store": "s3"}}}

    async def list_objects(kind: str, *_: object, **__: object):
        if kind == "Pod":
            raise Forbidden("no", status=403)
        return [BACKUP]

    kubernetes.get = get
    kubernetes.list = list_objects
    result = CliRunner().invoke(
        build_app(), ["undo", "orders", "--transaction", "771", "--skip-table", "log", "-o", "json"]
    )
    undo = kubernetes.made[0]["spec"]["undo"]
    assert (result.exit_code, undo["skipTables"], "confirm" in undo) == (code, ["log"], False)
    document = json.loads(result.stdout)
    assert document == {"summary": "It is over."} if code == Exit.OK else document.keys() == {"error"}

    span = "--since 2026-03-01T02:00:00.000001Z --until 2026-03-01T03:00:00Z --table a --column b --delete-inserted"
    CliRunner().invoke(build_app(), ["undo", "orders", *span.split(), "--all", "--apply"])
    assert RestoreSpec.model_validate(kubernetes.made[1]["spec"]).undo.model_dump(
        exclude_none=True, exclude={"limit", "report_token_sha256"}, by_alias=True
    ) == {
        "since": "2026-03-01T02:00:00.000001+00:00",
        "until": "2026-03-01T03:00:00+00:00",
        "tables": ["a"],
        "all": True,
        "columns": ["b"],
        "deleteInserted": True,
        "confirm": "orders",
    }


@pytest.mark.parametrize(
    ("spec", "outcome", "is_stale"),
    [({"cache": {}}, "Applied", True), ({"cache": {}}, "Previewed", False), ({}, "Applied", False)],
)
def test_an_applied_undo_warns_of_the_cache(kubernetes: Kubernetes, monkeypatch, spec, outcome, is_stale) -> None:
    async def get(kind: str, namespace: str, name: str):
        found = await Kubernetes().get(kind, namespace, name)
        return found | {"spec": spec, "status": found["status"] | {"walArchive": {"store": "s3"}}}

    async def list_backups(*_: object, **__: object):
        return [BACKUP]

    async def fetch_report(*_: object):
        return UndoReport(result=UndoResult(outcome=outcome, transaction=771))

    kubernetes.get = get
    kubernetes.list = list_backups
    monkeypatch.setattr(undo_command, "_fetch_report", fetch_report)
    result = CliRunner().invoke(build_app(), ["undo", "orders", "--transaction", "771"])
    assert (result.exit_code, "orders-cache" in result.stderr) == (Exit.OK, is_stale)
