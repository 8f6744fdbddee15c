"""WAL that goes from real stores: killed at every step, and the backup that stays replays to the last commit."""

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
from tests.postgres.archive.archivebed import KEY, Archiver, archiving, ready, wait
from tests.postgres.archive.interrupted_store import Killed, Mortal
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup, physical_restore


def run(store: Store, window: timedelta | None = None) -> tuple[WalRetentionStep, tuple[str, ...]]:
    """One run, begun anew after a kill at each of its changes."""
    while True:
        looked = expire.plan_expiry(store, [KEY], window)
        try:
            turn = expire.apply_expiry(Mortal(store, 1), looked)  # type: ignore[arg-type]  # a store, by delegation
        except Killed:
            if looked.turn.step is WalRetentionStep.DELETE:
                continue
            return looked.turn.step, ()
        return turn.step, turn.gone


def test_old_wal_goes_and_the_backup_that_stays_replays_to_the_end(
    place: Path, store: StoreSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Postgres(place / "p").create()
    server.stop()
    archiver = Archiver.create(place / "a", store, server.folder / "data")
    archiving(server, archiver)
    server.start()
    archiver.start()
    where = archiver.store
    try:
        server.sql("CREATE TABLE marks (n int)")
        first = physical_backup(where, server, key=KEY)
        for n in range(3):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait(lambda: not ready(server), "all is stored")
        assert run(where) == (WalRetentionStep.MARK, ()), "only what lies before the first backup"
        second = physical_backup(where, server, key=KEY)
        for n in range(3, 5):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait(lambda: not ready(server), "the rest too")
    finally:
        archiver.stop()
        server.stop()
    assert first.body.physical is not None
    assert second.body.physical is not None
    before = restorable(where, [KEY])
    assert [(r.backup, r.gap) for r in before.recovery.reaches] == [(first.body.id, ""), (second.body.id, "")]
    of_second = before.recovery.reaches[1]
    names = [s.name.text for s in read_listing(where).files]

    # The mark is young; then a backup is running; then there is no doubt and time has passed.
    catalog.delete_backup(where, first.manifest)
    assert run(where)[0] is WalRetentionStep.WAIT
    monkeypatch.setattr(wal_retention, "WAIT", timedelta(minutes=-1))  # S3 tells whole seconds
    where.put(catalog.marker_key("abc"), b"{}")
    assert run(where)[0] is WalRetentionStep.UNMARK
    assert "is running" in (expire.plan_expiry(where, [KEY], None).plan.frozen or "")
    where.delete(catalog.marker_key("abc"))
    assert [s.name.text for s in read_listing(where).files] == names
    assert run(where, timedelta(days=1))[0] is WalRetentionStep.NOTHING  # the window has all of it
    assert run(where)[0] is WalRetentionStep.MARK
    run(where)
    begin = segment_name(1, expire.plan_expiry(where, [KEY], None).archive.backups[0].start)
    left = [s.name.text for s in read_listing(where).files]
    assert left == [n for n in names if n[:24] >= begin]
    assert 3 <= len(left) < len(names)
    assert run(where)[0] in (WalRetentionStep.UNMARK, WalRetentionStep.NOTHING)
    assert where.get(expire.MARK) is None
    assert restorable(where, [KEY]).recovery.reaches == (of_second,)

    fetcher = archiver.fetch_mode(place / "f", place / "r" / "data")
    fetch = fetcher.command("fetch", "--timeout", "30")
    physical_restore(where, place / "r" / "data", keys=(KEY,), restore_command=fetch)
    with (place / "r" / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{place / 'r'}'\narchive_mode = off\n")
    fetcher.start()
    restored = Postgres(place / "r")
    try:
        restored.start()
        wait(lambda: restored.sql("SELECT NOT pg_is_in_recovery()") == [(True,)], "the recovery ends")
        assert restored.sql("SELECT n FROM marks ORDER BY n") == [(n,) for n in range(5)]
    finally:
        restored.stop()
        fetcher.stop()
    # A segment that is lost is named.
    lost = next(s for s in read_listing(where).files if s.name.text == segment_name(1, of_second.last - 1))
    middle = segment_name(1, of_second.last - 1 - (1 << 24))
    where.delete(lost.key.replace(lost.name.text, middle))
    (gap,) = restorable(where, [KEY]).recovery.gaps
    assert f"{middle} is missing" in gap
    assert format_lsn(of_second.last) != format_lsn(restorable(where, [KEY]).recovery.reaches[0].last)
