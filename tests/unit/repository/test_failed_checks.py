"""What a store records about a backup that failed a check, and what retention makes of it."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.load.errors import load_error
from matriarch.backup.postgresql.recovery.replay_errors import replay_error
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import NO_EVIDENCE, Depth
from matriarch.decide.backup.retention import BackupFact, RetentionPolicy, plan_retention
from matriarch.jobs.result import Result
from matriarch.jobs.runner import failure
from matriarch.repository import catalog, expire, failed_checks
from matriarch.repository.spec import Retention
from tests.unit.support.sample_jobs import SPEC
from tests.unit.support.stored_backups import KEY, add_backup, backup_ids, fail_check, object_keys, store

__all__ = ["store"]


@pytest.mark.parametrize(
    ("depth", "error", "is_recorded"),
    [
        (Depth.READ, Corrupt("SHA-256", reason=Reason.OBJECT_CORRUPT), True),
        (Depth.READ, Unavailable("timed out", reason=Reason.STORE_UNAVAILABLE), False),
        (Depth.READ, Refused("another key", reason=Reason.WRONG_KEY), False),
        (Depth.RESTORE, load_error("psql", "violates check constraint"), True),
        (Depth.RESTORE, load_error("psql", "could not extend file: No space left on device"), False),
        (Depth.RESTORE, load_error("psql", 'could not load library "postgis-3.so"'), False),
        (Depth.RESTORE, load_error("psql", "function st_x(point) does not exist"), False),
        (Depth.RESTORE, load_error("psql", "new row violates partition constraint"), False),
        (Depth.RESTORE, load_error("psql", "invalid locale name"), False),
        (Depth.DRILL, replay_error(["PANIC:  could not fsync file: Invalid argument"], []), False),
        (Depth.DRILL, replay_error(["PANIC:  could not locate a valid checkpoint record"], []), True),
        (Depth.DRILL, replay_error(["PANIC:  could not write: No space left on device"], []), False),
        (Depth.DRILL, replay_error(['FATAL:  "root" execution is not permitted'], []), False),
        (Depth.DRILL, Corrupt("The WAL archive could not be replayed", reason=Reason.OBJECT_CORRUPT), False),
    ],
)
def test_only_a_fault_of_the_backup_is_recorded(store, depth, error, is_recorded):
    backup = add_backup(store, 0)
    with pytest.raises(type(error)), failed_checks.recording(store, backup, depth):
        raise error
    assert (failed_checks.read_failure(store, backup) is not None) == is_recorded
    assert str(error).encode() not in (store.get(catalog.check_key(backup)) or b"")


@pytest.mark.parametrize("wording", ["It violates check constraint.", "No space left on device.", NO_EVIDENCE])
@pytest.mark.parametrize(
    ("output", "is_bad"), [("violates check constraint", True), ("out of memory", False), ("unknown", False)]
)
def test_rewording_an_error_changes_no_verdict(store, wording, output, is_bad):
    backup = add_backup(store, 0)
    error = load_error("psql", output)
    error.args = (wording,)
    failed_checks.record_failure(store, backup, Depth.RESTORE, error)
    assert (failed_checks.read_failure(store, backup) is not None) == is_bad
    assert Result.from_json(failure(SPEC, error).to_json()).shows_bad_backup() == is_bad


@pytest.mark.parametrize(
    "output",
    [
        'ERROR:  could not extend file "base/5/16384": wrote only 4096 of 8192 bytes at block 7',
        'PANIC:  could not write to file "pg_wal/xlogtemp.7": No space left on device',
        "ERROR:  the volume has too little free space for this statement",
    ],
)
def test_full_target_is_no_damage(output):
    error = load_error("psql", output)
    assert (type(error), error.reason) == (Refused, Reason.NO_ROOM)


def test_only_a_check_of_the_same_depth_clears_a_failure(store):
    backup = add_backup(store, 0)
    fail_check(store, backup, Depth.DRILL)
    fail_check(store, backup, Depth.READ)
    for depth, remains in ((Depth.READ, True), (Depth.RESTORE, True), (Depth.DRILL, False)):
        failed_checks.record_success(store, backup, depth)
        assert (failed_checks.read_failure(store, backup) is not None) == remains


@pytest.mark.parametrize("record", [b"", b"[]", b'{"passed": false}'])
def test_a_damaged_record_counts_as_a_failure_until_the_backup_is_read(store, record):
    backup = add_backup(store, 0)
    store.put(catalog.check_key(backup), record)
    assert failed_checks.read_failure(store, backup) is not None
    failed_checks.record_success(store, backup, Depth.READ)
    assert failed_checks.read_failure(store, backup) is None


def test_a_deleted_backup_leaves_no_record(store):
    backup = add_backup(store, 0)
    fail_check(store, backup)
    catalog.delete_backup(store, backup)
    fail_check(store, backup)
    assert catalog.check_key(backup) not in object_keys(store)


def test_retention_and_deletion_keep_the_last_backup_that_passed(store):
    _, good, bad = (add_backup(store, days) for days in (9, 8, 7))
    fail_check(store, bad)
    assert expire.retain(store, (KEY,), Retention(count=1), None).frozen is not None
    expire.delete(store, [backup_ids(store)[-1]], (KEY,), allow_last_good=False)
    with pytest.raises(Refused) as refusal:
        expire.delete(store, [good.body.id], (KEY,), allow_last_good=False)
    assert refusal.value.reason == Reason.LAST_GOOD_BACKUP
    newest = add_backup(store, 0)
    assert expire.retain(store, (KEY,), Retention(count=2), None).deleted == ()
    assert set(expire.retain(store, (KEY,), Retention(count=1), None).deleted) == {good.body.id, bad.body.id}
    assert backup_ids(store) == [newest.body.id]


@given(st.lists(st.tuples(st.booleans(), st.booleans()), max_size=8), st.integers(1, 4))
def test_a_failed_check_never_makes_retention_delete_more(history, count):
    now = datetime(2026, 3, 1, tzinfo=UTC)

    def deleted(*, with_failures):
        facts = []
        for number, (failed, is_incremental) in enumerate(history):
            parent = facts[-1] if facts and is_incremental else None
            facts.append(
                BackupFact(
                    id=str(number),
                    finished=now - timedelta(days=9 - number),
                    good=True,
                    failed=with_failures and (failed or (parent is not None and parent.failed)),
                    parent=parent and parent.id,
                )
            )
        plan = plan_retention(facts, RetentionPolicy(count=count), now)
        assert not {f.id for f in facts if not f.failed} or any(f.id in plan.keep for f in facts if not f.failed)
        assert all(f.parent in plan.keep for f in facts if f.parent and f.id in plan.keep)
        return set(plan.delete)

    assert deleted(with_failures=True) <= deleted(with_failures=False)
