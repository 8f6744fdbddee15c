"""After a drill finds a bad backup, retention deletes nothing until another drill passes."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.backup.postgresql.recovery.replay_errors import replay_error
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.reasons import Reason
from matriarch.controller.queue import Key
from matriarch.controller.schedule.reconcile import reconcile_schedule
from matriarch.decide.restore.drill import LastDrill
from matriarch.decide.restore.retention_hold import blocking_drill, hold_message
from matriarch.kube.client import Object
from tests.unit.support.backups_namespace import OFTEN, Namespace, backup, cluster, schedule

KEY = Key("BackupSchedule", "prod", "nightly")
AT = "2026-03-09T12:00:00Z"
MANUAL = {"matriarch.dev/drill": "1"}


def last_drill(reason: str, message: str = "It is so.") -> LastDrill:
    return LastDrill(passed=reason == "Passed", backup="b1", reason=reason, message=message)


@pytest.mark.parametrize(
    ("newest_first", "blocking"),
    [
        ((), None),
        (("Passed", "ObjectCorrupt"), None),
        (("ObjectCorrupt", "Passed"), "ObjectCorrupt"),
        (("TimedOut", "OutOfMemory", "JobFailed", "VerificationFailed", "Passed"), "VerificationFailed"),
        (("TimedOut", "Passed", "VerificationFailed"), None),
        (("TimedOut",), None),
        (("MissingSecret", "StoreUnavailable", "TargetUnavailable", "NoBackup"), None),
        (("ReasonOfALaterVersion",), "ReasonOfALaterVersion"),
    ],
)
def test_newest_conclusive_drill_decides_the_hold(newest_first: tuple[str, ...], blocking: str | None) -> None:
    found = blocking_drill(last_drill(reason) for reason in newest_first)
    assert (found.reason if found else None) == blocking


def test_damage_holds_retention_and_a_full_volume_does_not() -> None:
    damage = list(Reason)[list(Reason).index(Reason.OBJECT_CORRUPT) :]
    assert {r for r in damage if blocking_drill([last_drill(str(r))]) is None} == {
        Reason.OUT_OF_MEMORY,
        Reason.TIMED_OUT,
    }
    full = 'PostgreSQL does not come up: could not write to file "x": No space left on device'
    assert blocking_drill([last_drill("RestoreFailed", full)]) is None
    assert blocking_drill([last_drill("RestoreFailed")]) is not None


def test_hold_message_names_the_backup_and_the_fixes() -> None:
    message = hold_message(last_drill("ObjectCorrupt"), "nightly")
    assert len(message) <= 1024
    for word in ("Backup b1", "ObjectCorrupt", "matriarch drill nightly", "delete-backup", "spec.drill"):
        assert word in message


def schedule_with_drills(*reasons: str, planned: bool = True, annotations: Object | None = None, **spec: Any) -> Object:
    found = schedule(**spec)
    records = []
    for reason in reasons:
        result = "Passed" if reason == "Passed" else "Failed"
        record = {
            "backup": "b1",
            "result": result,
            "reason": reason,
            "message": "So it is.",
            "startedAt": AT,
            "finishedAt": AT,
        }
        if planned:
            record["scheduledFor"] = AT
        records.append(record)
    found["status"] = {"lastDrill": records[0], "drills": records, "drill": {"handled": "1", "lastRun": AT}}
    found["metadata"]["annotations"] = annotations or {}
    return found


@pytest.mark.parametrize(
    ("found", "held"),
    [
        pytest.param(schedule_with_drills("ObjectCorrupt", **OFTEN), True, id="damaged"),
        pytest.param(schedule_with_drills("TimedOut", "ObjectCorrupt", **OFTEN), True, id="not cleared by a timeout"),
        pytest.param(schedule_with_drills("TimedOut", **OFTEN), False, id="too slow"),
        pytest.param(schedule_with_drills("Passed", "ObjectCorrupt", **OFTEN), False, id="later drill passed"),
        pytest.param(schedule_with_drills("ObjectCorrupt"), False, id="drills disabled"),
        pytest.param(schedule_with_drills("ObjectCorrupt", planned=False, annotations=MANUAL), True, id="manual"),
        pytest.param(schedule_with_drills("ObjectCorrupt", planned=False), False, id="manual, annotation removed"),
        pytest.param(
            schedule_with_drills("ObjectCorrupt", annotations=MANUAL), False, id="disabled, with an old manual request"
        ),
    ],
)
async def test_retention_is_a_dry_run_while_the_newest_drill_reports_damage(found: Object, held: bool) -> None:
    namespace = Namespace(cluster(), found, backup(40), backup(0))
    for _ in range(2):
        await reconcile_schedule(KEY, namespace.env())
        retain = namespace.task().retain
        assert retain is not None
        assert retain.dry_run == held
        retention = namespace.found["BackupSchedule", "nightly"]["status"]["retention"]
        assert (retention.get("frozenReason") == "DrillFailed") == held


async def test_pending_retention_job_is_updated_when_the_hold_starts_and_ends() -> None:
    namespace = Namespace(cluster(), schedule_with_drills("Passed", **OFTEN), backup(40), backup(0))
    await reconcile_schedule(KEY, namespace.env())
    metadata = {"name": "pod", "creationTimestamp": "2026-03-10T02:00:00Z"}
    namespace.found["Pod", "pod"] = {"kind": "Pod", "metadata": metadata, "status": {"phase": "Pending"}}
    for reason, held in (("EmptyBackup", True), ("Passed", False)):
        next(o for (kind, _), o in namespace.found.items() if kind == "Job")["metadata"]["uid"] = reason
        namespace.found["BackupSchedule", "nightly"]["status"]["drills"] = schedule_with_drills(reason)["status"][
            "drills"
        ]
        await reconcile_schedule(KEY, namespace.env())
        await reconcile_schedule(KEY, namespace.env())
        retain = namespace.task().retain
        assert retain is not None
        assert retain.dry_run == held
        status = namespace.found["BackupSchedule", "nightly"]["status"]
        assert (status["retention"].get("frozenReason") == "DrillFailed") == held


@pytest.mark.parametrize(
    ("stored", "drill", "kept", "reason"),
    [
        pytest.param({"frozen": "Any text.", "frozenReason": "DrillFailed"}, "Passed", False, None, id="hold ended"),
        pytest.param({"frozen": "Nothing is deleted until a drill passes."}, "Passed", True, None, id="only text"),
        pytest.param({"frozen": "Text of 0.3.0."}, "ObjectCorrupt", False, "DrillFailed", id="hold of 0.3.0"),
    ],
)
async def test_hold_is_recognized_by_its_reason_and_not_its_message(
    stored: Object, drill: str, kept: bool, reason: str | None
) -> None:
    found = schedule_with_drills(drill, **OFTEN)
    found["status"]["retention"] = {"after": "uid-b0", **stored}
    namespace = Namespace(cluster(), found, backup(0))
    await reconcile_schedule(KEY, namespace.env())
    status = namespace.found["BackupSchedule", "nightly"]["status"]["retention"]
    assert (status.get("frozen") == stored["frozen"], status.get("frozenReason")) == (kept, reason)


async def test_retention_pass_finishes_if_its_job_was_removed_unobserved() -> None:
    namespace = Namespace(cluster(), schedule(), backup(0))
    namespace.found["BackupSchedule", "nightly"]["status"] = {"retention": {"after": "uid-b0"}}
    await reconcile_schedule(KEY, namespace.env())
    assert namespace.found["BackupSchedule", "nightly"]["status"]["retention"]["finishedAt"] == "2026-03-10T02:05:00Z"


@pytest.mark.parametrize(("reason", "kind"), [("", Unavailable), ("ObjectCorrupt", Corrupt)])
def test_store_outage_during_wal_replay_is_not_damage(reason: str, kind: type[Corrupt]) -> None:
    error = replay_error(["FATAL:  could not restore file"], [FetchResult("no", "00000001: no answer", reason)])
    assert isinstance(error, kind)
    failed = last_drill(str(error.reason))
    assert (blocking_drill([failed]) is None) is (kind is Unavailable)
