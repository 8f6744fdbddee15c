"""Test that the catalog checks, retains and deletes all objects of a directory-format backup together."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from matriarch.backup.postgresql.dump import directory_objects
from matriarch.repository import catalog, expire, names, ownership
from matriarch.repository.completion import discard
from matriarch.repository.manifest import FullManifest, object_context, write
from matriarch.repository.manifest_body import Details, Part
from matriarch.repository.names import BackupName
from matriarch.repository.pipeline import Packer
from matriarch.repository.spec import LocalStore, Retention
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import ORIGIN, SYSTEM, add_backup


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    (tmp_path / "store").mkdir()
    found = LocalDirectory(LocalStore(path=str(tmp_path / "store")))
    ownership.claim(found, None, SYSTEM, "now")
    return found


def add_directory_backup(store: LocalDirectory, age_days: float) -> FullManifest:
    """Store an unencrypted backup of three objects that is `age_days` old."""
    finished = datetime.now(UTC) - timedelta(days=age_days)
    name = BackupName(finished, names.new_id())

    def pack(file: str, _: int) -> Packer:
        path = name.member(file, compressed=True, encrypted=False)
        context = object_context(origin=ORIGIN, backup_id=name.id, path=path, codec="gzip")
        return Packer(store, path, codec="gzip", context=context, dek=None, encryption=None, estimate=0)

    parts = directory_objects.Parts(pack, 4)
    with parts.rows(0) as rows, parts.after() as after, pack(directory_objects.FIRST, 0) as first:
        rows.write(b"1\n")
        parts.add(Part(kind="rows", database="a", schema="s", table="t", columns=("i",), object=rows.finish()))
        parts.add(Part(kind="after", database="a", object=after.finish()))
        first.end_section("roles")
        data = first.finish()
    template = add_backup(store, age_days, key=None)  # supplies the manifest's other fields
    catalog.delete_backup(store, template)
    body = replace(template.body, id=name.id, name=str(name), file=str(name), object=data, directory=parts.summary)
    manifest = write(body, Details(sections=first.sections, databases=(), role_passwords=True, parts=parts.done), None)
    store.put(manifest.key, manifest.raw)
    return manifest


def files(store: LocalDirectory) -> list[str]:
    return [e.key for e in store.list("logical")]


def test_sizes_include_all_objects(store: LocalDirectory) -> None:
    manifest = add_directory_backup(store, 1)
    (found,) = catalog.read_catalog(store).manifests
    assert found == manifest.light
    assert catalog.is_complete(store, found)
    assert found.body.stored_size == sum(e.size for e in store.list("logical"))
    assert found.body.size == 2
    assert len(files(store)) == 3


@pytest.mark.parametrize("number", range(3))
def test_backup_is_incomplete_if_any_object_is_missing(store: LocalDirectory, number: int) -> None:
    manifest = add_directory_backup(store, 1)
    store.delete(files(store)[number])
    assert not catalog.is_complete(store, manifest)


def test_retention_counts_and_deletes_directory_backups(store: LocalDirectory) -> None:
    old = add_directory_backup(store, 60)
    new = add_directory_backup(store, 1)
    result = expire.retain(store, [], Retention(days=1), SYSTEM)
    assert (result.deleted, result.kept) == ((old.body.id,), 1)
    assert {key.split("/")[1] for key in files(store)} == {new.body.name}


def test_sweep_removes_only_leftovers_of_killed_backup(store: LocalDirectory) -> None:
    complete = add_directory_backup(store, 1)
    partial = add_directory_backup(store, 1)
    store.delete(partial.key)
    upload = store.upload(f"logical/{partial.body.name}/000009.copy.gz", estimate=0)  # an unfinished upload
    upload.write(b"x")
    store.put(catalog.marker_key(partial.body.id), b"{}")
    assert catalog.sweep(store) == []
    hour_ago = time.time() - 3600
    for path in Path(store.address).rglob("*"):
        if path.is_file():
            os.utime(path, (hour_ago, hour_ago))
    swept = catalog.sweep(store)
    assert len(swept) == 4
    assert {key.split("/")[1] for key in files(store)} == {complete.body.name}
    assert list(store.unfinished()) == []
    upload.abort()


def leave_unfinished_upload(store, key, age):
    """Leave the temporary file of a writer that was killed `age` ago."""
    upload = store.upload(key, estimate=0)
    (part,) = store.unfinished()
    upload.abort()  # closes the file
    Path(part.id).write_bytes(b"{")
    killed_at = time.time() - age.total_seconds()
    os.utime(part.id, (killed_at, killed_at))


@pytest.mark.parametrize(
    "key",
    [
        "owner.json",
        "probe:0a1b2c3d",
        "running/abc.json",
        "manifests/0000000001-abc.json",
        "tombstones/0000000001-abc.json",
        "checks/abc.json",
        "expiring/nightly/abc.json",
        "expire/wal.json",
        "generations/2.json",
        "idle/wal.json.zst",
        "keys/abc/def.json",
        "restore-points/20270101T000000Z-release.json.zst",
        "tended/abc.json",
        "wal/00000001/000000010000000000000001.zst",
    ],
)
def test_sweep_removes_half_written_record(store, key):
    leave_unfinished_upload(store, key, timedelta(hours=1))

    assert catalog.sweep(store) == [f"upload of {key}"]
    assert list(store.unfinished()) == []


@pytest.mark.parametrize(
    ("key", "age"),
    [
        pytest.param("owner.json", timedelta(minutes=1), id="recent record"),
        pytest.param("keys/physical/abc/base.tar.zst", timedelta(hours=1), id="backup in a nested prefix"),
        pytest.param("export.json", timedelta(hours=1), id="another program's file"),
    ],
)
def test_sweep_keeps_upload_that_may_be_running(store, key, age):
    leave_unfinished_upload(store, key, age)

    assert catalog.sweep(store) == []
    assert [upload.key for upload in store.unfinished()] == [key]


def test_discard_removes_failed_attempt_but_keeps_complete_backup(store: LocalDirectory) -> None:
    complete = add_directory_backup(store, 1)
    partial = add_directory_backup(store, 1)
    store.delete(partial.key)
    for manifest in (complete, partial):
        discard(store, manifest.body.id, f"logical/{manifest.body.name}")
    assert {key.split("/")[1] for key in files(store)} == {complete.body.name}
