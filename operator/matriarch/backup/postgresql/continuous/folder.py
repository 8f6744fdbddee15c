"""The folder in a store that one server archives to. All calls block."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from matriarch.backup.continuous import require_decrypting_key, store_refusal
from matriarch.backup.postgresql.continuous.live_wal import WalFacts
from matriarch.backup.postgresql.continuous.requirements import SLOT_PREFIX
from matriarch.backup.postgresql.wal_archive.idle_record import read_idle_record, write_idle_record
from matriarch.backup.postgresql.wal_archive.listing import Listing, histories, open_reader, read_listing
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import base_of
from matriarch.common.cancellation import StopFlag
from matriarch.common.digests import short_digest
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.continuous_wal import MAX_BASES_PER_HOUR
from matriarch.decide.restore.recovery_window import BaseBackup, IdleRecord, all_timeline_starts, connected_from, leads
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch, WalPosition
from matriarch.repository import ownership
from matriarch.repository.base_proof import prove_base
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

_STORE_OUTAGE = 10.0  # Seconds that one call waits for the store. The archiver's own backoff then takes over.
_MAX_GAPS = 100  # in the idle record


@dataclass(frozen=True, slots=True)
class ArchiveEnd:
    last: WalName
    connected_from: int
    """An LSN from which the archive reaches `last` without a gap. There may be more WAL before it."""


def good_bases(
    store: Store, keys: tuple[Kek, ...], limit: int, index: ManifestIndex | None = None
) -> list[StoredBackup]:
    """Return the newest physical backups that these keys can restore."""
    index = index or ManifestIndex(store)
    inspector = Inspector(store, index, keys)
    bases = []
    for manifest in index.walk():
        if manifest.body.physical is None:
            continue
        backup = inspector.inspect(manifest)
        if backup.is_good and backup.opens:
            bases.append(backup)
        if len(bases) == limit:
            break
    return bases


class ArchiveFolder:
    def __init__(self, spec: StoreSpec, keys: tuple[Kek, ...], system: int, stop: StopFlag) -> None:
        """Without `keys`, nothing is encrypted. Nothing is contacted yet."""
        self.spec = spec
        self.keys = keys
        self.system = system
        self.store = open_store(spec, stop, outage=_STORE_OUTAGE)
        self.wal = open_reader(self.store, keys, system)
        self._is_full = False
        self._index: ManifestIndex | None = None  # as `bases` has last read it
        self._record: IdleRecord | None = None

    def claim(self) -> str:
        """Claim the folder, and return the name of its replication slot. Raises Refused."""
        require_decrypting_key(self.keys[0] if self.keys else None)
        self.store.check()
        if not ownership.claim(self.store, None, str(self.system), timestamp(self.store.now())):
            raise store_refusal(self.store.address)
        # A directory can have another path in each container, but its owner file has the time of the claim.
        address = "" if self.spec.local else self.store.address
        return SLOT_PREFIX + short_digest(f"{address} {self.store.get(ownership.OWNER)!r}", length=16)

    def bases(self, server: WalFacts) -> list[BaseBackup]:
        """Return the newest good base backups from which the server's timeline descends, newest first."""
        index = ManifestIndex(self.store)
        backups = good_bases(self.store, self.keys, MAX_BASES_PER_HOUR, index)
        self._index = index
        newest = [base_of(backup.manifest.body) for backup in backups]
        return [base for base in newest if base.timeline == server.timeline or leads(base, server.history)]

    def prove(self, base: BaseBackup) -> bool:
        """Apply `prove_base` to a backup that `bases` has returned last, without listing the manifests again."""
        manifest = self._index.get(base.id) if self._index else None
        return manifest is not None and prove_base(self.store, manifest, self._index)

    def find_end(self) -> ArchiveEnd | None:
        """Return None if the folder has no WAL. Usually, only the WAL after the newest base backup is listed."""
        listing = None
        for backup in good_bases(self.store, self.keys, 1):
            listing = self.list_after(base_of(backup.manifest.body))
        if listing is None or listing.last_segment is None:
            listing = read_listing(self.store)
        if (last := listing.last_segment) is None:
            return None
        # The copier scans the last segment itself, and then stores none after such a record.
        listing.segments.unreplayable.discard((last.name.timeline, last.name.start // SEGMENT_SIZE))
        return ArchiveEnd(last.name, self.connected_from(listing, last.name))

    def list_after(self, base: BaseBackup) -> Listing:
        return read_listing(self.store, WalPosition(base.timeline, base.stop - SEGMENT_SIZE))

    def connected_from(self, listing: Listing, last: WalName) -> int:
        """Return the LSN from which the listed WAL can be replayed up to the end of `last`."""
        line: tuple[Switch, ...] = ()
        if listing.segments.timelines - {last.timeline}:
            line = histories(self.store, listing, self.keys, self.system)[0].get(last.timeline, ())
        return connected_from(listing.segments, all_timeline_starts(last.timeline, line), last.end)

    def publish(self, name: WalName, data: bytes) -> None:
        """Raises Refused (SplitBrain) if the folder has other WAL under this name."""
        with self.uploading():
            self.wal.put(name, data)

    @contextlib.contextmanager
    def uploading(self) -> Iterator[None]:
        """Note whether the store refuses the block's WAL because it is full."""
        try:
            yield
        except Unavailable as error:
            self._is_full = error.reason == Reason.STORE_FULL
            raise
        self._is_full = False

    @property
    def free_when_full(self) -> int | None:
        """Return the free bytes on the disk of a local store that has refused the last file, and otherwise None."""
        if self._is_full and self.spec.local is not None:
            with contextlib.suppress(OSError):
                return shutil.disk_usage(self.spec.local.path).free
        return None

    def record_complete(self, next_segment: WalName, until: datetime, connected_from: int) -> None:
        """Store that the segments before `next_segment` have every commit up to `until`.

        The previous record is carried over if its segment was lost, so that the times before that gap stay restorable.
        """
        previous = self._record or read_idle_record(self.wal)
        before_gaps = previous.before_gaps if previous else ()
        if previous is not None:
            name = WalName(previous.segment, "segment")
            if name.start < connected_from and not self.wal.has(name):
                before_gaps = (*before_gaps, IdleRecord(previous.segment, previous.until))[-_MAX_GAPS:]
        record = IdleRecord(next_segment.text, until, before_gaps)
        write_idle_record(self.wal, record)
        self._record = record
