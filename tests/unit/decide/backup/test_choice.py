"""One table of Backups and requests goes through every entry point that chooses a Backup, and they all agree."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from matriarch.api.restore import Restore
from matriarch.cli.kubernetes import undo
from matriarch.cli.main import build_app
from matriarch.cli.recover.diagnose import read_cluster
from matriarch.common.errors import Refused
from matriarch.controller.restore.latest import resolve_latest
from matriarch.controller.restore.source import RestoreSourceState, source_of
from matriarch.controller.topology import restore as member_restore
from matriarch.decide.backup.outcome import UNRESTORABLE
from matriarch.decide.backup.record import SCHEDULE_LABEL, parse_backups
from matriarch.decide.recover.diagnosis import Diagnosis, Request, Scenario
from matriarch.decide.recover.restore import restore_step
from matriarch.kube.client import Kube, Object
from matriarch.web.kubernetes import backups as rest_backups

BUCKET = {"name": "s3", "s3": {"bucket": "backups", "credentials": {"secretName": "s3"}}}
DISK = {"name": "disk", "local": {"claimName": "disk"}}
NOW = datetime(2026, 3, 2, tzinfo=UTC)
LATEST = {"to": "latest"}
ARCHIVE = "the archive, through the schedule"
THE_STORE = "whichever the Job finds in the store"


def at(hour: int) -> str:
    return f"2026-03-01T{hour:02}:00:00Z"


def physical(name: str, hour: int, **status: Any) -> Object:
    metadata = {"name": name, "namespace": "prod", "labels": {SCHEDULE_LABEL: "nightly"}}
    fields = {
        "phase": "Complete",
        "startedAt": at(hour),
        "finishedAt": at(hour),
        "lsn": f"0/{hour}000000",
        "systemIdentifier": "7",
    }
    fields |= {"backupName": f"backup-2026-03-01T{hour:02}:00:00.000Z-abcdefghij", "store": BUCKET, "folder": "orders"}
    return {"metadata": metadata, "spec": {"cluster": "orders", "method": "physical"}, "status": fields | status}


def logical(name: str, hour: int, rows: int = 900, extension: str = ".sql") -> Object:
    backup = physical(name, hour, rows=rows) | {"spec": {"cluster": "orders"}}
    backup["status"]["backupName"] += extension
    return backup


def of_writers(name: str, hour: int, store: str = "s3") -> Object:
    """A cluster with members has only physical backups, so `method` is usually left out."""
    backup = physical(name, hour, members=[{"name": "w1", "backup": f"{name}-w1"}])
    backup["status"]["clusterSpec"] = json.dumps({"backup": {"stores": [BUCKET, DISK]}})
    for field in ("store", "lsn", "systemIdentifier"):
        del backup["status"][field]
    return backup | {"spec": {"cluster": "orders", "store": store}}


def unrestorable(backup: Object) -> Object:
    return backup | {"metadata": backup["metadata"] | {"annotations": {UNRESTORABLE: "A drill failed."}}}


def cluster(system: str = "7", created: int = 0, **more: Any) -> Object:
    metadata = {"name": "orders", "namespace": "prod", "uid": "u", "creationTimestamp": at(created)}
    spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}}
    status = {"systemIdentifier": system, "walArchive": {"store": "s3"}}
    return {"metadata": metadata, "spec": spec, "status": status | more}


def archived_until(hour: int, **more: Any) -> Object:
    return cluster(recoveryWindow={"store": "s3", "place": "s3://backups", "since": at(1), "until": at(hour)}, **more)


def with_bases(system: str = "7") -> Object:
    """The window begins at one o'clock, but only the base backup of two is still good. Neither has a resource."""
    base = {"id": "pruned", "finishedAt": at(2), "timeline": 1, "lsn": "0/2000000"}
    bases = {"store": "s3", "place": "s3://backups", "backups": [base]}
    return archived_until(12, systemIdentifier=system, backup={"bases": bases, "schedule": "nightly"})


def shipped_until(hour: int) -> Object:
    return cluster(sqlite={"shipping": {"store": "s3", "shippedUntil": at(hour)}})


def parent(**status: Any) -> Object:
    usual = {"topology": {"mode": "multi-primary"}, "walArchive": None, "restorePoints": {"digest": "20c3"}}
    return cluster("", **(usual | status))


@dataclass
class Case:
    backups: list[Object]
    target: dict[str, str] | None
    expected: str
    """A Backup's name, or the reason of a refusal. `+` follows the name if a request without a target is replayed."""
    cluster: Object | None
    created: Object | None = None
    namespace = "prod"

    async def get(self, kind: str, _namespace: str, name: str) -> Object | None:
        if kind == "Backup":
            return next((backup for backup in self.backups if backup["metadata"]["name"] == name), None)
        objects = {("DatabaseCluster", "orders"): self.cluster}
        objects["BackupSchedule", "nightly"] = {"spec": {"cluster": "orders"}}
        return objects.get((kind, name))

    async def list(self, *_: Any, **__: Any) -> Any:
        return self.backups

    async def create(self, resource: Object, **_: Any) -> Object:
        self.created = resource
        return resource

    async def apply_status(self, resource: Object, **_: Any) -> Object:
        return resource | {"spec": self.restore["spec"]}

    async def close(self) -> None:
        pass

    @property
    def restore(self) -> Object:
        spec: Object = {"source": {"schedule": {"name": "nightly"}}, "target": {"cluster": "copy"}}
        metadata = {"name": "r", "namespace": "prod", "uid": "r", "resourceVersion": "1"}
        target = {"recoveryTarget": self.target} if self.target else {}
        return {"kind": "Restore", "metadata": metadata, "spec": spec | target}

    def describe(self, spec: Object) -> str:
        added = spec.get("recoveryTarget") == LATEST and self.target is None
        name = spec["source"]["backup"]["name"] if "backup" in spec["source"] else ARCHIVE
        return name + ("+" if added else "")

    @property
    def has_members(self) -> bool:
        return any("members" in backup["status"] for backup in self.backups)


FIRST = physical("first", 1)
SECOND = physical("second", 5)
DUMP = logical("dump", 7)
GOOD = [FIRST, SECOND, DUMP]
BAD = [
    physical("suspect", 8, physical={"pages": "suspect"}),
    unrestorable(physical("unrestorable", 9)),
    physical("failed", 10, phase="Failed"),
    physical("running", 11, phase="Running"),
]
ON_DISK = physical("on-disk", 8, store=DISK)
REPLACED = physical("replaced", 0, systemIdentifier="6")
WRITERS = [of_writers("first", 1), of_writers("second", 5)]
FILES = [logical("full", 1, extension=".db"), logical("empty", 5, rows=0, extension=".db")]
CHAIN = logical("chain", 1, extension=".db")
CHAIN["status"]["startsChain"] = True
ARCHIVING = {"type": "ArchivingWal", "status": "True"}
LOST_DISK = {"name": "disk", "lost": ["a backup"]}

CASES = {
    "no target takes either method": Case(GOOD, None, "dump", cluster()),
    "no target skips the bad": Case([*GOOD, *BAD], None, "dump", cluster()),
    "no target replays the archive": Case([*GOOD, *BAD, ON_DISK], None, "second+", archived_until(12)),
    "no target and a backup after the archive's end": Case(GOOD, None, "dump", archived_until(6)),
    "no target and an archive without a base": Case([DUMP, ON_DISK], None, "BackupNotFound", archived_until(12)),
    "no target just after a base": Case([SECOND], None, "second+", cluster(conditions=[ARCHIVING])),
    "no target and a base after a failed archive": Case([FIRST, SECOND], None, "second", archived_until(2)),
    "no target skips a store with losses": Case([DUMP, ON_DISK], None, "dump", cluster(backup={"stores": [LOST_DISK]})),
    "no target of replaced data": Case(GOOD, None, "DataReplaced", cluster("8")),
    "no target of a lost cluster": Case([FIRST, SECOND], None, "second+", None),
    "no target of a recreated cluster": Case([FIRST, SECOND], None, "second+", cluster("8", created=6)),
    "no target of a lost cluster without a bucket": Case([DUMP, ON_DISK], None, "on-disk", None),
    "no target of a lost cluster whose archive may end first": Case(GOOD, None, "BackupAmbiguous", None),
    "no target replays SQLite's changes": Case(FILES[:1], None, "full+", shipped_until(3)),
    "no target after SQLite's shipping stopped": Case(FILES[:1], None, "full", shipped_until(0)),
    "no target of a lost SQLite cluster": Case([CHAIN, logical("file", 3, extension=".db")], None, "file+", None),
    "no target replays a writer's archive": Case(WRITERS, None, "second+", parent(topology={"archivedUntil": at(6)})),
    "no target of writers without an archive": Case(WRITERS, None, "second", parent()),
    "no target takes a restore point": Case(WRITERS, None, "second+", parent(restorePoints={"coveredUntil": at(6)})),
    "no target and only the bad": Case(BAD, None, "BackupNotFound", None),
    "no target after an emptying": Case([DUMP, logical("empty", 8, rows=0)], None, "BackupAmbiguous", None),
    "no target without resources": Case([], None, f"{ARCHIVE}+", with_bases()),
    "no target and only a logical resource": Case([DUMP], None, f"{ARCHIVE}+", with_bases()),
    "no target and only resources of replaced data": Case(GOOD, None, f"{ARCHIVE}+", with_bases("8")),
    "a time without resources": Case([], {"time": at(4)}, ARCHIVE, with_bases()),
    "a time before the oldest resource": Case([SECOND], {"time": at(4)}, ARCHIVE, with_bases()),
    "a time after the data was replaced": Case([FIRST], {"time": at(4)}, ARCHIVE, with_bases("8")),
    "a time before the data was replaced": Case([REPLACED], {"time": "2026-03-01T00:30:00Z"}, "replaced", with_bases()),
    "a time before a gap": Case([unrestorable(FIRST), SECOND], {"time": "2026-03-01T01:30:00Z"}, ARCHIVE, with_bases()),
    "latest needs a physical one": Case(GOOD, LATEST, "second", cluster()),
    "latest skips the bad": Case([*GOOD, *BAD], LATEST, "second", cluster()),
    "latest and only the bad": Case(BAD, LATEST, "BackupNotFound", cluster()),
    "latest needs the archive's store": Case([*GOOD, ON_DISK], LATEST, "second", cluster()),
    "latest of a lost cluster needs a bucket": Case([*GOOD, ON_DISK], LATEST, "second", None),
    "latest of replaced data": Case([FIRST, SECOND], LATEST, "DataReplaced", cluster("8")),
    "latest of a recreated cluster": Case([FIRST, SECOND], LATEST, "second", cluster("8", created=6)),
    "a bad one does not lead to replaced data": Case([REPLACED, BAD[1]], LATEST, "BackupNotFound", cluster()),
    "immediate needs no archive": Case([*GOOD, ON_DISK], {"to": "immediate"}, "on-disk", cluster()),
    "a time": Case(GOOD, {"time": at(4)}, "first", cluster()),
    "a time skips the bad": Case([*GOOD, *BAD], {"time": at(12)}, "second", cluster()),
    "a time in the second of the end": Case(GOOD, {"time": "2026-03-01T05:00:00.500000Z"}, "first", cluster()),
    "a time in replaced data": Case([FIRST, SECOND], {"time": at(6)}, "second", cluster("8")),
    "a time before every backup": Case(GOOD, {"time": at(0)}, "TargetTooEarly", cluster()),
    "an LSN": Case(GOOD, {"lsn": "0/4000000"}, "first", cluster()),
    "an LSN that only replaced data precedes": Case([REPLACED, SECOND], {"lsn": "0/9"}, "TargetTooEarly", cluster()),
    "a restore point takes the oldest": Case([REPLACED, *GOOD], {"name": "deploy"}, "first", cluster()),
    "a transaction of replaced data": Case([FIRST], {"xid": "900"}, "DataReplaced", cluster("8")),
    "a target and only logical ones": Case([DUMP], {"time": at(12)}, "BackupNotFound", cluster()),
    "writers and a time": Case(WRITERS, {"time": at(4)}, "first", None),
    "writers skip the bad": Case([*WRITERS, unrestorable(of_writers("bad", 6))], None, "second+", None),
    "writers need a bucket": Case([*WRITERS, of_writers("on-disk", 6, "disk")], LATEST, "second", None),
    "SQLite's changes need only the cluster": Case(FILES, {"time": at(3)}, "empty", None),
}


def table(applies: Callable[[Case], bool] = lambda _: True) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("case", [pytest.param(c, id=name) for name, c in CASES.items() if applies(c)])


def outcome(choose: Callable[[], str]) -> str:
    try:
        return choose()
    except Refused as refusal:
        return refusal.reason


@table()
def test_the_command(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Kube, "connect", lambda **_: case)
    arguments = ["restore", "orders", "--backup", "latest", "--as", "copy", "--no-wait"]
    for kind, value in (case.target or {}).items():
        arguments += ["--wal-archive", "--target" if kind == "to" else f"--target-{kind}", value]
    case.created = None
    output = CliRunner().invoke(build_app(), arguments).output
    chosen = [case.describe(case.created["spec"])] if case.created else re.findall(r"\[(\w+)\]", output)
    assert chosen == [case.expected], output


@table()
def test_rest(case: Case) -> None:
    given = {"backupId": "latest", "target": "copy"} | ({"recoveryTarget": case.target} if case.target else {})
    request: Any = SimpleNamespace(given=given)
    spec = rest_backups._restore_spec(case, request, "prod", "orders")
    assert outcome(lambda: case.describe(asyncio.run(spec))) == case.expected


@table(lambda case: case.target is None)
async def test_a_restore_of_the_latest_data_of_a_schedule(case: Case) -> None:
    env: Any = SimpleNamespace(kube=case)
    restore, verdict = await resolve_latest(env, case.restore)
    chosen = verdict.reason if verdict else case.describe(restore["spec"])
    assert chosen == case.expected.replace("BackupNotFound", "MissingBackup")  # A Restore waits for one.


@table(lambda case: case.target is not None)
async def test_a_restore_from_a_schedule(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    archive = RestoreSourceState(backup=ARCHIVE)
    monkeypatch.setattr("matriarch.controller.restore.source._from_archive", AsyncMock(return_value=archive))
    restore = Restore.model_validate(case.restore)
    env: Any = SimpleNamespace(kube=case)
    if case.has_members:
        assert (await member_restore._source(restore, env))["metadata"]["name"] == case.expected
        return
    source = await source_of(restore, env)
    names = {backup.file: backup.name for backup in parse_backups(case.backups)} | {
        "latest": THE_STORE,
        ARCHIVE: ARCHIVE,
    }
    chosen = source.verdict.reason if source.verdict else names[source.backup]

    # Unlike the others, a Restore can wait for a Backup, and can search the store for one whose resource is gone.
    if case.expected == "BackupNotFound":
        assert chosen in (THE_STORE, "LogicalBackup")
    elif case.expected == "TargetTooEarly" or "name" in (case.target or {}):
        assert chosen == THE_STORE
    else:
        assert chosen == case.expected


def suits_recover(case: Case) -> bool:
    """`recover` restores the latest data, or replays to a time wherever it can."""
    if case.target is None:
        return True
    is_served = case.expected not in ("BackupNotFound", "TargetTooEarly") and case.backups is not FILES
    return is_served and "time" in case.target


@table(suits_recover)
def test_recover(case: Case) -> None:
    time = (case.target or {}).get("time")
    before = datetime.fromisoformat(time) + timedelta(microseconds=1) if time else None
    request = Request(cluster="orders", scenario=Scenario.CORRUPTION, before=before)
    present = read_cluster(case.cluster) if case.cluster else None
    diagnosis = Diagnosis(now=NOW, cluster=present, backups=tuple(parse_backups(case.backups)))
    chosen = outcome(lambda: case.describe(restore_step(request, diagnosis).details["spec"]))
    assert chosen == case.expected


@table(lambda case: case.target == LATEST and case.cluster == cluster() and case.expected != "BackupNotFound")
def test_undo(case: Case) -> None:
    assert undo.choose_source(cluster(), parse_backups(case.backups)) == {"backup": {"name": case.expected}}


def test_undo_without_backup_resources() -> None:
    assert undo.choose_source(with_bases(), []) == {"schedule": {"name": "nightly"}}
