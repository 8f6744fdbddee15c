"""A cluster that was lost while it stored several files: a later one is there, and an earlier one never came."""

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
from tests.postgres.archive.archivebed import Archiver, archiving, ready, wait
from tests.postgres.archive.volumes import World, looked_at, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

pytestmark = pytest.mark.timeout(240)


def test_what_lies_before_the_hole_is_restored(place: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server = Postgres(place / "p").create()
    server.stop()
    archiver = Archiver.create(place / "a", StoreSpec(local=LocalStore(path=str(tmp_path))), server.folder / "data")
    archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        opened = physical_backup(archiver.store, server)
        files = []
        for n in range(5):
            server.sql(f"INSERT INTO marks VALUES ({n})")
            files += [row[0] for row in server.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")]
            server.sql("SELECT pg_switch_wal()")
        wait(lambda: not ready(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()
    end = format_lsn(segment_start(files[-1]) + SEGMENT_SIZE)
    world = World(place, archiver, opened, {}, WalPoint(timeline=1, lsn=end))
    store = archiver.store
    hole = files[3]
    victim = next(e.key for e in store.list("wal") if hole in e.key)
    whole = store.get(victim)
    assert whole is not None
    store.delete(victim)

    late = threading.Timer(2, store.put, (victim, whole))  # it was on its way
    late.start()
    checked = world.run(RecoveryTarget(kind="latest"), None)
    late.join()
    assert (checked.ok, checked.warnings) == (True, ()), checked.message
    store.delete(victim)

    monkeypatch.setattr(recovery_plan, "HOLE_WAIT", 0.0)
    assert world.run(RecoveryTarget(kind="latest"), None, written=world.ended).reason == Reason.WAL_MISSING, (
        "its source lives"
    )
    checked = world.run(RecoveryTarget(kind="latest"), None)
    assert checked.ok, checked.message
    assert f"{hole} is not in the archive" in checked.warnings[0]
    for moment in (RecoveryTarget(kind="latest"), RecoveryTarget(kind="lsn", value=format_lsn(segment_start(hole)))):
        volume = volume_in(place)
        done = world.run(moment, volume)
        assert done.ok, done.message
        assert looked_at(volume)[0] == [0, 1, 2]
        assert done.recover is not None
        assert hole in done.recover.not_restored if moment.kind == "latest" else not done.recover.not_restored
    assert files[4] in world.run(RecoveryTarget(), None).not_restored, "the latest backup, without its WAL"
    assert not world.run(RecoveryTarget(), None, backup=opened.body.id).not_restored

    for entry in list(store.list("wal")):
        if any(name in entry.key for name in files[4:]):
            store.delete(entry.key)
    assert world.run(RecoveryTarget(kind="latest"), volume_in(place)).recover.not_restored == ""
    monkeypatch.setattr(job_handlers, "await_archived", lambda *_: False)  # five minutes
    late_source = world.run(RecoveryTarget(kind="latest"), None, written=world.ended)
    assert late_source.reason == Reason.WAL_MISSING, "it has what the archive will get"
    assert "a target time" in late_source.message
    failed_over = world.run(RecoveryTarget(kind="latest"), None, written=WalPoint(timeline=2, lsn=end))
    assert failed_over.reason == Reason.WAL_MISSING, "also where the archive has nothing of its timeline yet"
