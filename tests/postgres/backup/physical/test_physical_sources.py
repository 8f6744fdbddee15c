"""Physical backups with standbys, promotions, bad pages, wrong data directories and kills."""

from __future__ import annotations

import asyncio
import os
import random
import re
import signal
import subprocess
import sys
import threading
import time
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.basebackup import backup as engine
from matriarch.backup.postgresql.basebackup import wal
from matriarch.backup.postgresql.basebackup.exclude import relation
from matriarch.backup.postgresql.basebackup.pack_reader import PackReader
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE, check
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository import catalog
from matriarch.repository.inventory import read_inventory
from tests.postgres.backup.bed import KEY, Postgres, keys_in, local_store
from tests.postgres.backup.physbed import (
    amcheck,
    background_writes,
    physical_backup,
    physical_restore,
    start_restored_server,
)
from tests.postgres.backup.timing import wait_for

pytestmark = pytest.mark.usefixtures("reader")


def test_backup_of_a_standby_under_load_is_consistent(source: Postgres, workdir: Path, tmp_path: Path) -> None:
    store = local_store(tmp_path / "store")
    standby = source.clone(workdir / "standby")
    try:
        # Our replicas use this setting. Without it, and with no standby delay, every row cleanup cancels a query.
        standby.sql("ALTER SYSTEM SET hot_standby_feedback = on", "SELECT pg_reload_conf()")
        with background_writes(source) as acknowledged:
            while len(acknowledged) < 30:
                time.sleep(0.05)
            opened = physical_backup(store, standby)
        assert opened.body.origin.source == "standby"
        physical_restore(store, workdir / "r1" / "data", target="immediate")
        server = start_restored_server(workdir / "r1")
        try:
            ids = [r[0] for r in server.sql("SELECT id FROM ledger ORDER BY id")]
            assert ids == list(range(1, len(ids) + 1))
            amcheck(server)
        finally:
            server.stop()
        with pytest.raises(Refused, match="not the data directory"):
            physical_backup(store, standby, pgdata=source.folder / "data")
    finally:
        standby.stop()


def test_promotion_during_a_physical_backup_fails_it(
    source: Postgres, workdir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = local_store(tmp_path / "store")
    standby = source.clone(workdir / "promoted")
    read = engine.read_control

    def promoting(pgdata):
        standby.sql("SELECT pg_promote(true, 60)")
        return read(pgdata)

    monkeypatch.setattr(engine, "read_control", promoting)
    try:
        with pytest.raises(Unavailable, match="promoted") as error:
            physical_backup(store, standby)
        assert error.value.reason == Reason.SOURCE_CHANGED
        assert keys_in(store) == []
        assert keys_in(store, "physical") == []
        # The next backup is on the new timeline, and includes its history file.
        monkeypatch.undo()
        opened = physical_backup(store, standby)
        assert opened.body.physical is not None
        assert opened.body.physical.wal[0] == "00000002.history"
        physical_restore(store, workdir / "r2" / "data")
        start_restored_server(workdir / "r2").stop()
    finally:
        standby.stop()


def test_replica_can_be_backed_up_after_following_a_new_primary(
    source: Postgres, workdir: Path, tmp_path: Path
) -> None:
    """Its last checkpoint lies in the new timeline's first segment, which begins as a copy of the old one's."""
    store = local_store(tmp_path / "store")
    new_primary = source.clone(workdir / "heir")
    replica = source.clone(workdir / "replica")
    try:
        source.sql("CREATE TABLE kept AS SELECT generate_series(1, 100) AS i")
        source.stop()
        new_primary.sql("SELECT pg_promote(true, 60)")
        replica.sql(
            f"ALTER SYSTEM SET primary_conninfo = 'host={new_primary.folder} user=postgres'", "SELECT pg_reload_conf()"
        )
        new_primary.sql("CREATE TABLE since AS SELECT generate_series(1, 50) AS i")
        wait_for(replica, new_primary)
        checkpoint = threading.Timer(3, new_primary.sql, ["CHECKPOINT"])  # a timed checkpoint would take minutes
        checkpoint.start()
        opened = physical_backup(store, replica)
        checkpoint.join()
        assert opened.body.physical is not None
        assert (opened.body.origin.source, opened.body.physical.timeline) == ("standby", 2)
        physical_restore(store, workdir / "followed" / "data")
        server = start_restored_server(workdir / "followed")
        try:
            assert server.sql("SELECT count(*) FROM kept") == [(100,)]
            assert server.sql("SELECT count(*) FROM since") == [(50,)]
        finally:
            server.stop()
    finally:
        replica.stop()
        new_primary.stop()
        source.start()
        source.sql("DROP TABLE IF EXISTS kept")


def test_backup_includes_all_rows_that_were_visible_on_the_standby(
    source: Postgres, workdir: Path, tmp_path: Path
) -> None:
    """The standby is a killed primary. It follows the new primary, which has not completed a checkpoint yet."""
    store = local_store(tmp_path / "store")
    old = source.clone(workdir / "old")
    old.sql("SELECT pg_promote(true, 60)", "CHECKPOINT")
    new_primary = old.clone(workdir / "next")
    try:
        # Dirty pages make the new primary's first checkpoint slow, as in a busy cluster.
        old.sql("CREATE TABLE filler AS SELECT repeat('x', 2000) FROM generate_series(1, 8000)")
        wait_for(new_primary, old)
        old.stop(signal.SIGKILL)
        new_primary.sql("SELECT pg_promote(true, 60)", "CREATE TABLE shown AS SELECT generate_series(1, 10) AS i")
        (old.folder / "data" / "standby.signal").touch()
        with (old.folder / "data" / "postgresql.auto.conf").open("a") as file:
            file.write(f"primary_conninfo = 'host={new_primary.folder} user=postgres'\n")
        (old.folder / "data" / "postmaster.pid").unlink(missing_ok=True)
        old.start()
        wait_for(old, new_primary)
        assert old.sql("SELECT count(*) FROM shown") == [(10,)]
        checkpoint = threading.Timer(3, new_primary.sql, ["CHECKPOINT"])
        checkpoint.start()
        opened = physical_backup(store, old)
        checkpoint.join()
        assert opened.body.physical is not None
        assert opened.body.physical.timeline == 3
        physical_restore(store, workdir / "shown" / "data")
        server = start_restored_server(workdir / "shown")
        try:
            assert server.sql("SELECT count(*) FROM shown") == [(10,)]
        finally:
            server.stop()
    finally:
        old.stop()
        new_primary.stop()


def test_timeline_switch_of_the_replica_fails_the_backup(
    source: Postgres, workdir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica switches by a reload, so the backup's session survives and pg_control has the old timeline."""
    store = local_store(tmp_path / "store")
    old = source.clone(workdir / "first")
    old.sql("SELECT pg_promote(true, 60)", "CHECKPOINT")
    new_primary = old.clone(workdir / "second")
    replica = old.clone(workdir / "reader")
    old.sql("CREATE TABLE filler AS SELECT generate_series(1, 100) AS i")  # the fork is within a segment that both have
    read = engine.read_control

    def failing_over(pgdata):
        wait_for(new_primary, old)
        old.stop(signal.SIGKILL)
        new_primary.sql("SELECT pg_promote(true, 60)")
        replica.sql(
            f"ALTER SYSTEM SET primary_conninfo = 'host={new_primary.folder} user=postgres'", "SELECT pg_reload_conf()"
        )
        new_primary.sql("CREATE TABLE since AS SELECT generate_series(1, 50) AS i")
        wait_for(replica, new_primary)
        return read(pgdata)

    monkeypatch.setattr(engine, "read_control", failing_over)
    try:
        with pytest.raises(Unavailable, match="from timeline 2 to 3") as error:
            physical_backup(store, replica)
        assert error.value.reason == Reason.SOURCE_CHANGED
        assert keys_in(store, "physical", "manifests") == []
    finally:
        replica.stop()
        new_primary.stop()


def test_missing_wal_at_the_end_leaves_no_backup(
    source: Postgres, workdir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The missing file is the first or last segment that replay needs, or the timeline's history file."""
    store = local_store(tmp_path / "store")
    end = engine.end
    hidden = tmp_path / "away"
    server = source.clone(workdir / "lacking")
    lost = Path()

    async def losing(which: str, session: Any, begun: Any, pgdata: Any) -> Any:
        nonlocal lost
        await asyncio.to_thread(server.sql, "SELECT pg_switch_wal()", "CREATE TABLE more ()", "DROP TABLE more")
        ended = await end(session, begun, pgdata)
        first, *_, last = wal.segments(2, begun.start_lsn, ended.stop_lsn, begun.segment_size)
        lost = server.folder / "data" / "pg_wal" / {"first": first, "last": last}.get(which, which)
        lost.rename(hidden)
        return ended

    try:
        server.sql("SELECT pg_promote(true, 60)", "CHECKPOINT")
        for which in ("first", "last", "00000002.history"):
            monkeypatch.setattr(engine, "end", partial(losing, which))
            with pytest.raises(Unavailable) as error:
                physical_backup(store, server)
            assert f"cannot use the WAL file {lost.name}:" in str(error.value)
            assert keys_in(store, "physical", "manifests") == []
            hidden.rename(lost)
    finally:
        server.stop()


def test_cancellation_after_the_manifest_keeps_the_backup(
    source: Postgres, workdir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = local_store(tmp_path / "store")
    complete = engine.complete

    def ended(*args: Any, **options: Any) -> Any:
        complete(*args, **options)
        raise asyncio.CancelledError

    monkeypatch.setattr(engine, "complete", ended)
    with pytest.raises(asyncio.CancelledError):
        physical_backup(store, source)
    (manifest,) = catalog.read_catalog(store).manifests
    assert catalog.is_complete(store, manifest)
    physical_restore(store, workdir / "ended" / "data")


def test_page_check_agrees_with_pg_checksums(source: Postgres, workdir: Path, tmp_path: Path) -> None:
    """Both check every page of a stopped server, before and after one byte is changed."""
    store = local_store(tmp_path / "store")
    physical_backup(store, source)
    physical_restore(store, workdir / "r3" / "data")
    start_restored_server(workdir / "r3").stop()
    data = workdir / "r3" / "data"
    assert (bad_pages(data), pg_checksums(data)) == (0, 0)
    victim = max(data.glob("base/*/[1-9]*"), key=lambda p: p.stat().st_size)
    with victim.open("r+b") as file:
        file.seek(2 * PAGE + 5000)
        byte = file.read(1)[0]
        file.seek(2 * PAGE + 5000)
        file.write(bytes([byte ^ 1]))
    assert (bad_pages(data), pg_checksums(data)) == (1, 1)


def bad_pages(data: Path) -> int:
    count = pages = 0
    for path in (p for p in data.rglob("*") if p.is_file() and relation(str(p.relative_to(data)))):
        original = path.read_bytes()
        found = check(original, range(len(original) // PAGE), 1 << 63)
        count = count + len(found.bad)
        pages = pages + found.pages
    assert pages > 1000
    return count


def pg_checksums(data: Path) -> int:
    found = subprocess.run(["pg_checksums", "--check", "-D", str(data)], capture_output=True, text=True, check=False)
    (count,) = re.findall(r"Bad checksums: *(\d+)", found.stdout)
    return int(count)


@pytest.mark.parametrize("offset", [3 * PAGE + 4000, 5 * PAGE + 8, 7 * PAGE + 14])
def test_a_bad_page_makes_the_backup_suspect(source: Postgres, workdir: Path, tmp_path: Path, offset: int) -> None:
    store = local_store(tmp_path / "store")
    good = physical_backup(store, source)
    source.sql("CREATE TABLE broken AS SELECT g, md5(g::text) AS t FROM generate_series(1, 10000) g", "CHECKPOINT")
    (name,) = source.sql("SELECT pg_relation_filepath('broken')")[0]
    with (source.folder / "data" / name).open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 0xFF]))
    try:
        opened = physical_backup(store, source)
    finally:
        source.sql("DROP TABLE broken")
    assert opened.body.suspect
    assert any(name in w and f"block {offset // PAGE}" in w for w in opened.body.warnings)
    facts = {backup.id: backup.is_good for backup in read_inventory(store, [KEY]).backups}
    assert facts == {good.body.id: True, opened.body.id: False}
    with pytest.raises(Refused, match="Suspect") as error:
        physical_restore(store, tmp_path / "data")
    assert error.value.reason == Reason.SUSPECT
    physical_restore(store, tmp_path / "data", accept_suspect=True)


def test_tablespaces_are_refused(source: Postgres, workdir: Path, tmp_path: Path) -> None:
    (workdir / "space").mkdir()
    source.sql(f"CREATE TABLESPACE space LOCATION '{workdir}/space'")
    try:
        with pytest.raises(Refused, match="tablespace"):
            physical_backup(local_store(tmp_path / "store"), source)
    finally:
        source.sql("DROP TABLESPACE space")


def test_failed_backup_leaves_no_slot_or_objects(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = local_store(tmp_path / "store")

    def broken(*_: Any, **__: Any) -> Any:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(PackReader, "read", broken)
    with pytest.raises(Unavailable, match="No space"):
        physical_backup(store, source)
    for _ in range(50):
        if source.sql("SELECT count(*) FROM pg_replication_slots") == [(0,)]:
            break
        time.sleep(0.1)
    assert source.sql("SELECT count(*) FROM pg_replication_slots") == [(0,)]
    assert keys_in(store, "physical", "manifests", "running") == []


_CHILD = """
import asyncio, sys
from pathlib import Path
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.physbed import physical_request
from matriarch.backup.postgresql.basebackup import backup
asyncio.run(backup.backup(physical_request(local_store(Path(sys.argv[2])), Postgres(Path(sys.argv[1])))))
"""


def test_random_kills_leave_only_restorable_backups(source: Postgres, tmp_path: Path) -> None:
    """After SIGKILL, every backup with a manifest restores, and the sweeper removes all other objects."""
    folder = tmp_path / "store"
    rng = random.Random(7)
    command = [sys.executable, "-c", _CHILD, str(source.folder), str(folder)]
    environment = {**os.environ, "PYTHONPATH": "operator:."}
    began = time.monotonic()
    subprocess.run(command, env=environment, check=True)
    duration = time.monotonic() - began
    for _ in range(10):
        child = subprocess.Popen(command, env=environment)
        timer = threading.Timer(rng.uniform(0.3, 1.0) * duration, lambda c=child: c.send_signal(signal.SIGKILL))  # type: ignore[misc]
        timer.start()
        child.wait()
        timer.cancel()
    store = local_store(folder)
    store_catalog = catalog.read_catalog(store)
    assert store_catalog.broken == ()
    for number, manifest in enumerate(store_catalog.manifests):
        assert catalog.is_complete(store, manifest)
        physical_restore(store, tmp_path / f"r{number}", backup=manifest.body.id)
    # Leftovers are deleted once their markers are old.
    old = time.time() - timedelta(days=1).total_seconds()
    for path in folder.rglob("*"):
        if path.is_file():
            os.utime(path, (old, old))
    catalog.sweep(store)
    owners = {k.split("/")[1] for k in keys_in(store, "physical")}
    assert owners == {m.body.id for m in store_catalog.manifests}
    assert list(store.unfinished()) == []
    assert keys_in(store, "running") == []
