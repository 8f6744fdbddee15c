"""Detect data loss in a store by gathering its contents for `decide.backup.integrity`."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise

from matriarch.common.workers import map_ahead
from matriarch.decide.backup import integrity
from matriarch.decide.backup.integrity import ExpectedContents, KnownBackup, Link, Missing, StoreContents
from matriarch.repository import ownership
from matriarch.repository.catalog import Catalog
from matriarch.repository.spec import ExpectedStore, KnownManifest
from matriarch.repository.stores.base import PARALLEL_REQUESTS, Store


def find_losses(
    store: Store, backups: Catalog, expected: ExpectedStore, has_segment: Callable[[str], bool] | None = None
) -> tuple[str, ...]:
    """Return one message per loss. Without `has_segment`, the WAL archive is not checked."""
    expected_contents, holdings = _gather(store, backups, expected)
    holdings = replace(
        holdings,
        owned=ownership.read_claim(store) is not None,
        wal=None if has_segment is None else frozenset(filter(has_segment, [expected.wal or ""])),
    )
    return integrity.describe_losses(expected_contents, holdings)


def find_missing(store: Store, backups: Catalog, expected: ExpectedStore) -> list[Missing]:
    """Like `find_losses`, for the manifests alone."""
    return list(integrity.find_missing(*_gather(store, backups, expected)))


def _gather(store: Store, backups: Catalog, expected: ExpectedStore) -> tuple[ExpectedContents, StoreContents]:
    # An unreadable manifest is damaged, not lost, and says nothing about others. It already blocks deletion.
    damaged = {b.id for b in backups.broken}
    head = expected.head
    expected_contents = ExpectedContents(
        head=None if head is None or head.id in damaged else Link(head.sequence, head.id, head.sha256),
        wal=expected.wal,
        backups=tuple(KnownBackup(b.id, b.sha256) for b in expected.backups if b.id not in damaged),
        accepted=backups.newest_sequence if damaged else expected.accepted,
    )
    stored_links = links(backups)
    buried = _read_tombstones(store, stored_links, expected_contents)
    return expected_contents, StoreContents(owned=True, there=stored_links, buried=buried)


def make_loss_check(store: Store, expected: ExpectedStore | None) -> Callable[[Catalog], bool] | None:
    """Return the `lacks` callback for `catalog.sweep`, or None if the store's earlier contents are unknown."""
    if expected is None or expected.head is None:
        return None
    return lambda backups: bool(find_losses(store, backups, expected))


def deleted(store: Store, expected: ExpectedStore | None) -> tuple[str, ...]:
    """Return the IDs of expected backups that were properly deleted, perhaps by a Job killed before it reported."""
    if expected is None or not expected.backups:
        return ()
    deleted_ids = _backup_ids_in(store, "tombstones") - _backup_ids_in(store, "manifests")
    return tuple(backup.id for backup in expected.backups if backup.id in deleted_ids)


def _backup_ids_in(store: Store, folder: str) -> set[str]:
    return {_number_and_id(entry.key)[1] for entry in store.list(folder)}


def _number_and_id(key: str) -> tuple[str, str]:
    digits, _, backup_id = key.rpartition("/")[2].removesuffix(".json").partition("-")
    return digits, backup_id


def links(backups: Catalog) -> tuple[Link, ...]:
    return tuple(Link(m.body.sequence, m.body.id, m.sha256, m.body.previous) for m in backups.manifests)


def head(store: Store, backups: Catalog, remembered: KnownManifest | None) -> KnownManifest | None:
    """Return the newest manifest ever seen, even if retention has deleted it since."""
    newest = integrity.head_of(links(backups))
    if newest is None or (remembered is not None and remembered.sequence > newest.sequence):
        return remembered
    return KnownManifest(id=newest.id, sha256=newest.sha256, sequence=newest.sequence)


def _read_tombstones(store: Store, manifests: tuple[Link, ...], expected: ExpectedContents) -> tuple[Link, ...]:
    """Read the relevant tombstones: those of expected backups and of each manifest's predecessor.

    The others accumulate over years and are not read.
    """
    tombstones = {}
    for entry in store.list("tombstones"):
        digits, backup_id = _number_and_id(entry.key)
        if digits.isdecimal():
            tombstones[entry.key] = (int(digits), backup_id)
    ids = {backup.id for backup in expected.backups}
    if expected.head is not None:
        ids.add(expected.head.id)
    numbers = {link.sequence for link in manifests} | {number for number, _ in tombstones.values()}
    preceding = {later: earlier for earlier, later in pairwise(sorted(numbers))}
    predecessors = {preceding.get(link.sequence, 0) for link in manifests}

    def read(key: str) -> Link | None:
        raw = store.get(key)
        # Omit its predecessor: the chain is not checked beyond a tombstone.
        return None if raw is None else Link(*tombstones[key], hashlib.sha256(raw).hexdigest())

    keys = (key for key, (number, backup_id) in tombstones.items() if backup_id in ids or number in predecessors)
    return tuple(filter(None, map_ahead(read, keys, PARALLEL_REQUESTS)))
