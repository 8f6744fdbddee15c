"""Decide when a cluster archives WAL without being configured to.

Archiving starts with a physical backup. Before that there is nothing to replay WAL onto, so an archive would only use
space in the bucket, and on the volume while the bucket is unavailable.

Archiving is on trial until the first file is stored. An automatic archive that has never worked is abandoned, because
it would fill the volumes. One that has worked continues regardless of what happens to the backups or its store, because
stopping and restarting it would leave a gap.

An archive that the spec requests is abandoned only if it has never worked and its store can never hold it. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

TRIAL_PERIOD = timedelta(minutes=10)
"""How long storing the first file may keep failing, which allows for a brief outage of the store."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AutoArchiveState:
    """The state of automatic archiving, as saved in the status."""

    store: str
    proven: bool = False
    """Whether at least one file has been stored."""
    since: datetime | None = None
    """When archiving began. Set only until the first file is stored."""
    failing_since: datetime | None = None
    gave_up: datetime | None = None
    why: str = ""
    refused_generation: int | None = None
    """The generation of the spec whose requested archive was abandoned."""

    @property
    def works(self) -> bool:
        return self.gave_up is None


@dataclass(frozen=True, slots=True, kw_only=True)
class AutoArchiveFacts:
    """The current observations that decide on automatic archiving."""

    now: datetime
    buckets: tuple[str, ...]
    """The stores that could hold an archive, in the order of the spec. Empty if archiving is disabled."""
    default: str | None
    """The store in which archiving would begin, or None if there is none."""
    backup: datetime | None
    """The creation time of the newest unfinished physical Backup to the default store."""
    stored: bool = False
    """Whether a file has been stored in the current archive store."""
    failing: bool = False
    """Whether the primary has WAL that it cannot store, or reports nothing about its archive."""
    pressure: bool = False
    """Whether a volume is short of free space."""
    problem: str = ""
    unsuitable: bool = False
    """Whether the archiver refuses the store for its lack of conditional writes, and waiting cannot help."""


def wants_to_begin(begun: AutoArchiveState | None, facts: AutoArchiveFacts) -> bool:
    if facts.default is None or facts.backup is None or facts.pressure or (begun is not None and begun.proven):
        return False
    if begun is None or begun.store not in facts.buckets:
        return True
    return begun.gave_up is not None and facts.backup > begun.gave_up


def store(begun: AutoArchiveState, buckets: tuple[str, ...]) -> str | None:
    """Return the store in which archiving continues.

    An archive stays in its own store. If that store was removed from the spec, an archive that has worked moves to
    another one.
    """
    if begun.store in buckets:
        return begun.store
    return buckets[0] if begun.proven and buckets else None


def step(begun: AutoArchiveState | None, facts: AutoArchiveFacts, *, can_begin: bool) -> AutoArchiveState | None:
    """Return the state to save, or None if nothing is archived and nothing ever was."""
    if can_begin and wants_to_begin(begun, facts) and facts.default is not None:
        return AutoArchiveState(store=facts.default, since=facts.now)
    if begun is None or (goes_to := store(begun, facts.buckets)) is None:
        return None
    if facts.stored and begun.gave_up is None:
        return AutoArchiveState(store=goes_to, proven=True)
    if begun.proven or begun.gave_up is not None:
        return begun  # keep the saved store, so that a spec edit that is soon reverted moves nothing
    if not facts.failing:  # having nothing to store is not a failure
        return replace(begun, failing_since=None)
    begun = replace(begun, failing_since=begun.failing_since or facts.now)
    assert begun.failing_since is not None
    if facts.now - begun.failing_since < TRIAL_PERIOD and not facts.pressure and not facts.unsuitable:
        return begun
    return replace(begun, gave_up=facts.now, why=facts.problem)


def step_requested(
    begun: AutoArchiveState | None, facts: AutoArchiveFacts, store_name: str, generation: int
) -> AutoArchiveState | None:
    """Like `step`, for an archive that the spec requests.

    An abandoned archive is tried again after a change of the spec, and with each physical Backup to its store.
    """
    if facts.stored:  # Remember the store, in case the archive is later removed from the spec.
        return AutoArchiveState(store=store_name, proven=True)
    if begun is not None and begun.proven:
        return begun
    if begun is not None and begun.refused_generation == generation:
        return None if wants_to_begin(begun, facts) else begun
    if facts.unsuitable:
        return AutoArchiveState(store=store_name, gave_up=facts.now, why=facts.problem, refused_generation=generation)
    return None
