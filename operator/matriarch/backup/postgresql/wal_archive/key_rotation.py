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
from typing import Any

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
    known = catalog.read_catalog(store)
    yield from _unreadable_entries(known)

    def describe(data_key: Each) -> DataKeyEntry:
        what, dek_id, own, _ = data_key
        return DataKeyEntry(what, dek_id, _ids(store, dek_id, own))

    yield from map_ahead(describe, _each(store, known), _WORKERS)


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
    known = catalog.read_catalog(store)  # Read it once, so that unreadable manifests are reported and not skipped.
    new = with_store_salt(store, new)
    done = list(_unreadable_entries(known))

    def rotate_one(data_key: Each) -> DataKeyEntry:
        what, dek_id, own, prove = data_key
        error = ""
        try:
            if not check_only:
                add_slot(store, what, dek_id, own, old, new)
            prove(_open(store, what, dek_id, own, (new,)))
        except (Refused, Corrupt) as failure:
            error = str(failure)
        return DataKeyEntry(what, dek_id, _ids(store, dek_id, own), error)

    for entry in map_ahead(rotate_one, _each(store, known), _WORKERS):
        progress()
        done.append(entry)
    return done


def _unreadable_entries(known: catalog.Catalog) -> Iterator[DataKeyEntry]:
    for broken in known.broken:
        yield DataKeyEntry(broken.key, "", (), str(broken.error))


Slots = tuple[Mapping[str, Any], ...]
Each = tuple[str, str, Slots, Callable[[Dek], None]]


def _each(store: Store, known: catalog.Catalog) -> Iterator[Each]:
    """Yield a description, the ID, the embedded slots and a verification function for each data key."""
    for manifest in known.manifests:
        encryption = manifest.body.encryption
        if encryption is None:
            continue

        def prove(dek: Dek, manifest: Any = manifest, encryption: Any = encryption) -> None:
            # Verify the data key against the manifest's HMAC, by opening the manifest with a temporary slot.
            once = Kek.generate()
            catalog.load_full_manifest(store, manifest).open([once], [*encryption.slots, once.wrap(dek)])

        yield manifest.body.name, encryption.dek, encryption.slots, prove
    seen: set[str] = set()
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
        if peeked.header.dek_id in seen:
            continue
        seen.add(peeked.header.dek_id)

        def trust(dek: Dek, name: WalName = file, header: Header = peeked.header, system: int = system) -> None:
            objects.authenticate_header(name, header, dek, system)

        yield f"WAL from {file}", peeked.header.dek_id, peeked.slots, trust


def add_slot(store: Store, what: str, dek_id: str, own: Slots, old: tuple[Kek, ...], new: Kek) -> None:
    """Add a slot for `new` to this data key, unless it has one. `own` holds the slots embedded in the object."""
    if has_slot([new], own) or has_added_slot(store, dek_id, (new,)):
        return
    slot = new.wrap(_open(store, what, dek_id, own, old))
    with contextlib.suppress(ObjectExists):  # Another run got there first. The caller verifies its slot.
        store.put(slot_key(dek_id, slot["kek"]), canonical(slot), if_absent=True)


def _open(store: Store, what: str, dek_id: str, own: Slots, keys: tuple[Kek, ...]) -> Dek:
    return open_slots(dek_id, (*own, *added_slots(dek_id, own, keys, store.get, store.list)), keys, what=what)


def _ids(store: Store, dek_id: str, own: Slots) -> tuple[str, ...]:
    added = [e.key.rpartition("/")[2].removesuffix(".json") for e in store.list(f"keys/{dek_id}")]
    return tuple(dict.fromkeys([*(str(s.get("kek")) for s in own), *added]))
