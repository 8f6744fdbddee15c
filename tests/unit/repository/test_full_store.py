"""A `local` store on a real volume without one free block: deleting a backup is what makes room, so it needs none."""

from __future__ import annotations

import os
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from bench.availability.full_disk import fill
from dev.host import run, succeeds
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository import catalog, expire
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, add, ids


@pytest.fixture(params=["ext4", "xfs"])
def volume(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    image = tmp_path / "image"
    place = tmp_path / "volume"
    place.mkdir()
    image.touch()
    os.truncate(image, 300 << 20)
    if not (succeeds(f"mkfs.{request.param}", "-q", image) and succeeds("mount", "-o", "loop", image, place)):
        pytest.skip("a volume of its own needs root, a loop device and mkfs")
    try:
        yield place
    finally:
        run("umount", place)
        image.unlink()


def fill_up(store: LocalDirectory, volume: Path) -> None:
    folder = os.open(volume, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fill(folder)
    finally:
        os.close(folder)
    with pytest.raises(Unavailable) as full:  # noqa: PT012 - a file system has some blocks that only small files get
        for number in range(10_000):
            store.put(f"crumb-{number}", b"x")
    assert full.value.reason == Reason.STORE_FULL


def test_a_backup_is_deleted_from_a_volume_without_a_free_block(volume: Path) -> None:
    store = LocalDirectory(LocalStore(path=str(volume), prefix="store"))
    old = add(store, 2)
    new = add(store, 1)
    fill_up(store, volume)
    assert expire.delete(store, [old.body.id], [KEY], allow_last_good=False) == (old.body.id,)
    assert ids(store) == [new.body.id]
    assert store.get(catalog.tombstone_key(old)) == old.raw
    assert store.size(old.body.object.path) is None


def test_such_a_deletion_is_seen_as_under_way_and_can_be_taken_back(volume: Path) -> None:
    """An old tombstone counts as left over, and retention would take it from under the one who deletes."""
    store = LocalDirectory(LocalStore(path=str(volume), prefix="store"))
    made = add(store, 1)
    os.utime(Path(store.address) / made.key, (0, 0))
    fill_up(store, volume)

    def look() -> None:
        (tombstone,) = store.list("tombstones")
        assert store.now() - tombstone.modified < timedelta(minutes=1)
        raise Refused("an increment builds on it", reason=Reason.NEEDED_BY_INCREMENT)

    with pytest.raises(Refused):
        catalog.delete_backup(store, made, look)
    assert store.get(made.key) == made.raw
    assert not list(store.list("tombstones"))
