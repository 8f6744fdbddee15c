"""Repository maintenance: interrupted WAL expiry, detection of lost objects, and reading earlier bucket versions."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.wal_archive import maintenance
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.decide.backup import sharing, wal_retention
from matriarch.decide.restore import wal_gaps
from matriarch.jobs.result import MaintenanceResult
from matriarch.jobs.spec import MaintenanceTask
from matriarch.repository import catalog, expire
from matriarch.repository.spec import ExpectedStore, KnownManifest, ObjectLock, Retention, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    FETCHER_DIR,
    KEY,
    RESTORED_DIR,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.interrupted_store import InterruptedStore, Killed
from tests.postgres.backup.bed import Postgres, s3_spec
from tests.postgres.backup.physbed import physical_backup, physical_restore


def maintain(store: Store, expected: ExpectedStore, *, delete: bool = True) -> MaintenanceResult:
    return maintenance.maintain_store(store, (KEY,), MaintenanceTask(expected=expected, wal=True, delete=delete))


def expected_state(report: MaintenanceResult) -> ExpectedStore:
    """Return what the controller would record for the next maintenance run."""
    return ExpectedStore(head=report.head, wal=report.wal.newest if report.wal is not None else None)


def segment_names(store: Store) -> list[str]:
    return [file.name.text for file in read_listing(store).segment_files]


def fill_store(place: Path, store: StoreSpec) -> tuple[Postgres, Archiver, list[KnownManifest]]:
    """Take two physical backups with WAL before, between and after them. Then stop the server and the archiver."""
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver)
    server.start()
    archiver.start()
    backups = []
    try:
        server.sql("CREATE TABLE marks (n int)")
        for n in range(6):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
            if n in (1, 3):
                opened = physical_backup(archiver.store, server, key=KEY)
                backups.append(
                    KnownManifest(id=opened.body.id, sha256=opened.manifest.sha256, sequence=opened.body.sequence)
                )
        wait_until(lambda: not pending_wal_files(server), "all is stored")
    finally:
        archiver.stop()
        server.stop()
    return server, archiver, backups


def test_wal_expiry_survives_kills_and_pauses_while_an_object_is_lost(
    place: Path, store: StoreSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, archiver, backups = fill_store(place, store)
    repository = archiver.store

    # The first run only marks the WAL that precedes the first backup.
    report = maintain(repository, ExpectedStore(backups=tuple(backups)))
    assert report.lost == ()
    assert report.wal is not None
    assert (report.wal.step, report.wal.frozen, report.backups) == ("Mark", None, 2)
    assert report.wal.again is not None
    assert report.head == backups[1]
    reaches = restorable(repository, [KEY]).recovery.reaches
    all_names = segment_names(repository)
    assert report.wal.newest == all_names[-1]

    # Retention deletes the first backup. It has a tombstone, so it is not reported as lost.
    first = next(m for m in catalog.read_catalog(repository).manifests if m.body.id == backups[0].id)
    catalog.delete_backup(repository, first)
    monkeypatch.setattr(wal_retention, "DELETION_DELAY", timedelta(minutes=-1))  # S3 timestamps have whole seconds
    expected = replace(expected_state(report), backups=tuple(backups))

    # While an object is missing, no WAL is deleted and the mark is removed.
    manifest_key = f"manifests/{backups[1].sequence:010d}-{backups[1].id}.json"
    manifest_bytes = repository.get(manifest_key)
    assert manifest_bytes is not None
    repository.delete(manifest_key)
    after_loss = maintain(repository, expected)
    assert any(backups[1].id in text for text in after_loss.lost)
    assert after_loss.wal is not None
    assert (after_loss.wal.step, after_loss.wal.deleted) == ("Unmark", 0)
    assert backups[1].id in (after_loss.wal.frozen or "")
    assert segment_names(repository) == all_names
    repository.put(manifest_key, manifest_bytes)

    # With the object back, the expiry completes although each run is killed after its first change.
    deleted = kills = 0
    for _ in range(100):
        try:
            result = maintenance.maintain_store(
                InterruptedStore(repository, 1),  # type: ignore[arg-type]  # a store, by delegation
                (KEY,),
                MaintenanceTask(expected=expected, wal=True, delete=True),
            )
        except Killed:
            kills += 1
            continue
        assert result.lost == ()
        assert result.wal is not None
        deleted += result.wal.deleted
        if result.wal.step in ("Nothing", "Unmark"):
            break

    # Only the oldest segments are gone, and the second backup reaches as far as before.
    remaining = segment_names(repository)
    remaining_reaches = restorable(repository, [KEY]).recovery.reaches
    assert remaining_reaches == tuple(reach for reach in reaches if reach.backup == backups[1].id)
    assert kills > 1
    assert 2 <= len(remaining) < len(all_names)
    assert remaining == all_names[-len(remaining) :]
    assert all(backups[1].id == reach.backup for reach in remaining_reaches)

    # A dry run changes nothing.
    dry_run = maintain(repository, expected, delete=False)
    assert dry_run.wal is not None
    assert (dry_run.wal.step, dry_run.wal.going) == ("Nothing", 0)


def test_two_clusters_in_one_folder_delete_nothing_until_one_is_gone(
    place: Path, store: StoreSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens if a replica cluster in another Kubernetes cluster has its source's name, namespace and store."""
    _, archiver, backups = fill_store(place, store)
    repository = archiver.store
    monkeypatch.setattr(wal_retention, "DELETION_DELAY", timedelta(minutes=-1))  # S3 timestamps have whole seconds

    def expiry_step(uid: str) -> tuple[str, str]:
        task = MaintenanceTask(expected=ExpectedStore(backups=tuple(backups)), wal=True, delete=True)
        found = maintenance.maintain_store(repository, (KEY,), task, uid).wal
        assert found is not None
        return found.step, found.frozen or ""

    all_names = segment_names(repository)
    assert expiry_step("uid-a") == ("Mark", "")

    # Once the second cluster appears, each one puts its WAL expiry and its retention on hold.
    for uid, other_uid, step in (("uid-b", "uid-a", "Unmark"), ("uid-a", "uid-b", "Nothing")):
        found, frozen_reason = expiry_step(uid)
        assert found == step
        assert f"(UID {other_uid})" in frozen_reason
        result = expire.retain(repository, (KEY,), Retention(count=1), None, uid)
        assert (result.deleted, result.frozen) == ((), frozen_reason)
    assert segment_names(repository) == all_names

    # Deletions resume when the first cluster counts as gone.
    monkeypatch.setattr(sharing, "GONE_AFTER", timedelta(minutes=-1))
    assert [expiry_step("uid-b")[0] for _ in range(2)] == ["Mark", "Delete"]
    assert len(segment_names(repository)) < len(all_names)
    assert expire.retain(repository, (KEY,), Retention(count=1), None, "uid-b").deleted == (backups[0].id,)


def test_missing_segment_is_an_open_gap_until_a_later_backup_exists(
    place: Path, store: StoreSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal_gaps, "SETTLED_AFTER", timedelta(minutes=-1))
    monkeypatch.setattr(wal_gaps, "OVERDUE_AFTER", timedelta(minutes=-1))
    _, archiver, backups = fill_store(place, store)
    repository = archiver.store

    def gaps() -> list[tuple[str, bool]]:
        """Return each gap's description, and whether it is still open."""
        found = maintain(repository, ExpectedStore(), delete=False)
        assert found.wal is not None
        assert found.wal.gaps is not None, found.wal.unsure
        return [(gap.lacking, gap.until is None) for gap in found.wal.gaps]

    assert gaps() == []

    # Delete the segment that follows each backup in turn. The gap after the first backup stays.
    segment_keys = {s.name.text: s.key for s in read_listing(repository).segment_files}
    for backup, is_open in ((backups[1], True), (backups[0], False)):
        manifest = next(m for m in catalog.read_catalog(repository).manifests if m.body.id == backup.id)
        assert manifest.body.physical is not None
        next_segment = min(name for name in segment_keys if name > manifest.body.physical.wal[-1])
        original = repository.get(segment_keys[next_segment])
        assert original is not None
        repository.delete(segment_keys[next_segment])
        assert gaps() == [(f"{next_segment} is missing.", is_open)]
        if is_open:
            repository.put(segment_keys[next_segment], original)

    # The gap is no longer reported once the backup that precedes it is deleted.
    catalog.delete_backup(
        repository, next(m for m in catalog.read_catalog(repository).manifests if m.body.id == backups[0].id)
    )
    assert gaps() == []

    # Without any backup, the gaps are reported as unknown.
    catalog.delete_backup(repository, next(iter(catalog.read_catalog(repository).manifests)))
    found = maintain(repository, ExpectedStore(), delete=False).wal
    assert found is not None
    assert (found.gaps, found.unsure is None) == (None, False)


def test_emptied_bucket_is_detected_and_restored_from_object_versions(
    place: Path, s3server: S3Server, tmp_path: Path
) -> None:
    s3server.make_bucket("vault", object_lock=True)
    spec = s3_spec(s3server, "vault", tmp_path / "credentials", prefix=tmp_path.name)
    spec = replace(spec, lock=ObjectLock(mode="COMPLIANCE", days=1))
    _, archiver, backups = fill_store(place, StoreSpec(s3=spec))
    repository = archiver.store
    expected = replace(expected_state(maintain(repository, ExpectedStore())), backups=tuple(backups))
    assert maintain(repository, expected).lost == ()

    # Note a time at which the bucket is intact, then delete every object.
    time.sleep(2.1)  # the server's Date header has whole seconds, and is refreshed once per second
    intact_at = repository.now()
    time.sleep(1.1)
    client = s3server.client()
    for entry in list(repository.list("")):
        client.delete_object(Bucket="vault", Key=f"{spec.prefix}/{entry.key}")
    assert list(repository.list("")) == []
    after_loss = maintain(repository, expected)
    assert len(after_loss.lost) == 1
    assert "had backups" in after_loss.lost[0]
    assert after_loss.wal is None

    # The bucket as of that time lacks nothing, and restores every commit.
    earlier_spec = StoreSpec(s3=replace(spec, lock=None, as_of=intact_at.isoformat()))
    earlier_view = open_store(earlier_spec)
    assert maintain(earlier_view, expected, delete=False).lost == ()
    fetcher = replace(archiver, config=replace(archiver.config, store=earlier_spec)).fetch_mode(
        place / FETCHER_DIR, place / RESTORED_DIR / "data"
    )
    fetch = fetcher.command("fetch", "--timeout", "30")
    physical_restore(earlier_view, place / RESTORED_DIR / "data", keys=(KEY,), restore_command=fetch)
    with (place / RESTORED_DIR / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{place / RESTORED_DIR}'\narchive_mode = off\n")
    fetcher.start()
    restored = Postgres(place / RESTORED_DIR)
    try:
        restored.start()
        wait_until(lambda: restored.sql("SELECT NOT pg_is_in_recovery()") == [(True,)], "the recovery ends")
        assert restored.sql("SELECT n FROM marks ORDER BY n") == [(n,) for n in range(6)]
    finally:
        restored.stop()
        fetcher.stop()
