"""Choose which stored state of a SQLite database a restore returns. Pure.

A continuous backup stores the pages that changed since its previous scan as one change set. The change sets of one
writer form a chain, which starts at an ordinary backup, its base. Every change set is a state that can be restored.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth

_LATE_SCAN = timedelta(minutes=1)  # A scan may wait for an upload, a lock or a retry.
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


@dataclass(frozen=True, slots=True)
class Damage:
    """A check could not get past the change set `sequence`.

    At the depth READ, its bytes were wrong or missing. At RESTORE, it is a faithful copy of a damaged database.
    """

    sequence: int
    depth: Depth = Depth.READ


@dataclass(frozen=True, slots=True)
class Period:
    """Every time from `start` to `end` can be restored."""

    start: datetime
    end: datetime
    change_sets: int


@dataclass(frozen=True)
class Chain:
    folder: str
    change_sets: tuple[ChangeSet, ...]  # in order; some may be missing
    idle: IdleRecord | None = None
    pauses: tuple[IdleRecord, ...] = ()  # From each of these until the next change set, nothing watched the database.
    damage: Damage | None = None

    @cached_property
    def before_gap(self) -> tuple[ChangeSet, ...]:
        """The change sets before the first missing one."""
        for position, change_set in enumerate(self.change_sets):
            if change_set.sequence != position + 1:
                return self.change_sets[:position]
        return self.change_sets

    @cached_property
    def intact(self) -> tuple[ChangeSet, ...]:
        """The change sets before the first one that is missing, or known to be damaged."""
        return self.before_gap[: self.damage.sequence - 1] if self.damage else self.before_gap

    @property
    def is_damaged(self) -> bool:
        """Whether it ends at a change set that is still stored."""
        return len(self.intact) < len(self.before_gap)

    @property
    def bad_key(self) -> str | None:
        """The key of the first damaged change set, or the start of the key of the first missing one."""
        sequence = len(self.intact) + 1
        if self.is_damaged:
            return self.change_sets[sequence - 1].key
        has_gap = len(self.intact) < len(self.change_sets)
        lacks_end = any(record is not None and record.sequence >= sequence for record in (self.idle, self.damage))
        return f"{self.folder}/{sequence:010d}" if has_gap or lacks_end else None

    @property
    def fault(self) -> str:
        """A sentence about `bad_key`, or the empty string."""
        if self.bad_key is None:
            return ""
        if self.fault_reason == Reason.DATABASE_CORRUPT:
            return f"The change set {self.bad_key} has damaged database pages."
        return f"The change set {self.bad_key} is {'damaged' if self.is_damaged else 'missing'}."

    @property
    def fault_reason(self) -> Reason:
        if self.damage is None or not self.is_damaged:
            return Reason.OBJECT_MISSING
        return Reason.OBJECT_CORRUPT if self.damage.depth is Depth.READ else Reason.DATABASE_CORRUPT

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
        return self.end if self.bad_key is None else self.intact[-1].time

    @property
    def periods(self) -> tuple[Period, ...]:
        """The times that can be restored, oldest first."""
        if (until := self.restorable_until) is None:
            return ()
        periods = []
        first = 0
        for pause in self.pauses:
            if first < pause.sequence < len(self.intact):
                periods.append(Period(self.intact[first].time, pause.until, pause.sequence - first))
                first = pause.sequence
        periods.append(Period(self.intact[first].time, until, len(self.intact) - first))
        return tuple(periods)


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
    def is_stored(self) -> bool:
        """Whether all its change sets exist, although one may be damaged."""
        return self.chain is None or self.length <= len(self.chain.before_gap)

    @property
    def watched_until(self) -> datetime:
        """Up to this time, its writer watched the database and stored no later state."""
        if self.chain is None:
            return self.time
        for pause in self.chain.pauses:
            if pause.sequence == self.length < len(self.chain.change_sets):
                return pause.until
        if self.length < len(self.chain.before_gap):
            return self.chain.before_gap[self.length].time
        return max(self.time, self.chain.restorable_until or self.time)


def was_paused(last_seen: datetime, scanned: datetime, interval: timedelta, *, after_failure: bool) -> bool:
    """Return whether a scan came so late that the previous state cannot stand for the time in between."""
    allowed_delay = min(interval, _LATE_SCAN) if after_failure else _LATE_SCAN
    return scanned - last_seen > interval + allowed_delay


def damage_after_check(known: Damage | None, depth: Depth, passed: int, *, has_failed: bool) -> Damage | None:
    """Return the first known damage of a chain, after a check has passed that many change sets."""
    if known is not None and known.sequence <= passed and depth.includes(known.depth):
        known = None
    if has_failed and (known is None or known.sequence > passed + 1):
        return Damage(passed + 1, depth)
    return known


def choose_state(bases: Sequence[Base], target: datetime | None) -> State:
    """Return the last state at or before `target`, or the newest one for None.

    An earlier state never silently replaces one that cannot be restored. A state's exact time always selects it,
    even despite a record of damage, because that is not authenticated and the restore checks every byte again.
    Raises Refused (TargetTooEarly, BackupAmbiguous) and Corrupt.
    """
    limit = target or _END_OF_TIME
    candidates = sorted(_last_states(bases, limit), key=lambda state: (state.time, state.is_intact), reverse=True)
    if not candidates:
        raise Refused(
            f"The store has no backup of this database that was complete by {format_time(limit)}. Choose a later "
            "time; `matriarch backups` lists the backups.",
            reason=Reason.TARGET_TOO_EARLY,
        )
    if candidates[0].time == target and candidates[0].is_stored:
        return candidates[0]
    # Another store's chain may cover the same time.
    state = next((state for state in candidates if state.is_intact), candidates[0])
    for base in bases:
        for chain in base.chains:
            if _lacks_needed_change_set(base, chain, state, limit):
                fallback = describe_fallback(last_reachable(bases, limit))
                raise Corrupt(f"{chain.fault.removesuffix('.')} in {base.store}. {fallback}", reason=chain.fault_reason)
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
    """Return whether this chain has lost the state, or a later one that may be the state to return."""
    if chain.bad_key is None:
        return False
    if chain is state.chain and not state.is_intact:
        return True
    unreachable = chain.change_sets[len(chain.intact) :]
    lost = max((change_set.time for change_set in unreachable if change_set.time <= limit), default=state.time)
    if lost > state.time and lost >= state.watched_until:
        return True
    if chain.is_damaged:
        return False
    # The missing one is from between its neighbours.
    after = chain.intact[-1].time if chain.intact else base.finished
    before = unreachable[0].time if unreachable else chain.end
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
