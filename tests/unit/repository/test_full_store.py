"""Test a `local` store on a full volume. Data leaves the reserve free, and deleting a backup needs no space."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest

from bench.availability.full_disk import fill
from dev.host import run, succeeds
from matriarch.common.disk_reserve import reserve_bytes
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository import catalog, expire, ownership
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


MIB = 1 << 20


@pytest.mark.parametrize(
    ("total", "reserve"),
    [(20 * MIB, 2 * MIB), (200 * MIB, 20 * MIB), (500 * MIB, 32 * MIB), (2000 * MIB, 100 * MIB), (1 << 40, 1 << 30)],
)
def test_reserve_grows_with_the_disk(total: int, reserve: int) -> None:
    assert reserve_bytes(total) == reserve


@pytest.mark.parametrize("writers", [1, 4, 16])
def test_parallel_uploads_use_all_space_but_the_reserve(volume: Path, writers: int) -> None:
    store = LocalDirectory(LocalStore(path=str(volume)))
    disk = shutil.disk_usage(volume)
    usable = disk.free - reserve_bytes(disk.total)

    def upload_in_parallel(total: int) -> None:
        uploads = [store.upload(f"logical/{number}", estimate=0) for number in range(writers)]
        try:
            with ThreadPoolExecutor(writers) as pool:
                list(pool.map(lambda upload: upload.write(bytes(total // writers)), uploads))
        finally:
            for upload in uploads:
                upload.abort()

    upload_in_parallel(usable - 20 * MIB)
    with pytest.raises(Unavailable) as full:
        upload_in_parallel(usable + 2 * MIB)
    assert full.value.reason == Reason.STORE_FULL


def test_only_records_and_deletions_use_the_reserve(volume: Path) -> None:
    store = LocalDirectory(LocalStore(path=str(volume), prefix="store"))
    old = add_backup(store, 2)
    new = add_backup(store, 1)
    with (volume / "application").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(volume).free - 5 * MIB)

    with pytest.raises(Unavailable) as backup:
        add_backup(store, 0)
    with pytest.raises(Unavailable) as wal:
        store.put(f"wal/00000001/{1:08}{1:016}.zst", b"a compressed segment", if_absent=True)
    assert backup.value.reason == wal.value.reason == Reason.STORE_FULL
    assert not list(store.unfinished())

    store.put(catalog.check_key(new), b"{}")
    store.put(ownership.OWNER, b"{}", if_absent=True)
    assert expire.delete(store, [old.body.id], [KEY], allow_last_good=True) == (old.body.id,)
    assert backup_ids(store) == [new.body.id]
