"""Check that a store still has what it had, using the chain of manifests and the newest manifest seen.

A bucket that was emptied, rolled back or had backups removed looks like a healthy store with fewer backups. Its
expected contents are therefore recorded outside it, in resource statuses or on the project's machine. A backup that
retention deletes leaves its manifest behind as a tombstone, so a backup with neither was lost. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

_IS_MISSING = "is missing, with no record of a deletion"


@dataclass(frozen=True, slots=True, order=True)
class Link:
    """A manifest or its tombstone. `sha256` is its digest, and `previous` that of the preceding manifest."""

    sequence: int
    id: str
    sha256: str
    previous: str | None = field(default=None, compare=False)  # not read from a tombstone


@dataclass(frozen=True, slots=True)
class KnownBackup:
    """A backup that was complete in this store."""

    id: str
    sha256: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedContents:
    """What a store is expected to contain. This is empty for a store that was never checked."""

    head: Link | None = None
    """The newest manifest seen, even if retention has deleted it since."""
    wal: str | None = None
    """The newest segment seen in its WAL archive."""
    backups: tuple[KnownBackup, ...] = ()
    accepted: int = 0
    """A user has accepted all losses up to the manifest with this sequence number."""

    @property
    def nothing(self) -> bool:
        return self.head is None and self.wal is None and not self.backups


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreContents:
    """What a store contains. `buried` holds the tombstones of expected backups and of the manifests' predecessors."""

    owned: bool
    """Whether the folder has an owner file or a backup."""
    there: tuple[Link, ...] = ()
    buried: tuple[Link, ...] = ()
    wal: frozenset[str] | None = None
    """The expected WAL segments that it has, or None if the archive was not listed."""


@dataclass(frozen=True, slots=True)
class Missing:
    """A manifest that is neither stored nor recorded as deleted."""

    sha256: str
    message: str
    is_gap: bool = False
    """Whether the chain shows it, rather than the expected contents."""


def describe_losses(expected: ExpectedContents, holds: StoreContents) -> tuple[str, ...]:
    """Return a sentence for each expected item that is missing. The result is empty if the store is intact."""
    if not holds.owned:
        return () if expected.nothing else ("The folder had backups, but now has none.",)
    losses = [missing.message for missing in find_missing(expected, holds)]
    if expected.wal is not None and holds.wal is not None and expected.wal not in holds.wal:
        losses.append(f"WAL segment {expected.wal} was the newest in this store and is missing.")
    return tuple(losses)


def find_missing(expected: ExpectedContents, holds: StoreContents) -> Iterator[Missing]:
    links = (*holds.there, *holds.buried)
    digests = {link.sha256 for link in links}
    ids = {link.id for link in holds.there}
    if (head := expected.head) is not None and head.sha256 not in digests:
        yield Missing(head.sha256, f"Backup {head.id} was the newest in this store and {_IS_MISSING}.")
    for known in expected.backups:
        if known.sha256 in digests or (head is not None and known.id == head.id):
            continue
        change = "has been replaced by another with the same name" if known.id in ids else _IS_MISSING
        yield Missing(known.sha256, f"Backup {known.id} {change}.")
    for link in sorted(links):
        if link.sequence > expected.accepted and link.previous is not None and link.previous not in digests:
            message = f"Backup {link.id} (number {link.sequence}) follows one that {_IS_MISSING}."
            yield Missing(link.previous, message, is_gap=True)


def head_of(links: Iterable[Link]) -> Link | None:
    return max(links, default=None)
