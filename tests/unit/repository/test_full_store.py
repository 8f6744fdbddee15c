"""Test a `local` store on a completely full volume. Deleting a backup frees space, so it must not need any."""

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
from tests.unit.support.stored_backups import KEY, add_backup, backup_ids


@pytest.fixture(params=["ext4", "xfs"])
def volume(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    image = tmp_path / "image"
    mount_point = tmp_path / "volume"
    mount_point.mkdir()
    image.touch()
    os.truncate(image, 300 << 20)
    if not (succeeds(f"mkfs.{request.param}", "-q", image) and succeeds("mount", "-o", "loop", image, mount_point)):
        pytest.skip("needs privileged root on Linux, and mkfs")
    try:
        yield mount_point
    finally:
        run("umount", mount_point)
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
    old = add_backup(store, 2)
    new = add_backup(store, 1)
    fill_up(store, volume)
    assert expire.delete(store, [old.body.id], [KEY], allow_last_good=False) == (old.body.id,)
    assert backup_ids(store) == [new.body.id]
    assert store.get(catalog.tombstone_key(old)) == old.raw
    assert store.size(old.body.object.path) is None


def test_deletion_on_full_volume_has_fresh_tombstone_and_can_be_undone(volume: Path) -> None:
    """Retention treats an old tombstone as stale, and would remove it while the deletion is still running."""
    store = LocalDirectory(LocalStore(path=str(volume), prefix="store"))
    manifest = add_backup(store, 1)
    os.utime(Path(store.address) / manifest.key, (0, 0))
    fill_up(store, volume)

    def refuse_deletion() -> None:
        (tombstone,) = store.list("tombstones")
        assert store.now() - tombstone.modified < timedelta(minutes=1)
        raise Refused("an increment builds on it", reason=Reason.NEEDED_BY_INCREMENT)

    with pytest.raises(Refused):
        catalog.delete_backup(store, manifest, refuse_deletion)
    assert store.get(manifest.key) == manifest.raw
    assert not list(store.list("tombstones"))
