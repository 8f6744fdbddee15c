"""Verify every file in a WAL archive in full: decrypt it, check its digest, and check that it matches its name.

Without a key, only the start of an encrypted file is read, to check the object's size.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Mapping
from dataclasses import dataclass

import zstandard

from matriarch.backup.postgresql.verify import UNOPENED, describe_unreadable
from matriarch.backup.postgresql.wal_archive import objects, segment
from matriarch.backup.postgresql.wal_archive.fault_records import clear_damage, record_fault, shows_damage
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.listing import ArchivedFile, Listing, SegmentFault, name_in_key
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, WalName
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.workers import map_ahead
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store, read_head

WORKERS = 4  # Each holds up to three copies of a file, or 48 MiB.
_HEADER_READ_BYTES = 1 << 20  # Bytes to read, enough for any header and its slots.


@dataclass(frozen=True, slots=True)
class ArchiveVerification:
    """The result of verifying an archive. `damaged` and `unopened` map object keys to reasons.

    `unproven` counts unencrypted files without a checksum, which older releases wrote. A changed byte after their first
    page would go undetected.
    """

    files: int
    damaged: Mapping[str, str]
    unopened: Mapping[str, str]
    unproven: int


def verify_files(
    store: Store,
    listing: Listing,
    keys: tuple[Kek, ...],
    system: int,
    tracker: ProgressTracker,
    stop: StopFlag,
    *,
    allow_unencrypted: bool = False,
) -> ArchiveVerification:
    """Verify that the files are intact WAL of the database system `system`.

    The store gets a record of each damaged segment, and loses those of intact ones.
    Raises Unavailable if the store is unreachable, because that is no evidence of damage to a file.
    """
    segments = len(listing.segments) + sum(file.name.holds_wal for file in listing.others)
    sliced = sum(each.end - each.start for each in listing.segments.slices)
    tracker.step("Reading WAL", bytes_total=segments * SEGMENT_SIZE + sliced)
    reader = _Reader(store, listing, keys, system, tracker, allow_unencrypted=allow_unencrypted)
    for _ in map_ahead(reader.read, listing.files, WORKERS):
        stop.check()
    clear_damage(store, listing, reader.intact_again)
    return reader.conclude(listing.count)


class _Reader:
    """A verifier that several threads share. Every update of its collections is a single atomic operation."""

    def __init__(
        self,
        store: Store,
        listing: Listing,
        keys: tuple[Kek, ...],
        system: int,
        tracker: ProgressTracker,
        *,
        allow_unencrypted: bool,
    ) -> None:
        self._store = store
        self._keys = keys
        self._system = system
        self._tracker = tracker
        self._plain_is_well = allow_unencrypted or not keys
        self._added_slot = functools.cache(store.get)
        self._opened: set[str] = set()  # IDs of the data keys that were opened.
        self._damaged: dict[str, str] = {}
        self._unopened: dict[str, tuple[str, str]] = {}  # The reason, and the ID of the data key.
        self._vanished: list[str] = []
        self._unproven: list[str] = []
        self._recorded = set(listing.fault_records.values())
        self.intact_again: list[WalName] = []

    def read(self, stored: ArchivedFile, *, again: bool = True) -> None:
        try:
            if stored.key.endswith(ENCRYPTED):
                self._read_sealed(stored)
            else:
                self._read_plain(stored)
        except (Corrupt, Refused) as error:
            if error.reason == Reason.OBJECT_MISSING:
                self._vanished.append(stored.key)
            else:
                self._damaged[stored.key] = str(error)
                if shows_damage(error.reason):
                    record_fault(self._store, stored.name, SegmentFault.DAMAGED)
        except Unavailable as error:
            fault = describe_unreadable(self._store, error)
            if again:  # The store may have been briefly unavailable.
                self.read(stored, again=False)
            else:
                self._damaged[stored.key] = fault

    def conclude(self, listed: int) -> ArchiveVerification:
        # Files with the same data key have the same slot. If others could be opened, this file's slot was altered.
        altered = {key for key, (_, dek) in self._unopened.items() if dek in self._opened}
        for name in filter(None, map(name_in_key, altered)):
            record_fault(self._store, name, SegmentFault.DAMAGED)
        damaged = self._damaged | dict.fromkeys(altered, "Its key slot was altered.")
        unopened = {key: reason for key, (reason, _) in self._unopened.items() if key not in altered}
        return ArchiveVerification(listed - len(self._vanished), damaged, unopened, len(self._unproven))

    def _read_sealed(self, stored: ArchivedFile) -> None:
        body = self._store.get(stored.key) if self._keys else read_head(self._store, stored.key, _HEADER_READ_BYTES)
        if body is None:  # Retention deleted it after it was listed.
            self._vanished.append(stored.key)
            return
        peeked = objects.peek(stored.name, body)
        if stored.size != peeked.size:
            raise Corrupt(f"It has {stored.size} bytes instead of {peeked.size}.", reason=Reason.OBJECT_CORRUPT)
        try:
            # Use a fresh keyring. One that has cached the data key would not check this file's slot.
            keyring = Keyring(self._keys, time.time)
            dek = keyring.open(peeked.header.dek_id, peeked.slots, self._added_slot, self._store.list)
        except Refused as error:
            if error.reason not in (Reason.KEY_MISSING, Reason.WRONG_KEY):
                raise
            self._unopened[stored.key] = (UNOPENED[Reason(error.reason)], peeked.header.dek_id)
            self._tracker.add(len(body))
            return
        self._opened.add(dek.id)
        self._check(stored, objects.unseal(stored.name, body, system=self._system, dek=dek))

    def _read_plain(self, stored: ArchivedFile) -> None:
        body = self._store.get(stored.key)
        if body is None:
            self._vanished.append(stored.key)
            return
        self._check(stored, objects.expand(stored.name, body))
        if not zstandard.get_frame_parameters(body).has_checksum:
            self._unproven.append(stored.key)
        if not self._plain_is_well:
            self._unopened[stored.key] = (UNOPENED[Reason.UNENCRYPTED], "")

    def _check(self, stored: ArchivedFile, data: bytes) -> None:
        segment.check(stored.name, data, self._system)
        self._tracker.add(len(data))
        if stored.name in self._recorded:
            self.intact_again.append(stored.name)
