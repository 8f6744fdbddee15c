"""A restore reports the reason for any damage to a stored backup, and leaves the target unchanged."""

from __future__ import annotations

import json
import random
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.load import loader
from matriarch.backup.postgresql.wal_archive.key_rotation import rotate
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.repository import catalog, manifest_reader
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import (
    KEY,
    Postgres,
    copy_store,
    keys_in,
    local_store,
    make_backup,
    restore_backup,
    store_directory,
)


@pytest.fixture(scope="module")
def two_backups(source: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A store with two complete backups of one server."""
    folder = tmp_path_factory.mktemp("damage") / "store"
    make_backup(local_store(folder), source)
    make_backup(local_store(folder), source)
    return folder


@pytest.fixture(params=["local", "s3"])
def store(request: pytest.FixtureRequest, two_backups: Path, s3server: S3Server, tmp_path: Path) -> Store:
    return copy_store(two_backups, request.param, s3server, tmp_path)


def assert_refused(
    store: Store, target: Postgres, reason: str, *, backup: str = "latest", **options: object
) -> MatriarchError:
    """Assert that a restore and a verification fail with the same error, and return it."""
    before = target.state()
    with pytest.raises((Corrupt, Refused)) as error:
        restore_backup(store, target, backup=backup, **options)  # type: ignore[arg-type]
    assert target.state() == before
    assert error.value.reason == reason
    if "manifest_sha256" not in options:  # only a restore takes this option
        keys: tuple[Kek, ...] = options.get("keys", (KEY,))  # type: ignore[assignment]
        with pytest.raises((Corrupt, Refused)) as found:
            loader.check_object(
                store,
                manifest_reader.find_trusted(store, backup, keys, allow_unencrypted=False),
                ProgressTracker(),
                StopFlag(),
            )
        assert str(found.value) == str(error.value)
    return error.value


def data_file(store: Store) -> Path:
    return store_directory(store) / catalog.find(store, "latest").body.object.path


def flip_bit(path: Path, position: int) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= 0x40
    path.write_bytes(data)


def test_any_changed_byte_in_the_object_is_detected(store: Store, target: Postgres) -> None:
    path = data_file(store)
    original = path.read_bytes()
    rng = random.Random(1)
    header = int.from_bytes(original[16:20], "big")
    named = [
        0,
        8,
        16,
        20,
        21,
        40,
        header - 40,
        header - 1,
        header,
        header + 3,
        header + 20,
        len(original) - 17,
        len(original) - 1,
    ]
    before = target.state()
    more = 40 if isinstance(store, LocalDirectory) else 5
    for position in (*named, *(rng.randrange(len(original)) for _ in range(more))):
        flip_bit(path, position)
        with pytest.raises((Corrupt, Refused)) as error:
            restore_backup(store, target, backup="latest")
        assert error.value.reason == "ObjectCorrupt", position
        path.write_bytes(original)
    assert target.state() == before
    restore_backup(store, target, amcheck=False)


def test_any_changed_byte_in_the_manifest_is_detected(store: Store, target: Postgres) -> None:
    path = store_directory(store) / catalog.find(store, "latest").key
    original = path.read_bytes()
    rng = random.Random(2)
    before = target.state()
    more = 60 if isinstance(store, LocalDirectory) else 10
    for position in (0, 1, len(original) - 1, *(rng.randrange(len(original)) for _ in range(more))):
        flip_bit(path, position)
        with pytest.raises(Corrupt) as error:
            restore_backup(store, target, backup="latest")
        assert error.value.reason == "ManifestCorrupt", position
        path.write_bytes(original)
    assert target.state() == before


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        pytest.param(lambda p, _: p.write_bytes(p.read_bytes()[:-1]), "ObjectCorrupt", id="cut by one byte"),
        pytest.param(lambda p, _: p.write_bytes(p.read_bytes()[: 1 << 14]), "ObjectCorrupt", id="cut in the middle"),
        pytest.param(lambda p, _: p.write_bytes(b""), "ObjectCorrupt", id="empty"),
        pytest.param(lambda p, _: p.write_bytes(p.read_bytes() + b"\0"), "ObjectCorrupt", id="a byte more"),
        pytest.param(lambda p, _: p.write_bytes(p.read_bytes() * 2), "ObjectCorrupt", id="twice itself"),
        pytest.param(lambda p, other: shutil.copy(other, p), "ObjectCorrupt", id="another backup's object"),
        pytest.param(lambda p, _: p.unlink(), "ObjectMissing", id="gone"),
    ],
)
@pytest.mark.core
def test_altered_or_missing_object_is_refused(
    store: Store, target: Postgres, damage: Callable[[Path, Path], object], reason: str
) -> None:
    path = data_file(store)
    (other,) = (p for p in path.parent.iterdir() if p != path)
    damage(path, other)
    error = assert_refused(store, target, reason)
    assert path.name in str(error)


def test_manifest_under_another_name_is_refused(store: Store, target: Postgres) -> None:
    """An attacker without the key tries to pass off an old backup as the newest."""
    first, second = sorted((store_directory(store) / "manifests").iterdir())
    second.write_bytes(first.read_bytes())
    assert_refused(store, target, "ManifestCorrupt")


def test_manifest_forged_without_the_key_is_refused(store: Store, target: Postgres) -> None:
    """The manifest is well-formed and its digest matches, but its HMAC is wrong."""
    import hashlib

    path = store_directory(store) / catalog.find(store, "latest").key
    outer = json.loads(path.read_bytes())
    outer["body"]["object"]["text_size"] -= 1
    outer["sha256"] = hashlib.sha256(canonical(outer["body"])).hexdigest()
    path.write_bytes(canonical(outer))
    assert "written without its key" in str(assert_refused(store, target, "ManifestCorrupt"))


def test_unencrypted_backup_cannot_silently_replace_an_encrypted_one(
    source: Postgres, store: Store, target: Postgres
) -> None:
    make_backup(store, source, key=None)
    assert "not encrypted" in str(assert_refused(store, target, "Unencrypted"))
    restore_backup(store, target, allow_unencrypted=True, amcheck=False)


def test_missing_manifest_is_reported(store: Store, target: Postgres) -> None:
    manifest = catalog.find(store, "latest")
    (store_directory(store) / manifest.key).unlink()
    assert_refused(store, target, "ManifestMissing", backup=manifest.body.id)
    # The other, intact backup is now the latest.
    assert catalog.find(store, "latest").body.id != manifest.body.id


def test_a_damaged_newest_manifest_is_not_skipped(store: Store, target: Postgres) -> None:
    flip_bit(store_directory(store) / catalog.find(store, "latest").key, 100)
    assert_refused(store, target, "ManifestCorrupt")
    assert len(catalog.read_catalog(store).broken) == 1


def test_rolled_back_store_is_detected(store: Store, target: Postgres) -> None:
    """The Backup's status records the digest of its manifest."""
    assert_refused(store, target, "ManifestCorrupt", manifest_sha256="0" * 64)


@pytest.mark.core
def test_wrong_or_missing_key_is_refused(store: Store, target: Postgres) -> None:
    wrong = Kek.of(bytes(32))
    message = str(assert_refused(store, target, "WrongKey", keys=(wrong,)))
    assert wrong.id in message
    assert KEY.id in message
    assert KEY.id in str(assert_refused(store, target, "KeyMissing", keys=()))
    with pytest.raises(Refused) as error:
        restore_backup(store, target, backup="backup-2001-01-01")
    assert error.value.reason == "BackupNotFound"


def test_key_added_by_rotation_decrypts_older_backups(store: Store, target: Postgres) -> None:
    new = Kek.of(b"n" * 32)
    for _ in range(2):  # rotation is idempotent
        assert not [holder for holder in rotate(store, [KEY], new) if holder.error]
    assert restore_backup(store, target, keys=(new,), amcheck=False).tables


def test_a_backup_without_its_key_writes_nothing(tmp_path: Path, source: Postgres) -> None:
    store = local_store(tmp_path / "store")
    with pytest.raises(Refused) as error:
        make_backup(store, source, key=None, task={"encryption": True})
    assert error.value.reason == "KeyMissing"
    assert list((tmp_path / "store").iterdir()) == []


def test_second_cluster_cannot_use_an_owned_prefix(store: Store, target: Postgres) -> None:
    """The other cluster is refused before it writes anything, and its retention touches nothing."""
    before = keys_in(store)
    with pytest.raises(Refused) as error:
        make_backup(
            store,
            target,
            servers=[target.server()],
            cluster=ClusterIdentity(namespace="dev", name="orders", uid="2"),
        )
    assert error.value.reason == "PrefixOwnedByAnother"
    assert "prod/orders" in str(error.value)
    assert keys_in(store) == before
