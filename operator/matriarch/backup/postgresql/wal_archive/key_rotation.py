"""Rotate the encryption key by adding a key slot for each backup and each data key of the WAL archive.

No object is rewritten. The rotation can be repeated at any point: a data key that already has a slot for the new key is
only verified. The old slots remain in the manifests and object headers, so the old key still opens everything that it
opened before.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import Any, NamedTuple

from matriarch.backup.postgresql.wal_archive import objects
from matriarch.backup.postgresql.wal_archive.idle_record import IDLE_RECORD
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, WalName
from matriarch.backup.postgresql.wal_archive.point_records import stream_records
from matriarch.backup.postgresql.wal_archive.wal_repository import system_of
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.workers import map_ahead
from matriarch.repository import catalog, ownership
from matriarch.repository.crypto.format import Header, canonical
from matriarch.repository.crypto.keys import Dek, Kek, has_slot, open_slots
from matriarch.repository.manifest_reader import added_slots, has_added_slot, slot_key, with_store_salt
from matriarch.repository.stores.base import PARALLEL_REQUESTS, ObjectExists, Store, read_head

_HEADER_READ_BYTES = 2 << 20  # Bytes to read, enough for any header and its slots.
_WORKERS = PARALLEL_REQUESTS // 2  # Headers are read while slots are added.


@dataclass(frozen=True, slots=True)
class DataKeyEntry:
    """One data key and the keys that open it. `what` names its backup or its range of the WAL archive."""

    what: str
    dek_id: str
    keys: tuple[str, ...]
    """IDs of the keys that have a slot."""
    error: str = ""
    """In a rotation, the reason why the new key does not open this data key."""


def list_data_keys(store: Store) -> Iterator[DataKeyEntry]:
    """Yield every data key in the store. This reads the start of each archived WAL file.

    Raises Corrupt for a damaged file, and Refused (BackupNotFound) if the prefix is not a cluster's.
    """
    ownership.require_cluster(store)
    backups = catalog.read_catalog(store)
    yield from _unreadable_entries(backups)

    def describe(data_key: _DataKey) -> DataKeyEntry:
        return DataKeyEntry(data_key.description, data_key.id, _key_ids(store, data_key.id, data_key.embedded_slots))

    yield from map_ahead(describe, _data_keys(store, backups), _WORKERS)


def rotate(
    store: Store, old: Iterable[Kek], new: Kek, progress: Callable[[], None] = lambda: None, *, check_only: bool = False
) -> list[DataKeyEntry]:
    """Give `new` access to everything that `old` opens, and verify each slot by reading it back from the store.

    With `check_only`, no slot is added. A backup or data key that fails is returned with its error and does not
    stop the rotation.

    Raises Refused (BadKey) if `new` is one of the old keys, and Refused (BackupNotFound) if the prefix is not a
    cluster's. Raises Corrupt for an archived file with a damaged header. Move that file away and run the rotation
    again.
    """
    old = tuple(old)
    if any(key.id == new.id for key in old):
        raise Refused(f"The new key ({new.label}) is one of the old keys; use a different key.", reason="BadKey")
    if not new.opens:
        raise Refused(
            f"{new.id} is a public key, which cannot verify the new key slots; use its private key.",
            reason="BadKey",
        )
    ownership.require_cluster(store)
    backups = catalog.read_catalog(store)  # Read it once, so that unreadable manifests are reported and not skipped.
    new = with_store_salt(store, new)
    entries = list(_unreadable_entries(backups))

    def rotate_one(data_key: _DataKey) -> DataKeyEntry:
        description, dek_id, embedded_slots, verify_key = data_key
        error = ""
        try:
            if not check_only:
                add_slot(store, description, dek_id, embedded_slots, old, new)
            verify_key(_open(store, description, dek_id, embedded_slots, (new,)))
        except (Refused, Corrupt) as failure:
            error = str(failure)
        return DataKeyEntry(description, dek_id, _key_ids(store, dek_id, embedded_slots), error)

    for entry in map_ahead(rotate_one, _data_keys(store, backups), _WORKERS):
        progress()
        entries.append(entry)
    return entries


def _unreadable_entries(backups: catalog.Catalog) -> Iterator[DataKeyEntry]:
    for broken in backups.broken:
        yield DataKeyEntry(broken.key, "", (), str(broken.error))


Slots = tuple[Mapping[str, Any], ...]


class _DataKey(NamedTuple):
    description: str
    id: str
    embedded_slots: Slots
    verify: Callable[[Dek], None]  # raises unless it is given the right key


def _data_keys(store: Store, backups: catalog.Catalog) -> Iterator[_DataKey]:
    """Yield the data keys of the backups, and then those of the WAL archive."""
    yield from _backup_keys(store, backups)
    yield from _archive_keys(store)


def _backup_keys(store: Store, backups: catalog.Catalog) -> Iterator[_DataKey]:
    for manifest in backups.manifests:
        encryption = manifest.body.encryption
        if encryption is None:
            continue

        def verify_key(dek: Dek, manifest: Any = manifest, encryption: Any = encryption) -> None:
            # Verify the data key against the manifest's HMAC, by opening the manifest with a temporary slot.
            temporary_key = Kek.generate()
            catalog.load_full_manifest(store, manifest).open(
                [temporary_key], [*encryption.slots, temporary_key.wrap(dek)]
            )

        yield _DataKey(manifest.body.name, encryption.dek, encryption.slots, verify_key)


def _archive_keys(store: Store) -> Iterator[_DataKey]:
    seen_ids: set[str] = set()
    files = chain(((s.key, s.name) for s in read_listing(store).files), stream_records(store))
    if store.size(idle := IDLE_RECORD.key(encrypted=True)):
        files = chain(files, [(idle, IDLE_RECORD)])
    encrypted = (file for key, file in files if key.endswith(ENCRYPTED))
    system = 0

    def read_header(file: WalName) -> tuple[WalName, bytes]:
        return file, read_head(store, file.key(encrypted=True), _HEADER_READ_BYTES)

    for file, head in map_ahead(read_header, encrypted, _WORKERS):
        system = system or system_of(store)
        peeked = objects.peek(file, head)
        if peeked.header.dek_id in seen_ids:
            continue
        seen_ids.add(peeked.header.dek_id)

        def verify_header(dek: Dek, name: WalName = file, header: Header = peeked.header, system: int = system) -> None:
            objects.authenticate_header(name, header, dek, system)

        yield _DataKey(f"WAL from {file}", peeked.header.dek_id, peeked.slots, verify_header)


def add_slot(
    store: Store, description: str, dek_id: str, embedded_slots: Slots, old: tuple[Kek, ...], new: Kek
) -> None:
    """Add a slot for `new` to this data key, unless it has one."""
    if has_slot([new], embedded_slots) or has_added_slot(store, dek_id, (new,)):
        return
    slot = new.wrap(_open(store, description, dek_id, embedded_slots, old))
    with contextlib.suppress(ObjectExists):  # Another run got there first. The caller verifies its slot.
        store.put(slot_key(dek_id, slot["kek"]), canonical(slot), if_absent=True)


def _open(store: Store, description: str, dek_id: str, embedded_slots: Slots, keys: tuple[Kek, ...]) -> Dek:
    return open_slots(
        dek_id,
        (*embedded_slots, *added_slots(dek_id, embedded_slots, keys, store.get, store.list)),
        keys,
        what=description,
    )


def _key_ids(store: Store, dek_id: str, embedded_slots: Slots) -> tuple[str, ...]:
    added = [e.key.rpartition("/")[2].removesuffix(".json") for e in store.list(f"keys/{dek_id}")]
    return tuple(dict.fromkeys([*(str(s.get("kek")) for s in embedded_slots), *added]))
