"""Detect data loss in a store by gathering its contents for `decide.backup.integrity`."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from itertools import pairwise

from matriarch.common.workers import map_ahead
from matriarch.decide.backup import integrity
from matriarch.decide.backup.integrity import ExpectedContents, KnownBackup, Link, StoreContents
from matriarch.repository import ownership
from matriarch.repository.catalog import Catalog
from matriarch.repository.spec import ExpectedStore, KnownManifest
from matriarch.repository.stores.base import PARALLEL_REQUESTS, Store


def find_losses(
    store: Store, known: Catalog, expected: ExpectedStore, has_segment: Callable[[str], bool] | None = None
) -> tuple[str, ...]:
    """Return one message per loss. Without `has_segment`, the WAL archive is not checked."""
    # An unreadable manifest is damaged, not lost, and says nothing about others. It already blocks deletion.
    damaged = {b.id for b in known.broken}
    head = expected.head
    wanted = ExpectedContents(
        head=None if head is None or head.id in damaged else Link(head.sequence, head.id, head.sha256),
        wal=expected.wal,
        backups=tuple(KnownBackup(b.id, b.sha256) for b in expected.backups if b.id not in damaged),
        accepted=known.newest_sequence if damaged else expected.accepted,
    )
    stored_links = links(known)
    holdings = StoreContents(
        owned=store.get(ownership.OWNER) is not None,
        there=stored_links,
        buried=_read_tombstones(store, stored_links, wanted),
        wal=None if has_segment is None else frozenset(filter(has_segment, [expected.wal or ""])),
    )
    return integrity.describe_losses(wanted, holdings)


def make_loss_check(store: Store, expected: ExpectedStore | None) -> Callable[[Catalog], bool] | None:
    """Return the `lacks` callback for `catalog.sweep`, or None if the store's earlier contents are unknown."""
    if expected is None or expected.head is None:
        return None
    return lambda known: bool(find_losses(store, known, expected))


def deleted(store: Store, expected: ExpectedStore | None) -> tuple[str, ...]:
    """Return the IDs of expected backups that were properly deleted, perhaps by a Job killed before it reported."""
    if expected is None or not expected.backups:
        return ()
    buried, existing = (
        {_number_and_id(e.key)[1] for e in store.list(folder)} for folder in ("tombstones", "manifests")
    )
    return tuple(b.id for b in expected.backups if b.id in buried - existing)


def _number_and_id(key: str) -> tuple[str, str]:
    digits, _, backup_id = key.rpartition("/")[2].removesuffix(".json").partition("-")
    return digits, backup_id


def links(known: Catalog) -> tuple[Link, ...]:
    return tuple(Link(m.body.sequence, m.body.id, m.sha256, m.body.previous) for m in known.manifests)


def head(store: Store, known: Catalog, remembered: KnownManifest | None) -> KnownManifest | None:
    """Return the newest manifest ever seen, even if retention has deleted it since."""
    newest = integrity.head_of(links(known))
    if newest is None or (remembered is not None and remembered.sequence > newest.sequence):
        return remembered
    return KnownManifest(id=newest.id, sha256=newest.sha256, sequence=newest.sequence)


def _read_tombstones(store: Store, there: tuple[Link, ...], wanted: ExpectedContents) -> tuple[Link, ...]:
    """Read the relevant tombstones: those of expected backups and of each manifest's predecessor.

    The others accumulate over years and are not read.
    """
    named = {}
    for entry in store.list("tombstones"):
        digits, backup_id = _number_and_id(entry.key)
        if digits.isdecimal():
            named[entry.key] = (int(digits), backup_id)
    ids = {k.id for k in wanted.backups} | ({wanted.head.id} if wanted.head is not None else set())
    numbers = {link.sequence for link in there} | {number for number, _ in named.values()}
    preceding = {later: earlier for earlier, later in pairwise(sorted(numbers))}
    before = {preceding.get(link.sequence, 0) for link in there}

    def read(key: str) -> Link | None:
        raw = store.get(key)
        # Omit its predecessor: the chain is not checked beyond a tombstone.
        return None if raw is None else Link(*named[key], hashlib.sha256(raw).hexdigest())

    keys = (key for key, (number, backup_id) in named.items() if backup_id in ids or number in before)
    return tuple(filter(None, map_ahead(read, keys, PARALLEL_REQUESTS)))
