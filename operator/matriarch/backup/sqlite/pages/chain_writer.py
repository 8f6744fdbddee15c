"""Start a chain at a backup, and append change sets to it."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import islice
from pathlib import Path
from typing import IO

from matriarch.backup.sqlite import restore
from matriarch.backup.sqlite.identity import own_recent_backups
from matriarch.backup.sqlite.pages import change_set
from matriarch.backup.sqlite.pages.hashes import PageHashes
from matriarch.backup.sqlite.pages.scan import Scan
from matriarch.backup.sqlite.pages.states import is_good_base
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.sqlite.pages import IdleRecord, was_paused
from matriarch.repository import catalog, failed_checks, page_chains, page_damage
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_index import NEIGHBORS
from matriarch.repository.manifest_reader import KEY_REASONS
from matriarch.repository.stores.base import ObjectExists, Store


def find_base(store: Store, path: Path, key: Kek | None) -> OpenedManifest | None:
    """Return the newest good backup of the file that was made with this key, or without one for None.

    A slot that a rotation added does not count, because the old key would also open the new changes.
    """
    for manifest in islice(own_recent_backups(store, path), NEIGHBORS):
        if (manifest.body.encryption is None) != (key is None) or not is_good_base(store, manifest):
            continue
        try:
            return catalog.load_full_manifest(store, manifest).open([key] if key else [])
        except Corrupt:
            continue
        except Refused as error:
            if error.reason not in KEY_REASONS:
                raise
    return None


@dataclass(frozen=True, slots=True)
class PendingChangeSet:
    key: str
    time: datetime
    scan: Scan
    pages: IO[bytes]
    pause: IdleRecord | None  # if nothing watched the database for a while before the scan


class ChainWriter:
    """A new chain. An earlier one is never continued, because its writer may still be running."""

    def __init__(self, store: Store, base: OpenedManifest, stop: StopFlag) -> None:
        """Download the base to hash its pages. Raises Corrupt if it is damaged, and records that in the store."""
        self.base = base
        self.hashes = PageHashes.of_file(restore.read_backup(store, base, stop))
        self.length = 0
        self._folder = page_chains.new_chain_folder(base.body.id)
        self._last_key: str | None = None
        self._previous = base.manifest.sha256
        self._time = datetime.fromisoformat(base.body.finished)
        self._last_seen = self._time  # when the database last matched the newest change set
        self.has_failed = False  # whether a round has failed since the database was last watched

    def note_unchanged(self, time: datetime) -> None:
        self._last_seen = max(self._last_seen, time)
        self.has_failed = False

    def prepare(self, scan: Scan, pages: IO[bytes], interval: timedelta) -> PendingChangeSet | None:
        """Return None if nothing has changed. The first change set is always stored: it shows that the chain began.

        `interval` is the time that was planned between the previous scan and this one.
        """
        if self.length and scan.hashes.digest() == self._previous:
            self.note_unchanged(scan.began)
            return None
        time = max(scan.time, self._time + timedelta(milliseconds=1))  # The clock may have been set back.
        key = page_chains.change_set_key(
            self._folder,
            sequence=self.length + 1,
            time=time,
            rows=scan.rows,
            bookkeeping_rows=scan.bookkeeping_rows,
            encrypted=self.base.dek is not None,
        )
        is_late = self.length > 0 and was_paused(self._last_seen, time, interval, after_failure=self.has_failed)
        return PendingChangeSet(key, time, scan, pages, IdleRecord(self.length, self._last_seen) if is_late else None)

    def append(self, store: Store, pending: PendingChangeSet, stop: StopFlag) -> None:
        """After a failure, call this again with the same change set: the store may have received it."""
        scan = pending.scan
        head = change_set.Head(
            format=change_set.FORMAT,
            previous=self._previous,
            digest=scan.hashes.digest(),
            page_size=scan.page_size,
            page_count=len(scan.hashes),
        )
        if pending.pause is not None:  # It comes first, so that no reader takes the pause for idleness.
            page_chains.write_pause(store, self._folder, pending.pause)
        with contextlib.suppress(ObjectExists):
            change_set.write(store, self.base, pending.key, head, pending.pages, stop)
        self.hashes = scan.hashes
        self.length += 1
        self._last_key = pending.key
        self._previous = head.digest
        self._time = self._last_seen = pending.time

    def record_idle(self, store: Store, until: datetime) -> None:
        page_chains.write_idle_record(store, self._folder, IdleRecord(self.length, until))

    def needs_review(self, store: Store) -> bool:
        """Return whether the chain has lost its end, or a check has failed for it or its base. This lists nothing."""
        if self._last_key is not None and store.size(self._last_key) is None:
            return True
        if page_damage.read_damage(store, self._folder) is not None:
            return True
        return failed_checks.read_failure(store, self.base.manifest) is not None

    def review(self, store: Store) -> bool:
        """Return whether every change set is listed, and none is known to be damaged. A loss is recorded."""
        chain = next(iter(page_chains.read_chains(store, self._folder)), None)
        if chain is None:
            return self.length == 0
        if len(chain.before_gap) < self.length and not chain.is_damaged:
            page_damage.record_check(store, chain, Depth.READ, len(chain.before_gap), has_failed=True)
        return len(chain.intact) == self.length
