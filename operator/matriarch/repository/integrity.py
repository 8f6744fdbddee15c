"""A store compared with what it had: gathered by listing and reading, decided by decide.backup.integrity."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable

from matriarch.decide.backup import integrity
from matriarch.decide.backup.integrity import ExpectedContents, KnownBackup, Link, StoreContents
from matriarch.repository import ownership
from matriarch.repository.catalog import Catalog
from matriarch.repository.spec import ExpectedStore, KnownManifest
from matriarch.repository.stores.base import Store


def what_is_lost(
    store: Store, known: Catalog, expected: ExpectedStore, segments: Iterable[str] | None = None
) -> tuple[str, ...]:
    """One sentence for each loss. `segments`: names in the archive; None: they were not looked at."""
    # A manifest that cannot be read is damage, which freezes for itself: it is not gone, and says nothing of others.
    damaged = {b.id for b in known.broken}
    head = expected.head
    wanted = ExpectedContents(
        head=None if head is None or head.id in damaged else Link(head.sequence, head.id, head.sha256),
        wal=expected.wal,
        backups=tuple(KnownBackup(b.id, b.sha256) for b in expected.backups if b.id not in damaged),
        accepted=known.newest_sequence if damaged else expected.accepted,
    )
    there = links(known)
    holdings = StoreContents(
        owned=store.get(ownership.OWNER) is not None,
        there=there,
        buried=_buried(store, there, wanted),
        wal=None if segments is None else frozenset(segments),
    )
    return integrity.what_is_lost(wanted, holdings)


def lacking(store: Store, expected: ExpectedStore | None) -> Callable[[Catalog], bool] | None:
    """For catalog.sweep; None where nobody remembers what there was."""
    if expected is None or expected.head is None:
        return None
    return lambda known: bool(what_is_lost(store, known, expected))


def deleted(store: Store, expected: ExpectedStore | None) -> tuple[str, ...]:
    """Ids of expected backups that were deleted in order: who did it may have been killed before it could say so."""
    if expected is None or not expected.backups:
        return ()
    buried, there = ({_number_and_id(e.key)[1] for e in store.list(folder)} for folder in ("tombstones", "manifests"))
    return tuple(b.id for b in expected.backups if b.id in buried - there)


def _number_and_id(key: str) -> tuple[str, str]:
    digits, _, backup_id = key.rpartition("/")[2].removesuffix(".json").partition("-")
    return digits, backup_id


def links(known: Catalog) -> tuple[Link, ...]:
    return tuple(Link(m.body.sequence, m.body.id, m.sha256, m.body.previous) for m in known.manifests)


def head(store: Store, known: Catalog, remembered: KnownManifest | None) -> KnownManifest | None:
    """The newest there is or was, to be remembered; one that went by retention is still the newest that was seen."""
    newest = integrity.head_of(links(known))
    if newest is None or (remembered is not None and remembered.sequence > newest.sequence):
        return remembered
    return KnownManifest(id=newest.id, sha256=newest.sha256, sequence=newest.sequence)


def _buried(store: Store, there: tuple[Link, ...], wanted: ExpectedContents) -> tuple[Link, ...]:
    """Tombstones that matter: of what is looked for, and the one before each manifest. Years of others are not read."""
    named = {}
    for entry in store.list("tombstones"):
        digits, backup_id = _number_and_id(entry.key)
        if digits.isdecimal():
            named[entry.key] = (int(digits), backup_id)
    ids = {k.id for k in wanted.backups} | ({wanted.head.id} if wanted.head is not None else set())
    numbers = {link.sequence for link in there} | {number for number, _ in named.values()}
    before = {max((n for n in numbers if n < link.sequence), default=0) for link in there}
    found = []
    for key, (number, backup_id) in named.items():
        if backup_id in ids or number in before:
            raw = store.get(key)
            if raw is not None:
                # What preceded it is not asked: that chain ends where nobody looks any more.
                found.append(Link(number, backup_id, hashlib.sha256(raw).hexdigest()))
    return tuple(found)
