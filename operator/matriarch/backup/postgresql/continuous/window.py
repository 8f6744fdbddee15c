"""Read from a store how far a server's continuous backup can be restored, without the server or `serve`."""

from __future__ import annotations

from datetime import datetime

from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import end_of, restorable
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store


def has_archive(store: Store) -> bool:
    return any(store.list("wal"))


def restorable_until(store: Store, keys: tuple[Kek, ...]) -> datetime | None:
    """Return the latest time to which this folder can be recovered, or None without WAL or a good base backup.

    This blocks, and lists only the WAL after the newest base backup. `keys` must be empty for an unencrypted archive.
    Raises MatriarchError.
    """
    if not has_archive(store) or not (bases := good_bases(store, keys, 1)):
        return None
    listing = read_listing(store, end_of(bases[0].manifest.body))
    windows = restorable(store, keys, listing=listing, backups=tuple(bases)).windows
    return windows[-1][1] if windows else None
