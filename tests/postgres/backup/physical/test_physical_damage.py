"""A restore reports any damage to a stored physical backup, and leaves the directory empty."""

from __future__ import annotations

import dataclasses
import random
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.basebackup import pack_plan, pack_reader
from matriarch.backup.postgresql.recovery import restore, unpacking
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.repository import catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import read_inventory
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import (
    KEY,
    Postgres,
    copy_store,
    local_store,
    make_backup,
    restore_backup,
    store_directory,
)
from tests.postgres.backup.physbed import physical_backup, physical_restore


@pytest.fixture(scope="module")
def backup_folder(source: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A store with two physical backups in several packs each, and a logical one before them."""
    folder = tmp_path_factory.mktemp("physical") / "store"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "matriarch.backup.postgresql.basebackup.backup.packs", lambda files: pack_plan.packs(files, 8 << 20)
        )
        # Does not compress, so that a pack has many chunks.
        source.sql(
            """CREATE TABLE noise AS SELECT g, (SELECT string_agg(uuid_send(gen_random_uuid()), ''::bytea)
               FROM generate_series(1, 400) WHERE g > 0) AS w FROM generate_series(1, 1500) g"""
        )
        make_backup(local_store(folder), source, task={"databases": ("app",)})
        physical_backup(local_store(folder), source)
        physical_backup(local_store(folder), source)
        source.sql("DROP TABLE noise")
    return folder


@pytest.fixture(params=["local", "s3"])
def store(request: pytest.FixtureRequest, backup_folder: Path, s3server: S3Server, tmp_path: Path) -> Store:
    return copy_store(backup_folder, request.param, s3server, tmp_path)


def packs(store: Store) -> list[Path]:
    """Return the packs of the newest backup, largest first."""
    folder = store_directory(store) / "physical" / catalog.find(store, "latest").body.id
    return sorted(folder.glob("*.pack.*"), key=lambda p: -p.stat().st_size)


def assert_refused(
    store: Store, directory: Path, reason: str, *, verified: bool = True, **options: object
) -> MatriarchError:
    """Assert that a restore fails for `reason`. With `verified`, a verification must fail for the same reason."""
    with pytest.raises((Corrupt, Refused)) as error:
        physical_restore(store, directory, **options)  # type: ignore[arg-type]
    assert error.value.reason == reason
    keys: tuple[Kek, ...] = options.get("keys", (KEY,))  # type: ignore[assignment]
    if verified:
        with pytest.raises((Corrupt, Refused)) as found:
            verify(store, str(options.get("backup", "latest")), keys)
        assert found.value.reason == reason
    assert not directory.exists() or not list(directory.iterdir())
    return error.value


def verify(store: Store, backup: str, keys: tuple[Kek, ...]) -> None:
    opened = restore.find(store, backup, keys, allow_unencrypted=False)
    unpacking.verify(store, opened, ProgressTracker(), StopFlag(), keys=keys)


def flip_bit(path: Path, position: int) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 0x10]))


def test_any_changed_byte_in_a_pack_or_map_is_detected(store: Store, tmp_path: Path) -> None:
    rng = random.Random(5)
    manifest = catalog.find(store, "latest")
    folder = packs(store)[0].parent
    for path in (*packs(store)[:3], packs(store)[-1], *folder.glob("map.*")):
        size = path.stat().st_size
        header = int.from_bytes(path.read_bytes()[16:20], "big")
        # A copy may replace the key slots after the header, but the stored digest still covers them.
        positions = (0, 9, 40, header + 2, size - 1, *(rng.randrange(size) for _ in range(3)))
        for position in positions if isinstance(store, LocalDirectory) else positions[-2:]:
            flip_bit(path, position)
            found = assert_refused(store, tmp_path / "data", "ObjectCorrupt", verified=False)
            assert path.name in str(found), position
            store.delete(catalog.check_key(manifest))  # After a failed check, a restore compares more digests.
            flip_bit(path, position)
    physical_restore(store, tmp_path / "data")


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        pytest.param(lambda p: p[0].unlink(), "ObjectMissing", id="gone"),
        pytest.param(lambda p: p[0].write_bytes(p[0].read_bytes()[:-1]), "ObjectCorrupt", id="cut by one byte"),
        pytest.param(lambda p: p[0].write_bytes(p[0].read_bytes() + b"\0"), "ObjectCorrupt", id="a byte more"),
        pytest.param(lambda p: p[0].write_bytes(b""), "ObjectCorrupt", id="empty"),
        pytest.param(lambda p: shutil.copy(p[1], p[0]), "ObjectCorrupt", id="doubled"),
        pytest.param(lambda p: swap_first_chunks(p[0]), "ObjectCorrupt", id="two chunks in the other order"),
    ],
)
def test_altered_or_missing_pack_is_refused(
    store: Store, tmp_path: Path, damage: Callable[[list[Path]], object], reason: str
) -> None:
    pack_files = packs(store)
    damage(pack_files)
    assert pack_files[0].name in str(assert_refused(store, tmp_path / "data", reason))


def swap_first_chunks(path: Path) -> None:
    """Swap the first two chunks of an encrypted object."""
    data = path.read_bytes()
    begin = int.from_bytes(data[16:20], "big")
    begin += 4 + int.from_bytes(data[begin : begin + 4], "big")
    chunk = (1 << 20) + 16
    assert len(data) > begin + 2 * chunk
    a = data[begin : begin + chunk]
    b = data[begin + chunk : begin + 2 * chunk]
    path.write_bytes(data[:begin] + b + a + data[begin + 2 * chunk :])


def test_swapped_packs_and_objects_of_another_backup_are_refused(store: Store, tmp_path: Path) -> None:
    first, second = packs(store)[:2]
    one = first.read_bytes()
    two = second.read_bytes()
    first.write_bytes(two)
    second.write_bytes(one)
    assert_refused(store, tmp_path / "data", "ObjectCorrupt")
    first.write_bytes(one)
    second.write_bytes(two)
    (other,) = (d for d in first.parent.parent.iterdir() if d != first.parent)
    shutil.copy(other / first.name, first)
    assert first.name in str(assert_refused(store, tmp_path / "data", "ObjectCorrupt"))
    shutil.copy(next(other.glob("map.*")), next(first.parent.glob("map.*")))
    assert "map.json" in str(assert_refused(store, tmp_path / "data", "ObjectCorrupt"))


def test_restore_does_not_clear_a_wrong_piece_digest_that_verify_found(source, tmp_path, monkeypatch):
    store = local_store(tmp_path / "store")
    piece = pack_reader.Piece
    monkeypatch.setattr(pack_reader, "Piece", lambda **fields: dataclasses.replace(piece(**fields), sha256="0" * 64))
    physical_backup(store, source)
    with pytest.raises(Corrupt, match="SHA-256 of"):
        verify(store, "latest", (KEY,))
    assert_refused(store, tmp_path / "data", "ObjectCorrupt", backup=catalog.find(store, "latest").body.id)


def test_restore_needs_the_right_key(store: Store, tmp_path: Path) -> None:
    assert_refused(store, tmp_path / "data", "WrongKey", keys=(Kek.of(bytes(32)),))
    assert_refused(store, tmp_path / "data", "KeyMissing", keys=())


def test_nonempty_directory_is_refused(store: Store, tmp_path: Path) -> None:
    for name, expected_error in (("postmaster.pid", "a server is or was running"), ("mine", "not empty")):
        directory = tmp_path / name
        directory.mkdir()
        (directory / name).write_text("1")
        with pytest.raises(Refused, match=expected_error) as error:
            physical_restore(store, directory)
        assert error.value.reason == Reason.TARGET_NOT_EMPTY
        assert [p.name for p in directory.iterdir()] == [name]


def test_logical_and_physical_backups_are_not_interchangeable(store: Store, tmp_path: Path, target: Postgres) -> None:
    kinds = {m.body.kind: m.body.id for m in catalog.read_catalog(store).manifests}
    assert "logical backup" in str(assert_refused(store, tmp_path / "data", "BadSpec", backup=kinds["logical"]))
    with pytest.raises(Refused, match="physical backup") as error:
        restore_backup(store, target, backup=kinds["physical"])
    assert error.value.reason == Reason.BAD_SPEC


def test_a_backup_with_a_missing_pack_does_not_count(store: Store) -> None:
    assert [backup.is_good for backup in read_inventory(store, [KEY]).backups] == [True, True, True]
    packs(store)[2].unlink()
    assert [backup.is_good for backup in read_inventory(store, [KEY]).backups] == [False, True, True]
