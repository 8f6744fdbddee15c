"""A drill that found something wrong with a backup: retention deletes nothing until another one passes."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.backup.postgresql.drill import recovered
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
BY_HAND = {"matriarch.dev/drill": "1"}


def last(reason: str, message: str = "It is so.") -> LastDrill:
    return LastDrill(passed=reason == "Passed", backup="b1", reason=reason, message=message)


@pytest.mark.parametrize(
    ("newest_first", "doubt"),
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
def test_the_newest_drill_that_tells_of_a_backup_counts(newest_first: tuple[str, ...], doubt: str | None) -> None:
    found = blocking_drill(last(reason) for reason in newest_first)
    assert (found.reason if found else None) == doubt


def test_whatever_means_damage_is_a_doubt_and_a_full_volume_is_none() -> None:
    damage = list(Reason)[list(Reason).index(Reason.OBJECT_CORRUPT) :]
    assert {r for r in damage if blocking_drill([last(str(r))]) is None} == {Reason.TIMED_OUT}
    full = 'PostgreSQL does not come up: could not write to file "x": No space left on device'
    assert blocking_drill([last("RestoreFailed", full)]) is None
    assert blocking_drill([last("RestoreFailed")]) is not None


def test_what_is_said_names_the_backup_and_the_ways_out() -> None:
    said = hold_message(last("ObjectCorrupt"), "nightly")
    assert len(said) <= 1024
    for word in ("Backup b1", "ObjectCorrupt", "matriarch drill nightly", "delete-backup", "spec.drill"):
        assert word in said


def drilled(*reasons: str, planned: bool = True, annotations: Object | None = None, **spec: Any) -> Object:
    found = schedule(**spec)
    records = [
        {"backup": "b1", "result": "Passed" if r == "Passed" else "Failed", "reason": r, "message": "So it is.",
         "startedAt": AT, "finishedAt": AT, **({"scheduledFor": AT} if planned else {})}
        for r in reasons
    ]  # fmt: skip
    found["status"] = {"lastDrill": records[0], "drills": records, "drill": {"handled": "1", "lastRun": AT}}
    found["metadata"]["annotations"] = annotations or {}
    return found


@pytest.mark.parametrize(
    ("found", "held"),
    [
        pytest.param(drilled("ObjectCorrupt", **OFTEN), True, id="damaged"),
        pytest.param(drilled("TimedOut", "ObjectCorrupt", **OFTEN), True, id="not disproved by one that was too slow"),
        pytest.param(drilled("TimedOut", **OFTEN), False, id="too slow"),
        pytest.param(drilled("Passed", "ObjectCorrupt", **OFTEN), False, id="mended"),
        pytest.param(drilled("ObjectCorrupt"), False, id="drills were given up"),
        pytest.param(drilled("ObjectCorrupt", planned=False, annotations=BY_HAND), True, id="by hand"),
        pytest.param(drilled("ObjectCorrupt", planned=False), False, id="by hand, and its annotation was removed"),
        pytest.param(drilled("ObjectCorrupt", annotations=BY_HAND), False, id="given up, and one by hand long ago"),
    ],
)
async def test_retention_stands_still_while_the_newest_drill_says_that_a_backup_is_bad(
    found: Object, held: bool
) -> None:
    there = Namespace(cluster(), found, backup(40), backup(0))
    for _ in range(2):
        await reconcile_schedule(KEY, there.env())
        retain = there.task().retain
        assert retain is not None
        assert retain.dry_run == held
        said = there.found["BackupSchedule", "nightly"]["status"]["retention"]
        assert (said.get("frozenReason") == "DrillFailed") == held


async def test_a_pass_that_has_not_begun_hears_of_the_doubt_and_of_its_end() -> None:
    there = Namespace(cluster(), drilled("Passed", **OFTEN), backup(40), backup(0))
    await reconcile_schedule(KEY, there.env())
    made = {"name": "pod", "creationTimestamp": "2026-03-10T02:00:00Z"}
    there.found["Pod", "pod"] = {"kind": "Pod", "metadata": made, "status": {"phase": "Pending"}}
    for reason, held in (("EmptyBackup", True), ("Passed", False)):
        next(o for (kind, _), o in there.found.items() if kind == "Job")["metadata"]["uid"] = reason
        there.found["BackupSchedule", "nightly"]["status"]["drills"] = drilled(reason)["status"]["drills"]
        await reconcile_schedule(KEY, there.env())
        await reconcile_schedule(KEY, there.env())
        retain = there.task().retain
        assert retain is not None
        assert retain.dry_run == held
        status = there.found["BackupSchedule", "nightly"]["status"]
        assert (status["retention"].get("frozenReason") == "DrillFailed") == held


@pytest.mark.parametrize(
    ("stored", "drill", "kept", "reason"),
    [
        pytest.param({"frozen": "Any text.", "frozenReason": "DrillFailed"}, "Passed", False, None, id="hold ended"),
        pytest.param({"frozen": "Nothing is deleted until a drill passes."}, "Passed", True, None, id="only text"),
        pytest.param({"frozen": "Text of 0.3.0."}, "ObjectCorrupt", False, "DrillFailed", id="hold of 0.3.0"),
    ],
)
async def test_the_reason_of_a_hold_counts_and_its_wording_does_not(
    stored: Object, drill: str, kept: bool, reason: str | None
) -> None:
    found = drilled(drill, **OFTEN)
    found["status"]["retention"] = {"after": "uid-b0", **stored}
    there = Namespace(cluster(), found, backup(0))
    await reconcile_schedule(KEY, there.env())
    status = there.found["BackupSchedule", "nightly"]["status"]["retention"]
    assert (status.get("frozen") == stored["frozen"], status.get("frozenReason")) == (kept, reason)


async def test_a_pass_whose_job_was_cleaned_up_unseen_is_over() -> None:
    there = Namespace(cluster(), schedule(), backup(0))
    there.found["BackupSchedule", "nightly"]["status"] = {"retention": {"after": "uid-b0"}}
    await reconcile_schedule(KEY, there.env())
    assert there.found["BackupSchedule", "nightly"]["status"]["retention"]["finishedAt"] == "2026-03-10T02:05:00Z"


@pytest.mark.parametrize(("reason", "kind"), [("", Unavailable), ("ObjectCorrupt", Corrupt)])
async def test_a_store_that_was_away_while_wal_was_replayed_is_no_damage(reason: str, kind: type[Corrupt]) -> None:
    async def start() -> None:
        raise Corrupt("PostgreSQL did not start")

    with pytest.raises(kind, match="no answer") as raised:
        await recovered.explaining_wal_failures(start, [FetchResult("no", "00000001: no answer", reason)])
    failed = last(str(raised.value.reason))
    assert (blocking_drill([failed]) is None) is (kind is Unavailable)
