"""WAL expiry on real stores survives a kill at every step, and the retained backup replays to the last commit."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive import expire
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.decide.backup import wal_retention
from matriarch.decide.backup.wal_retention import WalRetentionStep
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name
from matriarch.repository import catalog
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    FETCHER_DIR,
    KEY,
    RESTORED_DIR,
    SEGMENT_NAME_LENGTH,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.interrupted_store import InterruptedStore, Killed
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup, physical_restore


def expire_with_kills(store: Store, window: timedelta | None = None) -> tuple[WalRetentionStep, tuple[str, ...]]:
    """Run one expiry step with a kill after each change. Return the last run's step and the files that it deleted.

    Only a deletion makes several changes, so only a deletion is restarted. The one change of any other step has been
    applied when the kill comes.
    """
    while True:
        planned = expire.plan_expiry(store, [KEY], window)
        interrupted = InterruptedStore(store, calls=1)
        try:
            action = expire.apply_expiry(interrupted, planned)  # type: ignore[arg-type]  # a store, by delegation
        except Killed:
            if planned.turn.step is WalRetentionStep.DELETE:
                continue
            return planned.turn.step, ()
        return action.step, action.gone


def test_old_wal_expires_and_the_retained_backup_replays_to_the_end(
    place: Path, store: StoreSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Follow one archive from its first backup through expiry and replay to the report of a lost segment."""
    # Setup: archive two backups, with three rows between them and two rows after the second.
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver)
    server.start()
    archiver.start()
    repository = archiver.store
    try:
        server.sql("CREATE TABLE marks (n int)")
        first_backup = physical_backup(repository, server, key=KEY)
        for n in range(3):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is stored")
        assert expire_with_kills(repository) == (WalRetentionStep.MARK, ()), (
            "only WAL before the first backup is marked"
        )
        second_backup = physical_backup(repository, server, key=KEY)
        for n in range(3, 5):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "the remaining WAL is stored")
    finally:
        archiver.stop()
        server.stop()
    assert first_backup.body.physical is not None
    assert second_backup.body.physical is not None
    before = restorable(repository, [KEY])
    assert [(reach.backup, reach.gap) for reach in before.recovery.reaches] == [
        (first_backup.body.id, ""),
        (second_backup.body.id, ""),
    ]
    second_reach = before.recovery.reaches[1]
    all_names = [stored.name.text for stored in read_listing(repository).files]

    # Delay: without the first backup more WAL expires, but the mark is too recent for a deletion.
    catalog.delete_backup(repository, first_backup.manifest)
    step, _ = expire_with_kills(repository)
    assert step is WalRetentionStep.WAIT
    monkeypatch.setattr(wal_retention, "DELETION_DELAY", timedelta(minutes=-1))  # S3 timestamps have whole seconds

    # Running backup: the mark is withdrawn, and nothing is deleted.
    repository.put(catalog.marker_key("abc"), b"{}")
    step, _ = expire_with_kills(repository)
    assert step is WalRetentionStep.UNMARK
    assert "is running" in (expire.plan_expiry(repository, [KEY], None).plan.frozen or "")
    repository.delete(catalog.marker_key("abc"))
    assert [stored.name.text for stored in read_listing(repository).files] == all_names

    # Recovery window: one day covers all WAL, so none expires.
    step, _ = expire_with_kills(repository, timedelta(days=1))
    assert step is WalRetentionStep.NOTHING

    # Deletion: one step marks the WAL before the second backup, and the next deletes it.
    step, _ = expire_with_kills(repository)
    assert step is WalRetentionStep.MARK
    expire_with_kills(repository)  # It is killed after each file, so the listing shows its result.
    first_needed_segment = segment_name(1, expire.plan_expiry(repository, [KEY], None).archive.backups[0].start)
    remaining = [stored.name.text for stored in read_listing(repository).files]
    assert remaining == [name for name in all_names if name[:SEGMENT_NAME_LENGTH] >= first_needed_segment]
    assert 3 <= len(remaining) < len(all_names)  # at least the backup's segment, and one for each later row

    # Cleanup: the mark is removed, unless the deletion's last restart has removed it already.
    step, _ = expire_with_kills(repository)
    assert step in (WalRetentionStep.UNMARK, WalRetentionStep.NOTHING)
    assert repository.get(expire.MARK) is None
    assert restorable(repository, [KEY]).recovery.reaches == (second_reach,)

    # Replay: the second backup and the remaining WAL restore all five rows.
    fetcher = archiver.fetch_mode(place / FETCHER_DIR, place / RESTORED_DIR / "data")
    fetch = fetcher.command("fetch", "--timeout", "30")
    physical_restore(repository, place / RESTORED_DIR / "data", keys=(KEY,), restore_command=fetch)
    with (place / RESTORED_DIR / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{place / RESTORED_DIR}'\narchive_mode = off\n")
    fetcher.start()
    restored = Postgres(place / RESTORED_DIR)
    try:
        restored.start()
        wait_until(lambda: restored.sql("SELECT NOT pg_is_in_recovery()") == [(True,)], "the recovery ends")
        assert restored.sql("SELECT n FROM marks ORDER BY n") == [(n,) for n in range(5)]
    finally:
        restored.stop()
        fetcher.stop()

    # Gap report: a lost segment is named, and the backup no longer reaches the end of the archive.
    last_lsn = second_reach.last - 1
    last_segment = segment_name(1, last_lsn)
    lost_segment = segment_name(1, last_lsn - SEGMENT_SIZE)
    last_key = next(stored.key for stored in read_listing(repository).files if stored.name.text == last_segment)
    lost_key = last_key.replace(last_segment, lost_segment)
    repository.delete(lost_key)
    (gap,) = restorable(repository, [KEY]).recovery.gaps
    assert f"{lost_segment} is missing" in gap
    assert format_lsn(second_reach.last) != format_lsn(restorable(repository, [KEY]).recovery.reaches[0].last)
