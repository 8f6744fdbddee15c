"""Test the backup catalog: the manifest chain, forged and damaged manifests, and the local directory store."""

from __future__ import annotations

import errno
import hashlib
import os
import subprocess
import sys
import time
import tracemalloc
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.dump import backup
from matriarch.backup.postgresql.wal_archive.maintenance import maintain_store
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask, MaintenanceTask
from matriarch.repository import catalog, expire, integrity, manifest_reader, names, ownership
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Dek, Kek, PrivateKey
from matriarch.repository.manifest import object_context, write
from matriarch.repository.manifest_body import Details, Physical, Section
from matriarch.repository.pipeline import unpack
from matriarch.repository.spec import ExpectedStore, KnownManifest, LocalStore, Retention
from matriarch.repository.stores.base import ObjectExists
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup, add_key_slot, backup_ids, object_keys, store

__all__ = ["store"]


def test_catalog_does_not_keep_backup_details_in_memory(store: LocalDirectory) -> None:
    """Otherwise a Job would run out of memory with many backups, and could no longer delete any."""
    tables = tuple(Section(kind="database", database=f"tenant_{n}", offset=n, size=n) for n in range(2000))
    for age in range(20):
        manifest = add_backup(store, age, key=None)
        detailed = write(manifest.body, Details(sections=tables, databases=(), role_passwords=True), None)
        store.put(manifest.key, detailed.raw)
    tracemalloc.start()
    try:
        listing = catalog.read_catalog(store)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes < 20 * len(detailed.raw) / 4
    opened = manifest_reader.open_manifest(store, listing.manifests[0], [])
    assert len(opened.details.sections) == 2000
    store.put(opened.manifest.key, opened.manifest.raw.replace(b"tenant_7", b"tenant_8"))
    with pytest.raises(Unavailable, match="replaced during"):
        manifest_reader.open_manifest(store, listing.manifests[0], [])


def test_backup_round_trips_through_the_store(store: LocalDirectory) -> None:
    manifest = add_backup(store, 1, text=b"-- text\n" * 500_000)
    latest = catalog.find(store, "latest")
    assert latest == manifest
    opened = manifest_reader.open_manifest(store, latest, [KEY])
    body = opened.body
    context = object_context(origin=body.origin, backup_id=body.id, path=body.object.path, codec="gzip")
    assert b"".join(unpack(store, body.object, opened.dek, context)) == b"-- text\n" * 500_000
    assert b"roles" not in manifest.raw  # the details are sealed


def test_manifests_are_a_chain(store: LocalDirectory) -> None:
    first = add_backup(store, 3)
    second = add_backup(store, 2)
    catalog.delete_backup(store, second)
    third = add_backup(store, 1)
    assert [m.body.sequence for m in (first, second, third)] == [1, 2, 3]
    assert [m.body.previous for m in (first, second, third)] == [None, first.sha256, second.sha256]


def test_sweep_keeps_data_whose_manifest_is_missing(store: LocalDirectory) -> None:
    """If a user or a lifecycle rule deleted the manifests, the data is all that remains of the backups."""
    manifest = add_backup(store, 60)
    head = KnownManifest(id=manifest.body.id, sha256=manifest.sha256, sequence=manifest.body.sequence)
    store.delete(manifest.key)
    os.utime(Path(store.address) / manifest.body.object.path, (0, 0))
    for expected in (None, ExpectedStore(), ExpectedStore(head=head)):
        assert catalog.sweep(store, integrity.make_loss_check(store, expected)) == []
    newer = add_backup(store, 1)
    accepted_loss = ExpectedStore(
        head=KnownManifest(id=newer.body.id, sha256=newer.sha256, sequence=newer.body.sequence), accepted=9
    )
    assert catalog.sweep(store, integrity.make_loss_check(store, accepted_loss)) == [manifest.body.object.path]


def test_damaged_key_slot_does_not_mark_backup_as_forged(store: LocalDirectory) -> None:
    manifest = add_backup(store, 1)
    new = Kek.of(b"n" * 32)
    add_key_slot(store, manifest, KEY, new)
    (slot,) = (Path(store.address) / "keys").rglob("*.json")
    slot.chmod(0o600)
    slot.write_text("{")
    assert manifest_reader.is_authentic(store, manifest, [KEY, new]) is True
    assert manifest_reader.is_authentic(store, manifest, [new]) is None
    assert manifest_reader.open_manifest(store, manifest, [new, KEY]).body == manifest.body


def test_retry_does_not_treat_unreadable_backup_as_absent(
    store: LocalDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    manifest = add_backup(store, 1)
    name = names.parse(manifest.body.name)
    assert name is not None
    request = backup.BackupRequest(store=store, servers=[], prefer="primary", key=KEY, task=BackupTask(name=str(name)))
    found = backup._find_completed_attempt(request, name)
    assert found is not None
    assert found.body == manifest.body

    def get(key: str) -> bytes:
        raise Refused("The credentials may not do this.", reason=Reason.CREDENTIALS_REFUSED)

    monkeypatch.setattr(store, "get", get)
    with pytest.raises(Refused, match="may not"):
        backup._find_completed_attempt(request, name)


@pytest.mark.parametrize(
    "owner",
    [b"", b"no", b"[]", b'"s"', b'{"cluster":"x","system_identifier":"8"}', b'{"system_identifier":[' + b"[" * 9999],
)
def test_damaged_owner_file_stops_retention(store: LocalDirectory, owner: bytes) -> None:
    store.put(ownership.OWNER, owner)
    with pytest.raises(Corrupt, match="damaged"):
        expire.retain(store, [KEY], Retention(days=1), SYSTEM)


def forge(store: LocalDirectory, key: str | None = None, **claims: Any) -> None:
    """Store an old unencrypted manifest with false `claims`, as an attacker without the key could."""
    manifest = add_backup(store, 400, key=None)
    store.delete(manifest.key)
    forged = write(replace(manifest.body, **claims), Details(sections=(), databases=(), role_passwords=True), None)
    store.put(key or forged.key, forged.raw)


PHYSICAL = Physical(
    start_lsn="0/2000028",
    stop_lsn="0/3000000",
    timeline=1,
    wal=(),
    wal_segment_size=16 << 20,
    files=1,
    size=1,
    packs=0,
    stored_size=0,
    pages="passed",
    pages_checked=1,
    bad_pages=0,
    zstd_level=1,
)


def test_maintenance_counts_backups_that_need_other_keys(store: LocalDirectory) -> None:
    old = Kek.of(b"o" * 32)
    new = PrivateKey(b"p" * 32)
    add_backup(store, 4, key=old)
    slotted = add_backup(store, 3, key=old)
    add_backup(store, 2, key=KEY)
    add_backup(store, 1, key=None)
    add_key_slot(store, slotted, old, KEY)

    def others(*keys: Kek) -> dict[str, int]:
        return maintain_store(store, keys, MaintenanceTask(expected=ExpectedStore())).other_keys

    assert others(KEY) == {old.id: 1}
    assert others(new.public) == {old.id: 2, KEY.id: 1}
    assert others(KEY, old) == others() == {}


def test_backups_show_the_owner_after_a_lifecycle_rule_has_deleted_its_file(store: LocalDirectory) -> None:
    add_backup(store, 1, key=KEY)
    (manifest,) = catalog.read_catalog(store).manifests
    system = manifest.body.origin.system_identifier
    expected = ExpectedStore(backups=(KnownManifest(id=manifest.body.id, sha256=manifest.sha256),))
    store.delete(ownership.OWNER)

    result = maintain_store(store, (KEY,), MaintenanceTask(expected=expected))
    assert (result.backups, result.lost, result.defects) == (1, (), {})
    with pytest.raises(Refused) as refusal:
        ownership.claim(store, None, f"{system}1", "2026-03-01T00:00:00Z")
    assert refusal.value.reason == "PrefixOwnedByAnother"
    ownership.claim(store, None, system, "2026-03-01T00:00:00Z")
    assert store.get(ownership.OWNER) is not None


@pytest.mark.parametrize("physical", [None, PHYSICAL])
@pytest.mark.parametrize("path", ["x", "wal/x", "wal/00000001/x", "manifests/x", "keys/x", "owner.json", "logical/x"])
def test_forged_manifest_cannot_delete_other_objects(
    store: LocalDirectory, path: str, physical: Physical | None
) -> None:
    """An attacker with only write access must not be able to make retention delete objects."""
    add_backup(store, 60)
    add_backup(store, 1)
    store.put("wal/00000001/000000010000000000000001.zst.enc", b"w")
    data = add_backup(store, 2, key=None).body.object
    forge(store, kind="physical" if physical else "logical", physical=physical, object=replace(data, path=path))
    before = object_keys(store)
    result = expire.retain(store, [KEY], Retention(days=1), SYSTEM)
    assert "Nothing is deleted" in (result.frozen or "")
    assert object_keys(store) == before


def test_forged_manifest_reusing_id_or_data_key_deletes_no_data_or_slots(store: LocalDirectory) -> None:
    real = add_backup(store, 2)
    newest = add_backup(store, 1)
    add_key_slot(store, real, KEY, Kek.of(b"n" * 32))
    before = object_keys(store)
    expired = add_backup(store, 99)
    store.delete(expired.key)
    old = expired.body.finished
    for body in (replace(real.body, sequence=0, finished=old), replace(expired.body, encryption=real.body.encryption)):
        forged = write(body, Details(sections=(), databases=(), role_passwords=True), Dek.generate())
        store.put(forged.key, forged.raw)
    assert len(expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted) == 2
    assert backup_ids(store) == [newest.body.id, real.body.id]
    assert before <= object_keys(store)


def test_manifest_under_wrong_name_is_broken(store: LocalDirectory) -> None:
    real = add_backup(store, 1)
    store.put(f"manifests/x/{real.key}", real.raw)
    (broken,) = catalog.read_catalog(store).broken
    assert "under the wrong name" in str(broken.error)


@pytest.mark.parametrize("finished", ["", "yesterday", "2026-01-01T00:00:00"])
def test_manifest_without_valid_timestamp_is_damaged(store: LocalDirectory, finished: str) -> None:
    forge(store, finished=finished)
    assert len(catalog.read_catalog(store).broken) == 1


@pytest.mark.parametrize("body", ["s", 7, ["a"], None, True])
def test_manifest_with_non_object_body_is_damaged_despite_valid_digest(store: LocalDirectory, body: object) -> None:
    """The digest needs no key, so any client with write access can produce one."""
    digest = hashlib.sha256(canonical(body)).hexdigest()
    store.put("manifests/0000000009-k3vq7m2xw4.json", canonical({"body": body, "hmac": None, "sha256": digest}))
    (broken,) = catalog.read_catalog(store).broken
    assert "damaged" in str(broken.error)


def test_damaged_manifest_freezes_retention(store: LocalDirectory) -> None:
    old = add_backup(store, 60)
    new = add_backup(store, 1)
    path = Path(store.address) / new.key
    path.write_bytes(path.read_bytes().replace(b'"rows":0', b'"rows":1'))
    result = expire.retain(store, [KEY], Retention(days=1), SYSTEM)
    assert result.deleted == ()
    assert result.frozen is not None
    assert "damaged" in result.frozen
    assert old.body.id in backup_ids(store)


def test_prefix_of_another_cluster_is_refused(store: LocalDirectory) -> None:
    add_backup(store, 60)
    add_backup(store, 1)
    with pytest.raises(Refused) as error:
        expire.retain(store, [KEY], Retention(days=1), "8")
    assert error.value.reason == "PrefixOwnedByAnother"
    assert len(backup_ids(store)) == 2
    (Path(store.address) / "owner.json").write_text("{")
    with pytest.raises(Corrupt):
        ownership.claim(store, None, SYSTEM, "now")


def test_upload_never_overwrites_an_object(store: LocalDirectory) -> None:
    manifest = add_backup(store, 1)
    upload = store.upload(manifest.body.object.path, estimate=0)
    upload.write(b"other")
    with pytest.raises(ObjectExists):
        upload.finish()
    upload.abort()
    assert store.size(manifest.body.object.path) == manifest.body.object.stored_size


def test_keys_of_a_store_stay_inside_it(store: LocalDirectory) -> None:
    for key in ("../x", "a/../../x", "/etc/x", "a//b", ""):
        with pytest.raises(MatriarchError):
            store.get(key)


def test_colons_are_encoded_if_file_system_forbids_them(store: LocalDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    """On FAT and SMB, names are stored percent-encoded and listed in their original form."""
    touch = Path.touch

    def fat(self: Path, *args: Any, **more: Any) -> None:
        if ":" in self.name:
            raise OSError(errno.EINVAL, "Invalid argument")
        touch(self, *args, **more)

    monkeypatch.setattr(Path, "touch", fat)
    fat_store = LocalDirectory(LocalStore(path=store.address))
    manifest = add_backup(fat_store, 1)
    assert [p.name for p in (Path(store.address) / "logical").iterdir()] == [manifest.body.file.replace(":", "%3A")]
    assert [e.key for e in fat_store.list("logical")] == [manifest.body.object.path]
    assert catalog.find(fat_store, "latest") == manifest


def test_full_volume_error_explains_how_to_free_space(store: LocalDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorter retention does not help: it waits for a good backup, which no longer fits."""

    def full(*_: Any, **__: Any) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr("matriarch.repository.stores.local.os.fsync", full)
        with pytest.raises(Unavailable, match="matriarch delete-backup") as refused:
            store.put("a", b"b")
    assert refused.value.reason == Reason.STORE_FULL
    assert "local.size" not in str(refused.value)  # a field of the Kubernetes resource
    assert ".part" not in str(refused.value)


@pytest.mark.parametrize("options", [(), ("--quick",)])
def test_verify_respects_max_rate(store: LocalDirectory, options: tuple[str, ...]) -> None:
    add_backup(store, 1, text=b"-- text\n" * (4 << 17))
    command = [sys.executable, "-m", "matriarch.cli.main", "verify", "--store", store.address, "--max-rate", "1Mi"]
    environment = {**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    begun = time.monotonic()
    subprocess.run([*command, *options], env=environment, capture_output=True, check=True)
    assert time.monotonic() - begun > 2, "4 MiB took less than two seconds"
