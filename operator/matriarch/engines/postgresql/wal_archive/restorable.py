"""What a store's physical backups and its WAL archive can restore: gathered by listing, told by
decide.restore.recovery_window.

Of the archive only the histories are read; a segment counts as there when the listing has it, unless who has read it
says that it is damaged.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.base_choice import choose_accepting
from matriarch.decide.restore.pitr import Archive, Route, Target, Written, route
from matriarch.decide.restore.recovery_window import BaseBackup, RecoveryWindow, Segment, recovery
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.engines.postgresql.verify import system_of
from matriarch.engines.postgresql.wal_archive import expire
from matriarch.engines.postgresql.wal_archive.listing import histories, read_listing
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn
from matriarch.postgres.timeline import history_file
from matriarch.repository import catalog, names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_body import Body
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True)
class Restorable:
    """`good`: ids of backups whose data is whole, whose pages were sound and that no key says are forged."""

    recovery: RecoveryWindow
    good: frozenset[str]
    segments: int
    strange: tuple[str, ...]


def base_of(body: Body) -> BaseBackup:
    """A physical backup as decisions take it."""
    assert body.physical is not None
    return BaseBackup(
        id=body.id,
        timeline=body.physical.timeline,
        stop=parse_lsn(body.physical.stop_lsn),
        finished=names.parse_timestamp(body.finished),
    )


def read_archive(store: Store, keys: tuple[Kek, ...], system: int | None = None) -> Archive:
    """`system`: whose WAL it is; None for whose mark or whose backups the folder has."""
    listing = read_listing(store)
    unread: dict[int, Refused | Corrupt] | None = None
    with contextlib.suppress(Corrupt):
        lines, unread = histories(store, listing, keys, system)
    if system is None and (unread is None or unread):
        # One changed digit of the mark, and every history looks like another system's; the backups name theirs too.
        named, _ = system_of(store, catalog.read_catalog(store))
        lines, unread = histories(store, listing, keys, named or 0)
    why = {t: Verdict(Readiness.STALLED, e.reason, _unread(t, e)) for t, e in (unread or {}).items()}
    return Archive(histories=lines, segments=listing.segments, unread=why)


def _unread(timeline: int, error: Refused | Corrupt) -> str:
    return (
        f"{history_file(timeline)} cannot be read, and WAL is followed by it: {error} Without a target the backup "
        "itself is restored, as it ended."
    )


def look_for(
    archive: Archive, body: Body, target: Target, written: Written | None = None, *, torn: bool = False
) -> Route:
    """The way from a physical backup to `target`. Raises Refused when the archive does not lead there."""
    found = route(base_of(body), archive, target, written, torn=torn)
    if isinstance(found, Verdict):
        raise Refused(found.message, reason=found.reason)
    return found


def newest_for(
    store: Store, keys: tuple[Kek, ...], target: Target, archive: Archive, *, accept_suspect: bool = False
) -> tuple[Manifest, str]:
    """The good backup to take for `target`, and what a person should know of that choice. Raises Refused.

    `accept_suspect`: one whose pages were bad where no good one is known to lead there.
    """
    known = catalog.read_catalog(store)
    good = {f.id for f in expire.facts(store, known, keys) if f.good}
    found = {m.body.id: m for m in known.manifests if m.body.physical is not None}
    bases = {of: replace(base_of(m.body), next_xid=m.next_xid) for of, m in found.items()}
    suspect = set()
    if accept_suspect:
        suspect = {f.id for f in expire.facts(store, known, keys, accept_suspect=True) if f.good} - good
    choice = choose_accepting((bases[of] for of in good), (bases[of] for of in suspect), target, archive)
    if choice is not None:
        manifest = found[choice.made.id]
        return manifest, choice.says(manifest.body.name, target)
    if not found:
        raise Refused("The store holds no complete physical backup.", reason=Reason.BACKUP_NOT_FOUND)
    first = min(base.finished for base in bases.values())
    raise Refused(
        f"No good physical backup ended before {target.value or 'now'}; the first one ended at "
        f"{first:%Y-%m-%dT%H:%M:%SZ}.",
        reason=Reason.TARGET_TOO_EARLY if found.keys() & good else Reason.BACKUP_NOT_FOUND,
    )


def restorable(
    store: Store,
    keys: Iterable[Kek],
    *,
    damaged: Collection[str] = frozenset(),
    spoilt: Collection[str] = frozenset(),
    system: int | None = None,
) -> Restorable:
    """Changes nothing. `damaged`: keys of archived files, `spoilt`: ids of backups, both found so by reading them;
    `system`: see histories. Raises Unavailable, and Refused or Corrupt for the store itself; a file's fault is a gap.
    """
    keys = tuple(keys)
    listing = read_listing(store)
    known = catalog.read_catalog(store)
    good = frozenset(f.id for f in expire.facts(store, known, keys) if f.good and f.id not in spoilt)
    bases = [base_of(m.body) for m in known.manifests if m.body.physical is not None]
    segments = [
        Segment(timeline=timeline, start=number * SEGMENT_SIZE, stored=stored)
        for (timeline, number), stored in listing.segments.items()
    ]
    useless = {(s.name.timeline, s.name.start // SEGMENT_SIZE) for s in listing.segment_files if s.key in damaged}
    sound = replace(listing, files=tuple(s for s in listing.files if s.key not in damaged))
    lines, unread = histories(store, sound, keys, system)
    why = {s.name.timeline: "it is damaged" for s in listing.files if s.name.kind == "history" and s.key in damaged}
    why |= {timeline: str(error) for timeline, error in unread.items()}
    told = recovery(bases, segments, lines, why, useless)
    return Restorable(told, good, len(segments), listing.strange)
