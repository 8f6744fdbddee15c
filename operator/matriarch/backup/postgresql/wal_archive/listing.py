"""List the files under wal/ in a store, and read the timeline histories."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, WalName, parse
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository, system_of
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch, parse_history
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True)
class ArchivedFile:
    """An archived WAL file as the store lists it."""

    name: WalName
    key: str
    size: int
    modified: datetime


@dataclass(frozen=True, slots=True)
class Listing:
    files: tuple[ArchivedFile, ...]
    strange: tuple[str, ...]
    """Unrecognized keys under wal/. They are reported but never deleted."""

    @property
    def segment_files(self) -> Iterator[ArchivedFile]:
        return (s for s in self.files if s.name.kind == "segment")

    @property
    def segments(self) -> dict[tuple[int, int], datetime]:
        """Return (timeline, segment number) → the time when the store received the segment."""
        return {(s.name.timeline, s.name.start // SEGMENT_SIZE): s.modified for s in self.segment_files}

    @property
    def segment_names(self) -> frozenset[str]:
        return frozenset(s.name.text for s in self.segment_files)


def read_listing(store: Store) -> Listing:
    files = []
    strange = []
    for entry in store.list("wal"):
        text = entry.key.rpartition("/")[2]
        name = parse(text.removesuffix(ENCRYPTED) if text.endswith(ENCRYPTED) else text.removesuffix(PLAIN))
        if name is not None and entry.key in (name.key(encrypted=True), name.key(encrypted=False)):
            files.append(ArchivedFile(name, entry.key, entry.size, entry.modified))
        else:
            strange.append(entry.key)
    return Listing(tuple(files), tuple(strange))


def histories(
    store: Store, listing: Listing, keys: tuple[Kek, ...], system: int | None = None
) -> tuple[dict[int, tuple[Switch, ...]], dict[int, Refused | Corrupt]]:
    """Return the full history of each timeline, and the error for each history that cannot be read.

    If `system` is None, it is taken from the prefix's owner marker. Raises Unavailable, or Corrupt if that marker is
    damaged.
    """
    found: dict[int, tuple[Switch, ...]] = {}
    unread: dict[int, Refused | Corrupt] = {}
    files = [s for s in listing.files if s.name.kind == "history"]
    if not files:
        return found, unread
    system = system_of(store) if system is None else system
    for stored in files:
        try:
            data = read_file(store, stored, keys, system)
        except (Refused, Corrupt) as error:
            unread[stored.name.timeline] = error
            continue
        if data is not None:
            found[stored.name.timeline] = parse_history(stored.name.timeline, data.decode())
    return found, unread


def read_file(store: Store, stored: ArchivedFile, keys: tuple[Kek, ...], system: int) -> bytes | None:
    """Return the verified content, or None if the file was deleted. Raises Refused, Corrupt or Unavailable."""
    encrypted = stored.key.endswith(ENCRYPTED)
    if encrypted and not keys:
        raise Refused("no key was given", reason=Reason.KEY_MISSING)
    return open_reader(store, keys if encrypted else (), system).get(stored.name)


def open_reader(store: Store, keys: tuple[Kek, ...], system: int) -> WalRepository:
    cluster = ClusterIdentity(namespace="", name="", uid="")
    return WalRepository(store, Keyring(keys, time.time), system=system, cluster=cluster)
