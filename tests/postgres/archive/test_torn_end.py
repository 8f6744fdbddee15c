"""Recovery of a cluster that was lost during parallel uploads: a later segment is archived, an earlier one is not."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from matriarch.backup.postgresql.recovery import job_handlers
from matriarch.backup.postgresql.recovery import plan as recovery_plan
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import RecoveryTarget, WalPoint
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_start
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import World, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

pytestmark = pytest.mark.timeout(240)


def test_recovery_restores_up_to_a_gap_at_the_end_of_the_archive(
    place: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Archive five segments with one row each.
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(
        place / ARCHIVER_DIR, StoreSpec(local=LocalStore(path=str(tmp_path))), server.folder / "data"
    )
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        backup = physical_backup(archiver.store, server)
        segments = []
        for n in range(5):
            server.sql(f"INSERT INTO marks VALUES ({n})")
            segments += [row[0] for row in server.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")]
            server.sql("SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()

    # Remove the segment of row 3.
    end = format_lsn(segment_start(segments[-1]) + SEGMENT_SIZE)
    world = World(place, archiver, backup, {}, WalPoint(timeline=1, lsn=end))
    store = archiver.store
    missing_segment = segments[3]
    missing_key = next(e.key for e in store.list("wal") if missing_segment in e.key)
    original = store.get(missing_key)
    assert original is not None
    store.delete(missing_key)

    # The check waits for a segment that arrives late.
    late_upload = threading.Timer(2, store.put, (missing_key, original))  # an upload that was still in flight
    late_upload.start()
    checked = world.run(RecoveryTarget(kind="latest"), None)
    late_upload.join()
    assert (checked.ok, checked.warnings) == (True, ()), checked.message
    store.delete(missing_key)

    # If it never arrives, only a lost source makes the gap acceptable, with a warning.
    monkeypatch.setattr(recovery_plan, "GAP_WAIT", 0.0)
    assert world.run(RecoveryTarget(kind="latest"), None, written=world.ended).reason == Reason.WAL_MISSING, (
        "a gap is an error while the source is running"
    )
    checked = world.run(RecoveryTarget(kind="latest"), None)
    assert checked.ok, checked.message
    assert f"{missing_segment} is not in the archive" in checked.warnings[0]

    # Recoveries end before the gap. Only a request for the latest data reports what was not restored.
    for target in (
        RecoveryTarget(kind="latest"),
        RecoveryTarget(kind="lsn", value=format_lsn(segment_start(missing_segment))),
    ):
        volume = volume_in(place)
        result = world.run(target, volume)
        assert result.ok, result.message
        assert inspect_volume(volume)[0] == [0, 1, 2]
        assert result.recover is not None
        assert (
            missing_segment in result.recover.not_restored
            if target.kind == "latest"
            else not result.recover.not_restored
        )
    assert segments[4] in world.run(RecoveryTarget(), None).not_restored, "the latest backup, without its WAL"
    assert not world.run(RecoveryTarget(), None, backup=backup.body.id).not_restored

    # Without the later segment, the archive simply ends and has no gap.
    for entry in list(store.list("wal")):
        if any(name in entry.key for name in segments[4:]):
            store.delete(entry.key)
    assert world.run(RecoveryTarget(kind="latest"), volume_in(place)).recover.not_restored == ""

    # That is still too early if the source reports more WAL.
    monkeypatch.setattr(job_handlers, "await_archived", lambda *_: False)  # skip a wait of five minutes
    late_source = world.run(RecoveryTarget(kind="latest"), None, written=world.ended)
    assert late_source.reason == Reason.WAL_MISSING, "the source has WAL that is not archived yet"
    assert "a target time" in late_source.message
    failed_over = world.run(RecoveryTarget(kind="latest"), None, written=WalPoint(timeline=2, lsn=end))
    assert failed_over.reason == Reason.WAL_MISSING, "the source's new timeline is not archived yet"
