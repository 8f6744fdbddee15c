"""Decide which files the archiver uploads next. Pure.

PostgreSQL archives one file at a time and waits for each. The archiver works ahead, so that a file is already stored
when PostgreSQL asks for it. There are five rules:

- History files come first, and the segments of a later timeline wait for that timeline's history.
- A refused file does not block the others. They are stored, and PostgreSQL, which asks in order, sees the refusal.
- After a store failure, the archiver backs off for a growing interval, and then tries with a single file.
- A replica, and an instance that has just been promoted, leave their newest files alone for `SETTLE` seconds.
- At most `parallel` files are in memory at any time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice

from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.common.backoff import backoff
from matriarch.postgres.timeline import Switch, WalPosition

FIRST_PAUSE = 0.5
MAX_PAUSE = 10.0  # Maximum seconds between attempts. If WAL has filled a volume, writes wait for the next one.
WAIT_FOR_PRIMARY = 1.0
MAX_WAIT_FOR_PRIMARY = 10.0
SETTLE = 2.0
"""A change of primary completes a segment on every instance. Reading it at once would take the CPU from PostgreSQL,
which has a lower priority, while clients wait. Otherwise the primary has rarely uploaded the file by then.
"""
MAX_UNSETTLED_SEGMENTS = 2
"""A change of primary completes no more. Further ones come from a bulk load, and waiting would fill the volume."""


@dataclass(frozen=True, slots=True)
class Backoff:
    """The number of consecutive `failures`, and the monotonic time in seconds `until` which nothing is retried."""

    failures: int = 0
    until: float = 0.0

    def longer(self, now: float, *, first: float = FIRST_PAUSE, longest: float = MAX_PAUSE) -> Backoff:
        return Backoff(self.failures + 1, now + backoff(self.failures + 1, first, longest))


@dataclass(frozen=True, slots=True)
class ArchiverState:
    """The inputs of the decision.

    `ready` holds the files that PostgreSQL has marked for archiving, `stored` those of them that are in the store, and
    `histories` the timelines whose history is stored. `unsettled` holds the files that must not be read yet.
    """

    ready: tuple[WalName, ...]
    stored: Collection[str] = ()
    running: Collection[str] = ()
    histories: Collection[int] = ()
    pauses: Mapping[str, Backoff] = field(default_factory=dict)
    store: Backoff = field(default_factory=Backoff)
    unsettled: Collection[str] = ()


def unsettled_files(ready: Mapping[WalName, float], *, followed_until: float, now: float) -> set[str]:
    """Return the files that became ready just now, on an instance that is a replica or was one a moment earlier.

    `ready` has the time at which each became ready. All times are Unix times, and the clock may have been set back.
    """
    new = [name for name, since in ready.items() if abs(now - since) < SETTLE and since < followed_until + SETTLE]
    segments = sorted(name.text for name in new if name.kind == "segment")
    others = [name.text for name in new if name.kind != "segment"]
    return {*others, *segments[-MAX_UNSETTLED_SEGMENTS:]}


def next_files(state: ArchiverState, *, parallel: int, now: float) -> tuple[WalName, ...]:
    """Return the files to start now, in order."""
    if now < state.store.until:
        return ()
    free = (1 if state.store.failures else parallel) - len(state.running)
    if free <= 0:
        return ()
    open_files = [n for n in sorted(state.ready, key=lambda n: n.order) if n.text not in state.stored]
    due = [n for n in open_files if n.text not in state.running and not _must_wait(state, n, now)]
    histories = [n for n in due if n.kind == "history"]
    if histories:
        return tuple(histories[:free])
    # Keep this cheap. A backlog may have 100,000 files, and this runs after each of them.
    history = min((n.timeline for n in open_files if n.kind == "history"), default=None)
    return tuple(islice((n for n in due if not _waits_for_history(state, history, n)), free))


def wanted_histories(state: ArchiverState) -> tuple[int, ...]:
    """Return the timelines whose history must be stored first, although PostgreSQL has not marked it as ready.

    PostgreSQL archives a history only once, when the timeline begins. An archive that was enabled later would never get
    it.
    """
    ready_timelines = {n.timeline for n in state.ready if n.kind == "history"}
    later = {n.timeline for n in state.ready if n.kind != "history" and n.timeline > 1 and n.text not in state.stored}
    return tuple(sorted(later - ready_timelines - set(state.histories)))


def finished_segments(present: Iterable[WalName], flushed: WalPosition, history: Sequence[Switch]) -> list[WalName]:
    """Return the segments that end by `flushed` and that a recovery along its `history` reads, oldest first."""

    def timeline_of(name: WalName) -> int:
        return next((switch.parent for switch in history if name.end <= switch.lsn), flushed.timeline)

    return sorted((n for n in present if n.end <= flushed.lsn and n.timeline == timeline_of(n)), key=str)


def _waits_for_history(state: ArchiverState, history: int | None, name: WalName) -> bool:
    """Return whether a file must wait for a pending or refused history, of its own timeline or an earlier one.

    `history` is the first timeline whose history is not stored yet.
    """
    if name.timeline > 1 and name.timeline not in state.histories:
        return True
    return history is not None and history <= name.timeline


def _must_wait(state: ArchiverState, name: WalName, now: float) -> bool:
    pause = state.pauses.get(name.text)
    return name.text in state.unsettled or (pause is not None and now < pause.until)
