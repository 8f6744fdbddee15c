"""Choose which stored state of a SQLite database a restore returns. Pure.

A continuous backup stores the pages that changed since its previous scan as one change set. The change sets of one
writer form a chain, which starts at an ordinary backup, its base. Every change set is a state that can be restored.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason

_END_OF_TIME = datetime.max.replace(tzinfo=UTC)


def format_time(time: datetime) -> str:
    """Keep the milliseconds, because a state's exact time selects it."""
    return time.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeSet:
    """What the listing of a store shows about one change set."""

    key: str
    sequence: int  # from 1
    time: datetime  # of the snapshot, which has no later commit
    rows: int
    bookkeeping_rows: int
    stored_size: int


@dataclass(frozen=True, slots=True)
class IdleRecord:
    """The database still matched the change set `sequence` at the time `until`."""

    sequence: int
    until: datetime


@dataclass(frozen=True)
class Chain:
    folder: str
    change_sets: tuple[ChangeSet, ...]  # in order; some may be missing
    idle: IdleRecord | None = None

    @cached_property
    def intact(self) -> tuple[ChangeSet, ...]:
        """The change sets before the first gap."""
        for position, change_set in enumerate(self.change_sets):
            if change_set.sequence != position + 1:
                return self.change_sets[:position]
        return self.change_sets

    @property
    def missing(self) -> str | None:
        """The start of the key of the first change set that is known to be missing."""
        has_gap = len(self.intact) < len(self.change_sets)
        lacks_end = self.idle is not None and self.idle.sequence > len(self.intact)
        return f"{self.folder}/{len(self.intact) + 1:010d}" if has_gap or lacks_end else None

    @property
    def start(self) -> datetime:
        return self.change_sets[0].time if self.change_sets else self.end

    @property
    def end(self) -> datetime:
        """The last sign of life of its writer."""
        times = [change_set.time for change_set in self.change_sets[-1:]]
        if self.idle is not None:
            times.append(self.idle.until)
        return max(times)

    @property
    def restorable_until(self) -> datetime | None:
        if not self.intact:
            return None
        return self.end if self.missing is None else self.intact[-1].time


@dataclass(frozen=True, slots=True, kw_only=True)
class Base:
    """A backup and the chains that start at it. Its snapshot was taken between `started` and `finished`."""

    store: str
    id: str
    started: datetime
    finished: datetime
    chains: tuple[Chain, ...] = ()


@dataclass(frozen=True, slots=True)
class State:
    """A backup alone, or with the first change sets of one chain."""

    base: Base
    chain: Chain | None = None
    length: int = 0

    @property
    def change_sets(self) -> tuple[ChangeSet, ...]:
        return self.chain.change_sets[: self.length] if self.chain else ()

    @property
    def time(self) -> datetime:
        return self.chain.change_sets[self.length - 1].time if self.chain else self.base.started

    @property
    def is_intact(self) -> bool:
        return self.chain is None or self.length <= len(self.chain.intact)

    @property
    def watched_until(self) -> datetime:
        """Up to this time, its writer is known to have stored no later state."""
        if self.chain is None:
            return self.time
        if self.length < len(self.chain.intact):
            return self.chain.intact[self.length].time
        return self.chain.restorable_until or self.time


def choose_state(bases: Sequence[Base], target: datetime | None) -> State:
    """Return the last state at or before `target`, or the newest one for None.

    An earlier state never silently replaces one that cannot be restored. A state's exact time always selects it.
    Raises Refused (TargetTooEarly, BackupAmbiguous) and Corrupt (ObjectMissing).
    """
    limit = target or _END_OF_TIME
    state = max(_last_states(bases, limit), key=lambda state: (state.time, state.is_intact), default=None)
    if state is None:
        raise Refused(
            f"The store has no backup of this database that was complete by {format_time(limit)}. Choose a later "
            "time; `matriarch backups` lists the backups.",
            reason=Reason.TARGET_TOO_EARLY,
        )
    if state.time == target and state.is_intact:
        return state
    for base in bases:
        for chain in base.chains:
            if _lacks_needed_change_set(base, chain, state, limit):
                raise Corrupt(
                    f"The change set {chain.missing} is missing from {base.store}. "
                    f"{describe_fallback(last_reachable(bases, limit))}",
                    reason=Reason.OBJECT_MISSING,
                )
    _require_one_writer(bases, state, limit)
    return state


def describe_fallback(reachable: datetime | None) -> str:
    if reachable is None:
        return "Choose a backup with --backup."
    return f"The last state that can be reached is that of {format_time(reachable)}: give that as the target time."


def last_reachable(bases: Sequence[Base], limit: datetime) -> datetime | None:
    """Return the time of the last state up to `limit` that has all its change sets."""
    times = [base.started for base in bases if base.started <= limit]
    for base in bases:
        for chain in base.chains:
            times += [change_set.time for change_set in chain.intact if change_set.time <= limit]
    return max(times, default=None)


def _last_states(bases: Sequence[Base], limit: datetime) -> Iterator[State]:
    for base in bases:
        # A backup that was still running at the target may have later commits.
        if base.finished <= limit or base.started == limit:
            yield State(base)
        for chain in base.chains:
            if (state := _last_state_of(base, chain, limit)) is not None:
                yield state


def _last_state_of(base: Base, chain: Chain, limit: datetime) -> State | None:
    length = sum(change_set.time <= limit for change_set in chain.change_sets)
    return State(base, chain, length) if length else None


def _lacks_needed_change_set(base: Base, chain: Chain, state: State, limit: datetime) -> bool:
    """Return whether the state builds on a missing change set of this chain, or that one may be the state to return."""
    if chain.missing is None:
        return False
    if chain is state.chain and not state.is_intact:
        return True
    # The missing one is from between its neighbours.
    after = chain.intact[-1].time if chain.intact else base.finished
    later = chain.change_sets[len(chain.intact) :]
    before = later[0].time if later else chain.end
    return max(after, state.watched_until) < min(before, limit)


def _require_one_writer(bases: Sequence[Base], state: State, limit: datetime) -> None:
    """One file has one writer at a time, so chains that overlap are of two machines that use the same path."""
    if (own := state.chain) is None:
        return
    for base in bases:
        if base.store != state.base.store:
            continue
        for other in base.chains:
            overlaps = other.start < own.start < other.end or other.start < state.time < other.end
            if other is not own and overlaps and (rival := _last_state_of(base, other, limit)):
                raise Refused(
                    f"Two databases with the same path were backed up to {base.store} at the same time. One has "
                    f"written since {format_time(own.start)}, and its last state is that of {format_time(state.time)}. "
                    f"The other has written since {format_time(other.start)}, and its last state is that of "
                    f"{format_time(rival.time)}. Give the exact time of one state as the target time.",
                    reason=Reason.BACKUP_AMBIGUOUS,
                )
