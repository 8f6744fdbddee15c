"""A backup in a directory, in the catalogue: whole or none, kept or gone, with everything that it has."""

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
from tests.unit.support.stored_backups import ORIGIN, SYSTEM, add


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    (tmp_path / "store").mkdir()
    found = LocalDirectory(LocalStore(path=str(tmp_path / "store")))
    ownership.claim(found, None, SYSTEM, "now")
    return found


def spread(store: LocalDirectory, age_days: float) -> FullManifest:
    """In the clear: three objects that a Job might have made so long ago."""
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
    like = add(store, age_days, key=None)  # for all else that a manifest has
    catalog.delete_backup(store, like)
    body = replace(like.body, id=name.id, name=str(name), file=str(name), object=data, directory=parts.summary)
    made = write(body, Details(sections=first.sections, databases=(), role_passwords=True, parts=parts.done), None)
    store.put(made.key, made.raw)
    return made


def files(store: LocalDirectory) -> list[str]:
    return [e.key for e in store.list("logical")]


def test_its_sizes_are_those_of_all_objects(store: LocalDirectory) -> None:
    made = spread(store, 1)
    (found,) = catalog.read_catalog(store).manifests
    assert found == made.light
    assert catalog.is_complete(store, found)
    assert found.body.stored_size == sum(e.size for e in store.list("logical"))
    assert found.body.size == 2
    assert len(files(store)) == 3


@pytest.mark.parametrize("number", range(3))
def test_it_is_incomplete_without_any_of_them(store: LocalDirectory, number: int) -> None:
    made = spread(store, 1)
    store.delete(files(store)[number])
    assert not catalog.is_complete(store, made)


def test_retention_takes_all_of_it_and_counts_it_as_good(store: LocalDirectory) -> None:
    old = spread(store, 60)
    new = spread(store, 1)
    done = expire.retain(store, [], Retention(days=1), SYSTEM)
    assert (done.deleted, done.kept) == ((old.body.id,), 1)
    assert {key.split("/")[1] for key in files(store)} == {new.body.name}


def test_what_a_killed_one_left_is_swept_and_a_whole_one_is_not(store: LocalDirectory) -> None:
    whole = spread(store, 1)
    half = spread(store, 1)
    store.delete(half.key)
    upload = store.upload(f"logical/{half.body.name}/000009.copy.gz", estimate=0)  # and one on its way
    upload.write(b"x")
    store.put(catalog.marker_key(half.body.id), b"{}")
    assert catalog.sweep(store) == []
    hour_ago = time.time() - 3600
    for path in Path(store.address).rglob("*"):
        if path.is_file():
            os.utime(path, (hour_ago, hour_ago))
    gone = catalog.sweep(store)
    assert len(gone) == 4
    assert {key.split("/")[1] for key in files(store)} == {whole.body.name}
    assert list(store.unfinished()) == []
    upload.abort()


def test_a_marker_that_was_being_written_when_its_backup_was_killed_is_swept(store: LocalDirectory) -> None:
    marker = store.upload(catalog.marker_key("abc"), estimate=0)
    marker.write(b"{")
    assert catalog.sweep(store) == []
    (part,) = store.unfinished()
    hour_ago = time.time() - 3600
    os.utime(part.id, (hour_ago, hour_ago))
    assert catalog.sweep(store) == ["upload of running/abc.json"]
    assert list(store.unfinished()) == []
    marker.abort()


def test_an_attempt_that_failed_takes_its_own_away_and_nothing_that_counts(store: LocalDirectory) -> None:
    whole = spread(store, 1)
    half = spread(store, 1)
    store.delete(half.key)
    for made in (whole, half):
        discard(store, made.body.id, f"logical/{made.body.name}")
    assert {key.split("/")[1] for key in files(store)} == {whole.body.name}
