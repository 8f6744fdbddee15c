"""Test that key rotation covers backups and WAL without rewriting objects, and can be rerun after a crash."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Refused
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.repository import manifest_reader, ownership
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Dek, Kek
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.archive_world import CLUSTER, parse_wal_name, wal_segment
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup, object_keys

NEW = Kek.of(b"n" * 32)
FOREIGN = Kek.of(b"f" * 32)


class SimulatedCrash(Exception):  # noqa: N818 - clear without the Error suffix
    pass


class CrashingStore:
    """A store that dies after its first change."""

    def __init__(self, store: LocalDirectory) -> None:
        self._store = store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        self._store.put(key, data, if_absent=if_absent)
        raise SimulatedCrash


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    (tmp_path / "store").mkdir()
    found = LocalDirectory(LocalStore(path=str(tmp_path / "store")))
    ownership.claim(found, None, SYSTEM, "now")
    return found


def wal_repository(store: LocalDirectory, key: Kek, day: int = 0) -> WalRepository:
    return WalRepository(store, Keyring([key], lambda: day * 86400.0), system=int(SYSTEM), cluster=CLUSTER)


def test_parent_of_cluster_folder_is_refused(tmp_path: Path) -> None:
    (tmp_path / "above" / "orders-1").mkdir(parents=True)
    ownership.claim(LocalDirectory(LocalStore(path=str(tmp_path / "above" / "orders-1"))), None, SYSTEM, "now")
    above = LocalDirectory(LocalStore(path=str(tmp_path / "above")))
    for check_only in (False, True):
        with pytest.raises(Refused, match=r"not a cluster's directory.*orders-1"):
            key_rotation.rotate(above, [] if check_only else [KEY], NEW, check_only=check_only)
    with pytest.raises(Refused, match="not a cluster's directory"):
        list(key_rotation.list_data_keys(above))


def test_rotation_covers_all_objects_and_resumes_after_crashes(store: LocalDirectory) -> None:
    backups = [add_backup(store, age) for age in (2, 1)]
    names = [parse_wal_name(segment_name(1, n * SEGMENT_SIZE)) for n in range(1, 4)]
    for n, name in enumerate(names, 1):
        wal_repository(store, KEY, day=n // 2).put(name, wal_segment(1, n, system=int(SYSTEM)))
    before = {key: store.get(key) for key in object_keys(store)}
    assert all(entry.error for entry in key_rotation.rotate(store, [], NEW, check_only=True))
    crashes = 0
    while True:
        try:
            # a store, by delegation
            rotated = key_rotation.rotate(CrashingStore(store), [KEY], NEW)  # type: ignore[arg-type]
            break
        except SimulatedCrash:
            crashes += 1
    assert 1 <= crashes <= len(rotated) == 2 + 3  # Several slots are written at once.
    assert not any(entry.error for entry in rotated)
    assert {key: store.get(key) for key in before} == before
    assert all(set(entry.keys) == {KEY.id, NEW.id} for entry in key_rotation.list_data_keys(store))
    for manifest in backups:
        assert manifest_reader.open_manifest(store, manifest, [NEW]).body == manifest.body
    assert wal_repository(store, NEW).get(names[2]) == wal_segment(1, 3, system=int(SYSTEM))
    after = object_keys(store)
    assert not any(entry.error for entry in key_rotation.rotate(store, [KEY], NEW))
    assert object_keys(store) == after


def test_foreign_key_and_forged_slot_are_reported(store: LocalDirectory) -> None:
    readable = add_backup(store, 2)
    foreign = add_backup(store, 1, key=FOREIGN)
    rotated = {entry.what: entry for entry in key_rotation.rotate(store, [KEY], NEW)}
    assert rotated[readable.body.name].error == ""
    assert FOREIGN.id in rotated[foreign.body.name].error
    # Store a slot that holds the wrong data key.
    encryption = foreign.body.encryption
    assert encryption is not None
    store.put(manifest_reader.slot_key(encryption.dek, NEW.id), canonical(NEW.wrap(Dek(b"x" * 32, encryption.dek))))
    assert (
        "altered"
        in {entry.what: entry for entry in key_rotation.rotate(store, [KEY, FOREIGN], NEW)}[foreign.body.name].error
    )
    with pytest.raises(Refused):
        key_rotation.rotate(store, [KEY, NEW], NEW)
