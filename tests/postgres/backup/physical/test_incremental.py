"""Incremental physical backups of a real server: restored chains, fallbacks to a full backup, and refusals."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.basebackup import wal_summaries
from matriarch.backup.postgresql.basebackup.files.volume import VolumeDirectory
from matriarch.backup.postgresql.recovery import unpacking
from matriarch.backup.postgresql.wal_archive import expire as wal_expire
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoveryTarget, VerifyTask
from matriarch.postgres.lsn import parse_lsn
from matriarch.repository import catalog, expire, lineage
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import read_inventory
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.spec import LocalStore, Retention, StoreSpec
from matriarch.repository.stores.base import Store
from tests.postgres.backup.bed import CLUSTER, KEY, Postgres, keys_in, local_store, s3_store
from tests.postgres.backup.incrbed import (
    Workload,
    assert_checksums_valid,
    incremental_backup,
    logged_content,
    set_summarize_wal,
)
from tests.postgres.backup.physbed import amcheck, background_writes, physical_restore, start_restored_server

pytestmark = pytest.mark.usefixtures("reader")


@pytest.fixture
def server(tools: Path, workdir: Path) -> Iterator[Postgres]:
    """A server with WAL summaries enabled."""
    server = Postgres(workdir / "incr")
    try:
        server.create()
        set_summarize_wal(server)
        server.sql("CHECKPOINT")
        yield server
    finally:
        server.stop()


@pytest.fixture
def folder(short_folder: Path) -> Iterator[Path]:
    path = short_folder / f"i{time.monotonic_ns() % 10**10}"
    yield path
    shutil.rmtree(path, ignore_errors=True)


def pack_bytes(opened: OpenedManifest) -> int:
    """Return the size of the data in the backup's packs."""
    return opened.body.size


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_random_workload_is_restored_from_its_chain(server: Postgres, folder: Path, tmp_path: Path, seed: int) -> None:
    store = local_store(tmp_path / "store")
    work = Workload(server, seed)
    work.steps(25)
    full, _ = incremental_backup(store, server)
    snapshots = []
    for number in range(1, 4):
        work.steps(12)
        opened, info = incremental_backup(store, server)
        assert (info.type, info.because, info.increments) == ("incremental", None, number)
        assert pack_bytes(opened) < pack_bytes(full)
        snapshots.append((opened, logged_content(server)))
    for number, (opened, expected) in enumerate(snapshots):
        destination = folder / str(number)
        physical_restore(store, destination / "data", backup=opened.body.id)
        restored = start_restored_server(destination)
        try:
            assert logged_content(restored) == expected
            amcheck(restored)
        finally:
            restored.stop()
        assert_checksums_valid(destination / "data")
    for name in work.databases:
        server.sql(f"DROP DATABASE {name}")
    for table in work.tables:
        server.sql(f"DROP TABLE {table} CASCADE")


@pytest.mark.core
def test_chain_taken_under_load_restores_from_s3(
    server: Postgres, s3server: S3Server, folder: Path, tmp_path: Path
) -> None:
    store = s3_store(s3server, "backups", tmp_path / "c", prefix=f"incremental-{tmp_path.name}")
    server.sql("CREATE TABLE quiet AS SELECT g AS id, repeat(md5(g::text), 8) FROM generate_series(1, 60000) g")
    try:
        with background_writes(server) as acknowledged:
            full, info = incremental_backup(store, server)
            assert (info.type, info.because) == ("full", "There is no physical backup in the store to build on.")
            while len(acknowledged) < 200:
                time.sleep(0.05)
            first, _ = incremental_backup(store, server)
            before = len(acknowledged)
            second, info = incremental_backup(store, server)
        assert (info.parent, info.full, info.increments) == (first.body.id, full.body.id, 2)
        assert second.body.physical is not None
        assert second.body.physical.pages == "passed"
        # The increment omits the quiet table and the catalogs. The full backup is no baseline, because the table under
        # load has grown since.
        assert pack_bytes(second) < info.whole_size - (30 << 20)
        assert keys_in(store, "running") == []
        below = unpacking.verify(store, second, ProgressTracker(), StopFlag(), keys=(KEY,))
        assert below == (first.body.name, full.body.name)
        physical_restore(store, folder / "data")
        restored = start_restored_server(folder)
        try:
            ids = [r[0] for r in restored.sql("SELECT id FROM ledger ORDER BY id")]
            assert ids == list(range(1, len(ids) + 1))
            assert len(ids) >= before
            assert restored.sql("SELECT count(*), sum(id) FROM quiet") == server.sql(
                "SELECT count(*), sum(id) FROM quiet"
            )
            amcheck(restored)
        finally:
            restored.stop()
        assert_checksums_valid(folder / "data")
    finally:
        server.sql("DROP TABLE IF EXISTS quiet, ledger")


def test_changes_recorded_only_as_limit_blocks_are_restored(server: Postgres, folder: Path, tmp_path: Path) -> None:
    """A database is dropped and recreated by file copy with its old OID, and a table shrinks and grows again."""
    store = local_store(tmp_path / "store")
    wide = "SELECT g AS id, repeat(md5((g * {0})::text), 20) AS t FROM generate_series(1, 4000) g"
    server.sql("CREATE DATABASE one")
    server.sql(f"CREATE TABLE held AS {wide.format(1)}", database="one")
    server.sql("CREATE DATABASE two TEMPLATE one STRATEGY file_copy")
    server.sql(
        "UPDATE held SET t = reverse(t)", "VACUUM FULL held", "UPDATE held SET t = 'two' WHERE id < 9", database="two"
    )
    server.sql("CREATE DATABASE three OID 77777 TEMPLATE two STRATEGY file_copy")
    server.sql("UPDATE held SET t = 'three'", database="three")
    server.sql(f"CREATE TABLE waves AS {wide.format(3)}", "CREATE INDEX ON waves (id)", "VACUUM waves")
    try:
        incremental_backup(store, server)
        path = server.sql("SELECT pg_relation_filepath('held')", database="three")
        server.sql("DROP DATABASE three", "CREATE DATABASE three OID 77777 TEMPLATE two STRATEGY file_copy")
        assert server.sql("SELECT pg_relation_filepath('held')", database="three") == path  # the same file, other rows
        server.sql(
            "DELETE FROM waves WHERE id > 100",
            "VACUUM waves",
            "INSERT INTO waves SELECT -id, t FROM waves",
            "INSERT INTO waves SELECT g, 'again' FROM generate_series(5000, 9000) g",
            "DELETE FROM waves WHERE id > 8000",
        )
        _, info = incremental_backup(store, server)
        assert info.type == "incremental"
        expected = logged_content(server)
        count = ["SET enable_seqscan = off", "SELECT count(id), sum(id) FROM waves"]
        physical_restore(store, folder / "data")
        restored = start_restored_server(folder)
        try:
            assert logged_content(restored) == expected
            assert restored.sql(*count) == server.sql(*count)
            amcheck(restored)
        finally:
            restored.stop()
        assert_checksums_valid(folder / "data")
    finally:
        server.sql(*(f"DROP DATABASE IF EXISTS {name}" for name in ("three", "two", "one")), "DROP TABLE waves")


@pytest.fixture
def chain(server: Postgres, tmp_path: Path) -> Iterator[tuple[Store, list[OpenedManifest]]]:
    """A full backup and two increments."""
    store = local_store(tmp_path / "store")
    server.sql("CREATE TABLE c AS SELECT g AS id, md5(g::text) AS t FROM generate_series(1, 5000) g")
    backups = []
    for n in range(3):
        server.sql(f"UPDATE c SET t = 'n{n}' WHERE id % 50 = {n}")
        backups.append(incremental_backup(store, server)[0])
    yield store, backups
    server.sql("DROP TABLE c")


def pack_of(folder: Path, backup: OpenedManifest, number: int = 0) -> Path:
    return sorted((folder / "store" / "physical" / backup.body.id).glob("*.pack.*"))[number]


@pytest.mark.parametrize(
    "damage", ["manifest gone", "manifest altered", "map gone", "map altered", "pack gone", "pack cut"]
)
@pytest.mark.parametrize("link", [0, 1])
def test_a_chain_with_a_broken_link_is_refused_before_anything_is_changed(
    chain: tuple[Store, list[OpenedManifest]], tmp_path: Path, damage: str, link: int
) -> None:
    store, backups = chain
    file = {
        "manifest": tmp_path / "store" / backups[link].manifest.key,
        "map": tmp_path / "store" / backups[link].body.object.path,
        "pack": pack_of(tmp_path, backups[link]),
    }[damage.partition(" ")[0]]
    content = file.read_bytes()
    file.unlink()
    if damage.endswith("altered"):
        file.write_bytes(content[:-9] + bytes([content[-9] ^ 1]) + content[-8:])
    elif damage.endswith("cut"):
        file.write_bytes(content[:-1])
    with pytest.raises((Corrupt, Refused), match=backups[link].body.id):
        physical_restore(store, tmp_path / "new", backup=backups[2].body.id)
    assert not (tmp_path / "new").exists()
    with pytest.raises((Corrupt, Refused), match=backups[link].body.id):
        unpacking.verify(store, backups[2], ProgressTracker(), StopFlag(), keys=(KEY,))
    found = run_verify_job(tmp_path / "store", tmp_path / "keys", backups[2])
    assert not found.ok
    assert backups[link].body.id in found.message
    if damage != "map altered":  # that is detected only when the map is read
        assert backups[2].body.id in {b.id for b in read_inventory(store, [KEY]).backups if b.defects}
        assert not any(
            f.good for f in wal_expire.plan_expiry(store, [KEY], None).archive.backups if f.id == backups[2].body.id
        )
    plan = expire.plan(store, read_inventory(store, [KEY]), Retention(count=1))
    assert plan.delete == () or backups[0].body.id not in plan.delete


def run_verify_job(store: Path, keys: Path, backup: OpenedManifest) -> Result:
    """Run the verification Job that precedes a restore."""
    keys.mkdir()
    (keys / "k").write_bytes(KEY.secret)
    task = VerifyTask(backup=backup.body.file, method="physical", moment=RecoveryTarget())
    store_spec = StoreSpec(local=LocalStore(path=str(store)))
    spec = JobSpec(task="verify", cluster=CLUSTER, store=store_spec, keys=("k",), verify=task)
    return asyncio.run(Job(spec, str(keys)).run())


def test_restore_of_an_increment_needs_space_for_the_whole_database(
    chain: tuple[Store, list[OpenedManifest]], tmp_path: Path
) -> None:
    _, backups = chain
    found = run_verify_job(tmp_path / "store", tmp_path / "keys", backups[2])
    assert found.backup is not None, found.message
    assert found.backup.size == backups[2].body.restored_size > 2 * backups[2].body.size


def test_corrupt_parent_pack_fails_the_restore_and_leaves_no_directory(
    chain: tuple[Store, list[OpenedManifest]], tmp_path: Path
) -> None:
    store, backups = chain
    file = pack_of(tmp_path, backups[0])
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.chmod(0o600)
    file.write_bytes(content)
    with pytest.raises(Corrupt, match=backups[0].body.id):
        physical_restore(store, tmp_path / "new", backup=backups[2].body.id)
    assert not (tmp_path / "new").exists()
    with pytest.raises(Corrupt, match=backups[0].body.id):
        unpacking.verify(store, backups[2], ProgressTracker(), StopFlag(), keys=(KEY,))


def test_replaced_parent_manifest_is_refused(chain: tuple[Store, list[OpenedManifest]], tmp_path: Path) -> None:
    """The replacement has the parent's name, is intact, and is signed with the same key."""
    from matriarch.repository.manifest import write

    store, backups = chain
    other = write(replace(backups[1].body, rows=7), backups[1].details, backups[1].dek)
    store.delete(other.key)
    store.put(other.key, other.raw)
    with pytest.raises(Corrupt, match="whose manifest has been replaced"):
        physical_restore(store, tmp_path / "new", backup=backups[2].body.id)
    assert not (tmp_path / "new").exists()


def test_a_parent_is_not_deleted_before_its_increments(chain: tuple[Store, list[OpenedManifest]]) -> None:
    store, backups = chain
    ids = [m.body.id for m in backups]
    with pytest.raises(Refused, match="depends on") as error:
        expire.delete(store, [ids[0]], [KEY], allow_last_good=True)
    assert error.value.reason == Reason.NEEDED_BY_INCREMENT
    with pytest.raises(Refused, match="depends on"):
        lineage.delete(store, backups[1].manifest)
    assert keys_in(store, "tombstones") == []
    assert expire.retain(store, [KEY], Retention(count=1), None).deleted == ()  # the newest one needs all of them
    # The marker of a running incremental backup protects its parent from the start.
    store.put(catalog.marker_key("running1"), f'{{"attempt":"x","parent":"{ids[2]}"}}'.encode())
    with pytest.raises(Refused, match="running1"):
        lineage.delete(store, backups[2].manifest)
    store.delete(catalog.marker_key("running1"))
    assert expire.delete(store, ids, [KEY], allow_last_good=True) == (ids[2], ids[1], ids[0])
    assert keys_in(store, "physical", "manifests") == []


def test_backup_being_deleted_is_not_used_as_a_parent(
    chain: tuple[Store, list[OpenedManifest]], server: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The tombstone appears before the parent is chosen, just after that, or at the end of the backup."""
    from matriarch.backup.postgresql.basebackup import backup as engine
    from matriarch.common.errors import Unavailable

    store, backups = chain
    tombstone = catalog.tombstone_key(backups[2].manifest)
    store.put(tombstone, backups[2].manifest.raw)
    _, info = incremental_backup(store, server)
    assert info.parent == backups[1].body.id  # an older backup without a tombstone
    store.delete(tombstone)
    newest = catalog.read_catalog(store).manifests[0]

    def with_tombstone(original: object) -> object:
        def late(*args: object, **more: object) -> object:
            store.put(catalog.tombstone_key(newest), catalog.load_full_manifest(store, newest).raw)
            return original(*args, **more)  # type: ignore[operator]  # the engine's own

        return late

    with monkeypatch.context() as patch:
        patch.setattr(engine, "_sealing", engine._sealing)
        patch.setattr(engine.Marker, "__aenter__", with_tombstone(engine.Marker.__aenter__))
        _, info = incremental_backup(store, server)
    assert (info.type, info.because) == ("full", f"{newest.body.id} is being deleted.")
    store.delete(catalog.tombstone_key(newest))
    newest = catalog.read_catalog(store).manifests[0]
    count_before = len(catalog.read_catalog(store).manifests)
    with monkeypatch.context() as patch:
        patch.setattr(engine, "complete", with_tombstone(engine.complete))
        with pytest.raises(Unavailable):
            incremental_backup(store, server)
    assert len(catalog.read_catalog(store).manifests) == count_before


def test_unusable_parent_falls_back_to_a_full_backup_or_an_older_parent(
    server: Postgres, chain: tuple[Store, list[OpenedManifest]], monkeypatch: pytest.MonkeyPatch
) -> None:
    store, backups = chain
    other = Kek.of(b"o" * 32)
    _, info = incremental_backup(store, server, key=other)
    assert info.type == "full"
    assert "no key here opens it" in (info.because or "")
    _, info = incremental_backup(store, server, key=None)
    assert info.type == "full"
    lineage.delete(store, catalog.read_catalog(store).manifests[0])
    lineage.delete(store, catalog.read_catalog(store).manifests[0])
    _, info = incremental_backup(store, server, max_increments=2)
    assert (info.type, info.parent) == ("full", None)
    assert "which is the most" in (info.because or "")
    lineage.delete(store, catalog.read_catalog(store).manifests[0])
    pack_of(Path(store.address).parent, backups[2]).unlink()
    opened, info = incremental_backup(store, server)
    assert info.parent == backups[1].body.id  # skips the damaged backup
    assert opened.body.physical is not None


def test_missing_and_damaged_summaries_end_in_a_full_backup(server: Postgres, tmp_path: Path) -> None:
    store = local_store(tmp_path / "store")
    incremental_backup(store, server)
    folder = server.folder / "data" / wal_summaries.FOLDER
    server.sql("CREATE TABLE more AS SELECT generate_series(1, 1000)", "CHECKPOINT", "DROP TABLE more", "CHECKPOINT")
    opened, info = incremental_backup(store, server)
    assert info.type == "incremental"
    assert opened.body.physical is not None
    start = opened.body.physical.start_lsn
    server.sql("CREATE TABLE more AS SELECT generate_series(1, 1000)")
    incremental_backup(store, server)
    summaries = wal_summaries.list_summaries(VolumeDirectory(server.folder / "data"))
    (first,) = [folder / path.name for covered, path in summaries.items() if covered.start == parse_lsn(start)]
    server.sql("CHECKPOINT", "DROP TABLE more")
    incremental_backup(store, server)  # now there are summaries on both sides
    for newer in catalog.read_catalog(store).manifests[:2]:
        lineage.delete(store, newer)
    content = first.read_bytes()
    first.write_bytes(content[:40] + bytes([content[40] ^ 1]) + content[41:])
    _, info = incremental_backup(store, server)
    assert info.type == "full"
    assert "damaged" in (info.because or "")
    lineage.delete(store, catalog.read_catalog(store).manifests[0])
    first.unlink()
    _, info = incremental_backup(store, server)
    assert info.type == "full"
    assert "No WAL summary covers" in (info.because or "")
    server.sql("CHECKPOINT")
    set_summarize_wal(server, on=False)
    try:
        for path in folder.glob("*.summary"):
            path.unlink()
        _, info = incremental_backup(store, server)
        assert (info.type, info.parent) == ("full", None)
        assert "summarize_wal is off" in (info.because or "")
    finally:
        set_summarize_wal(server)
    server.sql("CHECKPOINT")
    incremental_backup(store, server)
