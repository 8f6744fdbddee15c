"""When a cluster archives WAL without being told to.

It begins with a physical backup: before, nobody could replay WAL onto anything, so it would cost a bucket, and a volume
while that is away, for nothing. It is on trial until the first file is stored. An archive that nobody asked for and
that never worked is given up, or it would fill the volumes. One that worked goes on whatever becomes of the backups and
of its store: where it stops and begins again there is a hole. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

TRIAL = timedelta(minutes=10)
"""For so long a first file may fail: a store can be away for a moment."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AutoArchiveState:
    """What the status remembers of it."""

    store: str
    proven: bool = False
    """It has stored something."""
    since: datetime | None = None
    """When it began, while it has yet to store something."""
    failing_since: datetime | None = None
    gave_up: datetime | None = None
    why: str = ""

    @property
    def works(self) -> bool:
        return self.gave_up is None


@dataclass(frozen=True, slots=True, kw_only=True)
class AutoArchiveFacts:
    """What is known at one moment."""

    now: datetime
    buckets: tuple[str, ...]
    """The stores that an archive could go to, in the spec's order; none when it was switched off."""
    default: str | None
    """The one that it would begin in; None: in none."""
    backup: datetime | None
    """When the newest physical Backup into that one was made, of those that are not over."""
    stored: bool = False
    """Something, in the store where it goes on now."""
    failing: bool = False
    """The primary has something that is not stored, or says nothing of its archive."""
    pressure: bool = False
    """A volume is short of room."""
    problem: str = ""


def wants_to_begin(begun: AutoArchiveState | None, look: AutoArchiveFacts) -> bool:
    if look.default is None or look.backup is None or look.pressure or (begun is not None and begun.proven):
        return False
    if begun is None or begun.store not in look.buckets:
        return True
    return begun.gave_up is not None and look.backup > begun.gave_up


def store(begun: AutoArchiveState, buckets: tuple[str, ...]) -> str | None:
    """Where it goes on: in its own store, and one that worked in another when that was taken away."""
    if begun.store in buckets:
        return begun.store
    return buckets[0] if begun.proven and buckets else None


def step(begun: AutoArchiveState | None, look: AutoArchiveFacts, *, can_begin: bool) -> AutoArchiveState | None:
    """What is to be remembered from now on; None: nothing is archived, and never was."""
    if can_begin and wants_to_begin(begun, look) and look.default is not None:
        return AutoArchiveState(store=look.default, since=look.now)
    if begun is None or (goes_to := store(begun, look.buckets)) is None:
        return None
    if look.stored and begun.gave_up is None:
        return AutoArchiveState(store=goes_to, proven=True)
    if begun.proven or begun.gave_up is not None:
        return begun  # its store may come back: an edit that is corrected in a minute moves nothing
    if not look.failing:  # nothing to store is no failure
        return replace(begun, failing_since=None)
    begun = replace(begun, failing_since=begun.failing_since or look.now)
    assert begun.failing_since is not None
    if look.now - begun.failing_since < TRIAL and not look.pressure:
        return begun
    return replace(begun, gave_up=look.now, why=look.problem)
