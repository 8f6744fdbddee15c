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
from matriarch.postgres.lsn import format_lsn, segment_name
from matriarch.repository import catalog
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from tests.postgres.archive.archivebed import KEY, Archiver, configure_archiving, pending_wal_files, wait_until
from tests.postgres.archive.interrupted_store import InterruptedStore, Killed
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup, physical_restore


def run(store: Store, window: timedelta | None = None) -> tuple[WalRetentionStep, tuple[str, ...]]:
    """Run one expiry step, killing it after each change and restarting it until it is complete."""
    while True:
        planned = expire.plan_expiry(store, [KEY], window)
        try:
            turn = expire.apply_expiry(InterruptedStore(store, 1), planned)  # type: ignore[arg-type]  # a store, by delegation
        except Killed:
            if planned.turn.step is WalRetentionStep.DELETE:
                continue
            return planned.turn.step, ()
        return turn.step, turn.gone


def test_old_wal_expires_and_the_retained_backup_replays_to_the_end(
    place: Path, store: StoreSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Postgres(place / "p").create()
    server.stop()
    archiver = Archiver.create(place / "a", store, server.folder / "data")
    configure_archiving(server, archiver)
    server.start()
    archiver.start()
    repository = archiver.store
    try:
        server.sql("CREATE TABLE marks (n int)")
        first = physical_backup(repository, server, key=KEY)
        for n in range(3):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is stored")
        assert run(repository) == (WalRetentionStep.MARK, ()), "only WAL before the first backup is marked"
        second = physical_backup(repository, server, key=KEY)
        for n in range(3, 5):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "the remaining WAL is stored")
    finally:
        archiver.stop()
        server.stop()
    assert first.body.physical is not None
    assert second.body.physical is not None
    before = restorable(repository, [KEY])
    assert [(r.backup, r.gap) for r in before.recovery.reaches] == [(first.body.id, ""), (second.body.id, "")]
    second_reach = before.recovery.reaches[1]
    names = [s.name.text for s in read_listing(repository).files]

    # Nothing is deleted while the mark is recent or a backup is running. After that, the marked WAL is deleted.
    catalog.delete_backup(repository, first.manifest)
    assert run(repository)[0] is WalRetentionStep.WAIT
    monkeypatch.setattr(wal_retention, "DELETION_DELAY", timedelta(minutes=-1))  # S3 timestamps have whole seconds
    repository.put(catalog.marker_key("abc"), b"{}")
    assert run(repository)[0] is WalRetentionStep.UNMARK
    assert "is running" in (expire.plan_expiry(repository, [KEY], None).plan.frozen or "")
    repository.delete(catalog.marker_key("abc"))
    assert [s.name.text for s in read_listing(repository).files] == names
    assert run(repository, timedelta(days=1))[0] is WalRetentionStep.NOTHING  # the window covers all WAL
    assert run(repository)[0] is WalRetentionStep.MARK
    run(repository)
    begin = segment_name(1, expire.plan_expiry(repository, [KEY], None).archive.backups[0].start)
    remaining = [s.name.text for s in read_listing(repository).files]
    assert remaining == [n for n in names if n[:24] >= begin]
    assert 3 <= len(remaining) < len(names)
    assert run(repository)[0] in (WalRetentionStep.UNMARK, WalRetentionStep.NOTHING)
    assert repository.get(expire.MARK) is None
    assert restorable(repository, [KEY]).recovery.reaches == (second_reach,)

    fetcher = archiver.fetch_mode(place / "f", place / "r" / "data")
    fetch = fetcher.command("fetch", "--timeout", "30")
    physical_restore(repository, place / "r" / "data", keys=(KEY,), restore_command=fetch)
    with (place / "r" / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{place / 'r'}'\narchive_mode = off\n")
    fetcher.start()
    restored = Postgres(place / "r")
    try:
        restored.start()
        wait_until(lambda: restored.sql("SELECT NOT pg_is_in_recovery()") == [(True,)], "the recovery ends")
        assert restored.sql("SELECT n FROM marks ORDER BY n") == [(n,) for n in range(5)]
    finally:
        restored.stop()
        fetcher.stop()
    # The gap report names a lost segment.
    lost = next(s for s in read_listing(repository).files if s.name.text == segment_name(1, second_reach.last - 1))
    middle = segment_name(1, second_reach.last - 1 - (1 << 24))
    repository.delete(lost.key.replace(lost.name.text, middle))
    (gap,) = restorable(repository, [KEY]).recovery.gaps
    assert f"{middle} is missing" in gap
    assert format_lsn(second_reach.last) != format_lsn(restorable(repository, [KEY]).recovery.reaches[0].last)
