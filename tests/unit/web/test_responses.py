"""REST API responses, and their conformance to docs/reference/openapi.json."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from dev.generate import openapi
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube.errors import from_response
from matriarch.web import models, responses
from matriarch.web.errors import Unauthorized, error_response
from matriarch.web.kubernetes.lookup import only_cluster

NOW = datetime(2026, 3, 2, 2, 0, 0, tzinfo=UTC)
TYPES: dict[str, Any] = {
    "string": str,
    "integer": int,
    "boolean": bool,
    "object": dict,
    "array": list,
    "null": type(None),
}


def conforms(value: Any, schema: dict[str, Any], at: str = "") -> None:
    """The part of JSON Schema that the description uses."""
    value = msgspec.json.decode(msgspec.json.encode(value))
    types = schema["type"] if isinstance(schema["type"], list) else [schema["type"]]
    assert type(value) in {TYPES[name] for name in types}, f"{at}: {value!r} is no {types}"
    if isinstance(value, dict):
        assert list(value) == schema["required"] == list(schema["properties"]), at
        for name, item in value.items():
            conforms(item, schema["properties"][name], f"{at}.{name}")
    if isinstance(value, list):
        for item in value:
            conforms(item, schema["items"], f"{at}[]")


def backup(name: str, created: str, **status: Any) -> dict[str, Any]:
    metadata = {"name": name, "namespace": "prod", "creationTimestamp": created}
    return {"kind": "Backup", "metadata": metadata, "spec": {"cluster": "orders"}, "status": status}


OLD = backup(
    "old",
    "2026-03-01T02:00:00Z",
    phase="Complete",
    id="k3vq7m2xw4",
    backupName="backup-2026-03-01T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc",
    startedAt="2026-03-01T02:00:01Z",
    finishedAt="2026-03-01T02:00:09Z",
    sizeBytes=300,
    storedBytes=90,
    encrypted=True,
    store={"name": "offsite"},
    progress={"step": "Storing", "percent": 100},
)
NEW = backup("new", "2026-03-02T01:00:00Z", phase="Running", progress={"step": "Dumping", "percent": 40})
FRESH = {k: v for k, v in backup("fresh", "2026-03-02T01:59:00Z").items() if k != "status"}
SCHEDULE = {
    "metadata": {"name": "nightly"},
    "spec": {"cluster": "orders"},
    "status": {
        "nextRun": "2026-03-03T02:00:00Z",
        "drills": [{"result": "Passed", "backupId": "k3vq7m2xw4"}],
        "retention": {
            "expiring": [{"backup": OLD["status"]["backupName"], "after": "2026-03-31T02:00:00Z"}],
        },
    },
}


def test_backups_are_listed_newest_first_up_to_limit() -> None:
    backups = responses.backups([OLD, FRESH, NEW], [], [SCHEDULE], 100)
    conforms(backups, openapi.schema_of(models.Backups))
    assert [b["name"] for b in backups["backups"]] == ["fresh", "new", "old"]
    few = responses.backups([OLD, FRESH, NEW], [], [SCHEDULE], 2)
    assert (few["total"], [b["name"] for b in few["backups"]]) == (3, ["fresh", "new"])


def test_backup_includes_verification_expiry_and_progress() -> None:
    *_, found = responses.backups([OLD, NEW], [], [SCHEDULE], 100)["backups"]
    assert (found["verified"], found["suspect"], found["expires"]) == (True, False, "2026-03-31T02:00:00Z")
    assert (found["store"], found["method"], found["progress"]) == ("offsite", "logical", None)
    assert found["watch"] == "/api/database/backup/old?namespace=prod"
    assert responses.backup(NEW)["progress"]["percent"] == 40


def test_restore_includes_steps_and_error() -> None:
    obj = {
        "kind": "Restore",
        "metadata": {"name": "back", "namespace": "prod", "creationTimestamp": "2026-03-02T01:00:00Z"},
        "spec": {
            "source": {"backup": {"name": "old"}},
            "target": {"cluster": "orders"},
            "inPlace": {"confirm": "orders"},
        },
    }
    conforms(responses.restore(obj), openapi.schema_of(models.Restore))
    steps = [{"name": "check", "state": "done", "startedAt": "2026-03-02T01:00:01Z"}]
    error = {"reason": "Suspect", "message": "Pages failed."}
    failed = responses.restore({**obj, "status": {"phase": "Failed", "steps": steps, "error": error}})
    conforms(failed, openapi.schema_of(models.Restore))
    assert (failed["inPlace"], failed["state"], failed["message"]) == (True, "Failed", "Pages failed.")


def cluster(*conditions: tuple[str, str], **status: Any) -> dict[str, Any]:
    found = [
        {"type": kind, "status": state, "reason": "R", "message": f"{kind} message."} for kind, state in conditions
    ]
    return {"metadata": {"name": "orders", "namespace": "prod"}, "status": {"conditions": found, **status}}


HEALTHY = ("BackupHealthy", "True")


@pytest.mark.parametrize(
    ("obj", "healthy", "message"),
    [
        pytest.param(cluster(HEALTHY), True, "BackupHealthy message", id="healthy"),
        pytest.param(cluster(("BackupHealthy", "False")), False, "BackupHealthy message", id="overdue or failed"),
        pytest.param(cluster(("BackupHealthy", "Unknown")), False, "not known yet", id="unknown is not healthy"),
        pytest.param({"metadata": {"name": "orders", "namespace": "prod"}}, False, "not known yet", id="new"),
        pytest.param(cluster(HEALTHY, ("ArchivingWal", "False")), False, "ArchivingWal message", id="WAL stays behind"),
        pytest.param(cluster(HEALTHY, ("StoreIntact", "False")), False, "StoreIntact message", id="a store lost some"),
        pytest.param(cluster(HEALTHY, ("WalContinuous", "False")), False, "WalContinuous message", id="WAL is missing"),
        pytest.param(
            cluster(HEALTHY, ("BackupsEncrypted", "False")), True, "BackupHealthy", id="unencrypted by choice"
        ),
        pytest.param(cluster(HEALTHY, ("Ready", "False")), True, "BackupHealthy", id="not about backups"),
    ],
)
def test_health_follows_backup_conditions(obj: dict[str, Any], healthy: bool, message: str) -> None:
    found = responses.health(obj, [SCHEDULE], NOW)
    conforms(found, openapi.schema_of(models.Health))
    assert found["healthy"] is healthy
    assert message in found["message"]


def test_stopped_operator_is_reported_as_unhealthy() -> None:
    """Without an operator the conditions go stale, so only an overdue next run reveals the problem."""
    stale = cluster(HEALTHY, backup={"nextRun": "2026-03-03T02:00:00Z"})
    assert responses.health(stale, [SCHEDULE], datetime(2026, 3, 3, 2, 10, tzinfo=UTC))["healthy"]
    late = responses.health(stale, [SCHEDULE], datetime(2026, 3, 3, 2, 20, tzinfo=UTC))
    assert not late["healthy"]
    assert [problem.reason for problem in late["assessment"].problems] == ["Overdue"]


def test_health_has_the_times() -> None:
    backup_status = {
        "lastSuccessAt": "2026-03-01T02:00:00Z",
        "lastBackupName": "b.sql",
        "lastFailureAt": "2026-02-01T02:00:00Z",
    }
    archive = {"lastStoredAt": "2026-03-02T01:59:00Z", "pending": 0}
    found = responses.health(cluster(HEALTHY, backup=backup_status, walArchive=archive), [SCHEDULE], NOW)
    conforms(found, openapi.schema_of(models.Health))
    assert found["lastSuccess"] == {"at": "2026-03-01T02:00:00Z", "ageSeconds": 86400, "backupId": "b.sql"}
    assert found["nextRun"] == {"at": "2026-03-03T02:00:00Z", "schedule": "nightly"}
    assert found["walArchive"]["pending"] == 0


def status_of(code: int, **more: Any) -> Any:
    return from_response(code, {"reason": "Because", "message": "its own words", **more}, doing="POST /apis")


@pytest.mark.parametrize(
    ("error", "status", "reason", "message"),
    [
        pytest.param(status_of(403), 403, "Because", "its own words", id="403"),
        pytest.param(status_of(404), 404, "Because", "its own words", id="404"),
        pytest.param(status_of(409), 409, "Because", "its own words", id="409"),
        pytest.param(status_of(422), 422, "Because", "its own words", id="422"),
        pytest.param(status_of(401), 401, "Unauthorized", "token is invalid", id="401"),
        pytest.param(status_of(503), 502, "Unavailable", "its own words", id="unavailable differs from unhealthy"),
        pytest.param(status_of(500, message="failed calling webhook"), 502, "Unavailable", "webhook", id="webhook"),
        pytest.param(Unavailable("no answer"), 502, "Unavailable", "no answer", id="no answer"),
        pytest.param(Unauthorized("Send one."), 401, "Unauthorized", "Send one", id="no token"),
        pytest.param(Refused("a", reason="BackupAmbiguous"), 400, "BackupAmbiguous", "a", id="ambiguous"),
        pytest.param(Refused("a", reason="BackupNotFound"), 404, "BackupNotFound", "a", id="no such backup"),
    ],
)
def test_errors_map_to_status_reason_and_message(error: Any, status: int, reason: str, message: str) -> None:
    answer = error_response(error)
    assert answer.status == status
    assert f'"reason": "{reason}"' in str(answer.text)
    assert message in str(answer.text)
    assert ("WWW-Authenticate" in answer.headers) == (status == 401)


def test_cluster_is_implied_only_if_there_is_exactly_one() -> None:
    assert only_cluster(["orders"], "prod") == "orders"
    with pytest.raises(Refused, match=r"2 clusters \(orders, shop\): set the cluster parameter"):
        only_cluster(["orders", "shop"], "prod")
    with pytest.raises(Refused, match="no DatabaseCluster in namespace prod"):
        only_cluster([], "prod")


def test_openapi_document_is_up_to_date() -> None:
    """After a change: `python -m dev.generate.openapi`."""
    assert openapi.PATH.read_text(encoding="utf-8") == openapi.text()
