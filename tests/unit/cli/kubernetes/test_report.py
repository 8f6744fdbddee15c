"""The support bundle keeps what helps, and none of the secrets that are planted here."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import Any

import pytest

from matriarch.cli.kubernetes import report
from matriarch.cli.kubernetes.log_entries import parse_entry
from matriarch.cli.kubernetes.redaction import redact_entry, redact_object, redact_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube.kinds import GROUP, KINDS
from tests.unit.cli.kubernetes.api_server import ApiServer, pod

SECRET = "hunter2"
MESSAGE = "orders-1 did not respond"
TIME = "2026-03-01T14:05:00Z "


def postgres(message: str, process: str = "client backend", **fields: str) -> str:
    return json.dumps({"level": "error", "logger": "postgres", "message": message, "process": process, **fields})


def own(message: str, **fields: str) -> str:
    return json.dumps({"level": "error", "logger": "matriarch.agent", "message": message, **fields})


@pytest.mark.parametrize(
    ("line", "kept"),
    [
        (postgres(f'invalid input syntax for type integer: "{SECRET}"', sqlstate="22P02"), "22P02"),
        (postgres(f"duration: 12.5 ms  statement: select {SECRET}"), "duration: 12.5 ms"),
        (postgres(f"the card {SECRET} was declined"), "client backend"),
        (postgres(f"raised {SECRET}", "parallel worker"), "parallel worker"),
        (postgres("deadlock detected", detail=SECRET, statement=SECRET, context=SECRET, hint=SECRET), "deadlock"),
        (postgres("x", application=SECRET, user=SECRET, internalQuery=SECRET), "postgres"),
        (postgres(f'parameter "app.key" changed to "a"{SECRET}"', "postmaster"), "app.key"),
        (postgres('could not open file "pg_wal/1": No space left on device', "startup"), "No space left"),
        (postgres(f"x {SECRET}")[:-30], "redacted"),
        (own(f"cannot reach postgresql://app:p@ss/ {SECRET}@db:5432/app"), "db:5432"),
        (own(f"cannot reach https://{SECRET}@proxy/x?X-Amz-Signature={SECRET}"), "proxy"),
        (own(f"cannot reach postgresql://app@server:{SECRET}@db/app"), "db/app"),
        (own(f"the query paid failed: it returned {SECRET} instead of 1"), "paid"),
        (own(f"host=db password='a {SECRET}' user=app"), "user=app"),
        (own(f"failed: ALTER ROLE app PASSWORD $${SECRET}$$"), "failed"),
        (own(f"failed: update t set a = {SECRET}"), "failed"),
        (own(f'index "by_mail" failed\nDETAIL:  Key (mail)=({SECRET}) is duplicated'), "by_mail"),
        (own(f"the primary's value '{SECRET}' is bad"), "is bad"),
        (own("crash", trace=f'Traceback:\n  File "/a/b.py", line 3, in f\nValueError: {SECRET}'), "line 3"),
        (f"2026-03-01 14:05:00,123 INFO matriarch.agent: promoted, token={SECRET}", "promoted"),
        (f"2026-03-01 14:05:00.123 UTC [7] app@app psql ERROR:  syntax error at or near {SECRET}", "syntax error"),
        (f"2026-03-01 14:05:00.123 UTC [7] app@app psql STATEMENT:  SELECT {SECRET}", "redacted"),
        (f"\t{own(SECRET)}", "redacted"),
        (own(SECRET, logger="matriarch.new_feature"), "new_feature"),
        (own(f"cannot rebuild: {SECRET}", logger="matriarch.agent.collations"), "collations"),
        (json.dumps({"task": "backup", "reason": "StoreFull", "message": "s3://acme is full"}), "s3://acme is full"),
        (json.dumps({"task": "backup", "reason": "InternalError", "message": SECRET}), "redacted"),
        (json.dumps({"logger": "sidecar", "message": SECRET, "pid": SECRET}), "redacted"),
    ],
)
def test_log_lines(line: str, kept: str) -> None:
    text = json.dumps(redact_entry(parse_entry(TIME + line, "orders-1", "postgres", None), is_safe_log=True))
    assert SECRET not in text
    assert kept in text


@pytest.mark.parametrize(
    "message",
    ['Failed to pull image "registry.example/pg:17"', 'secret "s3" not found', "The primary's Pod can't be scheduled."],
)
def test_ordinary_messages_stay(message: str) -> None:
    assert redact_text(message) == message


@pytest.mark.parametrize(
    ("obj", "kept"),
    [
        ({"metadata": {"annotations": {"a.example/b": SECRET, "matriarch.dev/image": "pg:17"}}}, "pg:17"),
        ({"metadata": {"managedFields": [SECRET], "name": "orders"}}, "orders"),
        ({"spec": {"containers": [{"env": [{"name": "KEY", "value": SECRET}], "args": [SECRET]}]}}, "KEY"),
        ({"spec": {"probe": {"exec": {"command": [SECRET]}, "httpHeaders": [{"name": "A", "value": SECRET}]}}}, "A"),
        ({"spec": {"parameters": {"app.jwt": SECRET, "work_mem": "8MB"}}}, "8MB"),
        ({"spec": {"pgHba": [f'host all all all ldap ldapbindpasswd="a {SECRET}"']}}, "ldap"),
        ({"spec": {"s3": {"endpoint": f"https://a:{SECRET}@s3.example"}}}, "s3.example"),
        ({"spec": {"queries": [{"name": "paid", "sql": SECRET, "query": SECRET, "expect": SECRET}]}}, "paid"),
        ({"status": {"lastDrill": {"reason": "QueryFailed", "message": SECRET}}}, "QueryFailed"),
        ({"kind": "Migration", "status": {"error": {"reason": "SqlFailed", "message": SECRET}}}, "SqlFailed"),
        ({"spec": {"initSql": SECRET, "policies": [{"name": "own", "using": SECRET, "withCheck": SECRET}]}}, "own"),
        ({"spec": {"target": {"index": "items", "mappings": {"b": SECRET}}}}, "items"),
        ({"kind": "Database", "status": {"conditions": [{"reason": "InitSqlFailed", "message": SECRET}]}}, "InitSql"),
        ({"involvedObject": {"kind": "SearchIndex"}, "reason": "TargetRefused", "message": SECRET}, "TargetRefused"),
        ({"status": {"conditions": [{"type": "TablesProtected", "message": SECRET}]}}, "TablesProtected"),
        ({"involvedObject": {"kind": "Migration"}, "reason": "Failed", "message": SECRET}, "Failed"),
        ({"involvedObject": {"kind": "BackupSchedule"}, "reason": "DrillFailed", "message": SECRET}, "DrillFailed"),
        ({"status": {"state": {"terminated": {"reason": "OOMKilled", "message": SECRET}}}}, "OOMKilled"),
    ],
)
def test_objects(obj: dict[str, Any], kept: str) -> None:
    text = json.dumps(redact_object({"metadata": {}, **obj}))
    assert SECRET not in text
    assert kept in text


def with_condition(kind: str, condition: str, reason: str) -> dict[str, Any]:
    return {"kind": kind, "status": {"conditions": [{"type": condition, "reason": reason, "message": MESSAGE}]}}


def event(kind: str, reason: str, start: str = "") -> dict[str, Any]:
    return {"kind": "Event", "involvedObject": {"kind": kind}, "reason": reason, "message": start + MESSAGE}


@pytest.mark.parametrize(
    ("obj", "is_kept"),
    [
        (with_condition("DatabaseCluster", "Ready", "FailingOver"), True),
        (with_condition("DatabaseCluster", "ArchivingWal", "StoreUnavailable"), True),
        (with_condition("Backup", "Failed", "CredentialsRefused"), True),
        (with_condition("Pod", "PodScheduled", "Unschedulable"), True),
        (event("DatabaseCluster", "FailedOver"), True),
        (event("DatabaseCluster", "HealthDegraded", "BackupHealthy is False (Overdue): "), True),
        (event("Pod", "FailedMount"), True),
        ({"kind": "DatabaseCluster", "status": {"instanceStatuses": [{"message": MESSAGE}]}}, True),
        ({"kind": "DatabaseCluster", "status": {"lastFailoverCause": MESSAGE}}, True),
        ({"kind": "Backup", "status": {"error": {"reason": "StoreFull", "message": MESSAGE}}}, True),
        ({"kind": "Lease", "metadata": {"annotations": {"matriarch.dev/state": f'{{"cause": "{MESSAGE}"}}'}}}, True),
        (with_condition("DatabaseCluster", "MigrationsApplied", "InvalidIndexes"), False),
        (with_condition("DatabaseCluster", "ImportHealthy", "ImportFailed"), False),
        (with_condition("DatabaseCluster", "NewCondition", "Applied"), False),
        (with_condition("DatabaseCluster", "Ready", "NewReason"), False),
        (event("DatabaseCluster", "HealthDegraded", "MigrationsApplied is False (MigrationFailed): "), False),
        (event("DatabaseCluster", "Healthy", "Restorable has cleared. It had reported: "), False),
        (event("DatabaseCluster", "NewReason"), False),
        (event("Pod", "FailedPostStartHook"), False),
        ({"kind": "DatabaseCluster", "status": {"newField": MESSAGE}}, False),
        ({"kind": "Migration", "spec": {"placeholders": {"admin": MESSAGE}}}, False),
        ({"kind": "Backup", "metadata": {"annotations": {"matriarch.dev/unrestorable": MESSAGE}}}, False),
        ({"kind": "Pod", "status": {"state": {"terminated": {"reason": "Completed", "message": MESSAGE}}}}, False),
    ],
)
def test_only_listed_messages_stay(obj: dict[str, Any], *, is_kept: bool) -> None:
    assert (MESSAGE in json.dumps(redact_object(obj))) == is_kept


async def test_the_bundle_skips_what_is_forbidden_and_leaves_out_other_clusters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def no_monitor(_: object) -> None:
        raise Unavailable("no monitor")

    monkeypatch.setattr(report.Monitor, "report", no_monitor)
    api = ApiServer(
        objects={
            "pods": [pod("orders-1", restarted=True), pod("migrate-1", **{"matriarch.dev/job": "migrate"})],
            "backups": [{"metadata": {"name": name}, "spec": {"cluster": name}} for name in ("orders", SECRET)],
            "events": [
                {"metadata": {}, "involvedObject": {"kind": "Backup", "name": name}} for name in ("orders", SECRET)
            ],
        },
        logs={"orders-1": [TIME + own("ready")], "orders-1/previous": [], "migrate-1": [TIME + own(SECRET)]},
        statuses={"leases": 403, "deployments": 403, "version": 503},
    )
    async with api.client() as kube:
        bundle = await report.gather(kube, {"metadata": {"name": "orders", "namespace": "default"}, "spec": {}})
    with report._new_file(tmp_path / "r.tar.gz") as output:
        report.write_archive(bundle, "r", output)
    with tarfile.open(tmp_path / "r.tar.gz") as archive:
        parts = {member.name: archive.extractfile(member).read().decode() for member in archive}
    assert set(json.loads(parts["r/skipped.json"])) == {"leases", "operator version", "Kubernetes version", "insights"}
    assert [len(json.loads(parts[f"r/{name}.json"])) for name in ("backups", "events", "pods")] == [1, 1, 2]
    assert json.loads(parts["r/logs/orders-1.postgres.jsonl"])["message"] == "ready"
    assert "r/logs/orders-1.postgres.previous.jsonl" in parts
    assert SECRET not in "".join(parts.values())
    assert not any("secrets" in path for path in api.requests)
    own_kinds = {kind.plural for kind in KINDS.values() if kind.group == GROUP}
    assert own_kinds - {path.rpartition("/")[2] for path in api.requests} == {"databaseclusters"}
    assert (tmp_path / "r.tar.gz").stat().st_mode & 0o777 == 0o600


def test_a_file_is_never_overwritten_or_left_incomplete(tmp_path: Path) -> None:
    (tmp_path / "old").write_text("kept")
    with pytest.raises(Refused), report._new_file(tmp_path / "old"):
        pass
    with pytest.raises(KeyboardInterrupt), report._new_file(tmp_path / "new"):
        raise KeyboardInterrupt
    assert [file.read_text() for file in tmp_path.iterdir()] == ["kept"]
