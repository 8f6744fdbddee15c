"""What ails a standby, and what is done about it: the lightest remedy once, then the next, at last a new copy.

Signs are facts of the agent, each with the time since when it is so. A remedy that did not help within its time is
not tried again for the same ailment; a standby that was well for `CLOSED_AFTER` begins anew. New copies are few: they
load the primary, and one that did not help will hardly help the next time. Instants are boot-time nanoseconds in
`StandbyObservation`, and seconds of the wall clock in `RepairHistory`, which outlives restarts. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.instance.disk_space import Space

SECOND = 1_000_000_000

Ailment = Literal[
    "VolumeFull",
    "DataUnreadable",
    "SettingsFail",
    "CrashLoop",
    "NeverConsistent",
    "NoConnections",
    "RewindFailed",
    "WalMissing",
    "SlotLost",
    "NoStream",
    "ReceiverStuck",
    "ReplayPaused",
    "ReplayStuck",
]

Remedy = Literal[
    "wait",
    "carry-on",
    "attach",
    "restart-receiver",
    "new-slot",
    "resume-replay",
    "end-readers",
    "free-space",
    "restart",
    "clone",
]

LADDERS: dict[Ailment, tuple[Remedy, ...]] = {
    "VolumeFull": ("free-space",),  # a copy would not fit either; only room helps
    "DataUnreadable": ("clone",),
    "SettingsFail": (),  # a copy would not start with them either
    "CrashLoop": ("clone",),  # it was restarted CRASHES times already
    "NeverConsistent": ("attach", "restart", "clone"),
    "NoConnections": ("carry-on", "restart"),
    "RewindFailed": ("clone",),
    "WalMissing": ("clone",),
    "SlotLost": ("new-slot", "clone"),
    "NoStream": ("attach", "restart-receiver", "restart", "clone"),
    "ReceiverStuck": ("restart-receiver", "restart", "clone"),
    "ReplayPaused": ("resume-replay", "restart"),
    "ReplayStuck": ("end-readers", "restart", "clone"),
}

TIMES: dict[Remedy, float] = {
    "wait": 0.0,
    "carry-on": 10.0,
    "attach": 15.0,
    "restart-receiver": 15.0,
    "new-slot": 20.0,
    "resume-replay": 10.0,
    "end-readers": 20.0,
    "free-space": 30.0,
    "restart": 60.0,
    "clone": 60.0,
}
"""Seconds that each remedy gets to take effect."""

ROOM_EVERY = 300.0
"""Seconds between two tries to free room on a volume that stays full."""

CRASHES = 4
CRASHES_WITHIN = 300 * SECOND
UNREADABLE_FOR = 30 * SECOND
CRASHES_OVER = 10 * SECOND
"""Crashes within less may have one cause that is over soon."""
NO_LOOP = 30 * SECOND
"""Who streams for so long is in no loop of crashes: starts are tried again after ten seconds at most."""
START_STILL_FOR = 600 * SECOND
"""Before the first record is replayed, the whole volume may have to be synced."""
WORK = 3.0
"""Seconds that a startup process computes while it gets on. To wait for WAL takes a second in ten minutes."""
WAL_MISSING_FOR = 12 * SECOND
"""Longer than it takes to compare the timelines."""
NO_STREAM_FOR = 25 * SECOND
"""Longer than it takes to attach, to ask again after 10 s, and to attach once more."""
RECEIVER_STILL_FOR = 20 * SECOND
REPLAY_STILL_FOR = 300 * SECOND
"""While nothing is computed, read or written either: one record can take an hour, as of a database that is copied."""
PAUSED_FOR = 60 * SECOND
FROZEN_FOR = 20 * SECOND
"""Until something is done about it. By then nobody is led there any more."""

CLOSED_AFTER = 600.0
"""Seconds after which a standby that is well counts as cured: the next ailment is a new one."""
CLONES_A_DAY = 3
CLONE_PAUSES = (0.0, 300.0, 1800.0)
"""Seconds since the last new copy, before the first, second and third of a day."""
FAILED_PAUSE, LONGEST_PAUSE = 10.0, 600.0
DAY = 86400.0


_UNSEEN = Space()


@dataclass(frozen=True, slots=True)
class PrimaryReport:
    """The holder as it answers: whether it keeps what this standby needs next, and who else streams from it.

    `oldest_lsn`: the first byte of WAL that it still has. `others`: voters beside this one that stream now.
    `tablespaces`: it has some beside PostgreSQL's own.
    """

    slot: Literal["there", "missing", "lost"]
    oldest_lsn: int
    flushed_lsn: int
    others: int = 0
    used_bytes: int = 0
    tablespaces: bool = False


@dataclass(frozen=True, slots=True)
class StandbyObservation:
    """One look at a standby. Instants are 0 where the thing is not so; `source` is None while the holder is silent.

    `reader_patience` is max_standby_streaming_delay in ns, None for "for ever". `k` counts only while `voter`.
    `held`: somebody paused the replay of a delayed replica. What a mistake destroyed may exist only there, and the
    mistake is what comes next; so it is never resumed, and nothing stops PostgreSQL, which would forget the pause.
    """

    now: int
    server: Literal["stopped", "starting", "standby"]
    ends: tuple[int, ...] = ()
    changed: tuple[str, ...] = ()  # settings of the last start that PostgreSQL never took connections with
    unreadable_since: int = 0
    start_still_since: int = 0
    start_sleeps_since: int = 0  # the startup process neither computes nor reads: it waits for WAL
    wanted_lsn: int = 0  # where the file begins that it wants more of
    no_stream_since: int = 0
    receiver_still_since: int = 0  # nothing arrives although the holder has more
    paused_since: int = 0  # and not `held`
    held: bool = False
    lacks: tuple[str, ...] = ()  # settings of which the primary has more, so that replay is paused until a restart
    replay_still_since: int = 0  # nothing is replayed although there is more
    reader_patience: int | None = 30 * SECOND
    received_lsn: int = 0
    rewind_failed: bool = False
    frozen_since: int = 0  # it takes no connections, see `frozen.py`
    receives: bool = False  # starting: it streams all the same, and acknowledges
    waits: bool = False  # its WAL has left the holder's line, and it must stay as it is for now (S3)
    voter: bool = False
    rest: int = 0  # voters beside this one
    k: int = 0
    source: PrimaryReport | None = None
    space: Space = _UNSEEN

    @property
    def needed(self) -> bool:
        """Commits wait for this very standby: nothing that takes it away for long."""
        streams = self.receives if self.server == "starting" else self.server == "standby" and not self.no_stream_since
        return self.voter and streams and (self.source is None or self.source.others < self.k)


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """`why` is one sentence for people."""

    ailment: Ailment
    why: str


@dataclass(frozen=True, slots=True)
class RepairHistory:
    """What was tried. `clones`: when new copies were finished; `failed`: how many in a row were not."""

    ailment: Ailment | None = None
    tried: tuple[Remedy, ...] = ()
    tried_at: float = 0.0
    well_since: float = 0.0
    clones: tuple[float, ...] = ()
    failed: int = 0
    clone_begun: float = 0.0


_WAL_MISSING = Diagnosis("WalMissing", "the primary no longer has the WAL that it needs next")
_REWIND_FAILED = Diagnosis("RewindFailed", "its WAL has left the primary's line, and pg_rewind failed")


def diagnose(s: StandbyObservation) -> Diagnosis | None:
    """The ailment that explains the others first; None when there is none, or only the holder's absence."""
    ends = [end for end in s.ends if s.now - end <= CRASHES_WITHIN]
    recent = len(ends)
    if s.space.state == "full" and (recent or s.server != "standby" or s.no_stream_since):
        free, total = s.space.free_bytes >> 20, s.space.total_bytes >> 20
        why = f"its volume is full ({free} of {total} MiB are free); raise spec.storage.size"
        return Diagnosis("VolumeFull", why)
    if _longer(s.now, s.unreadable_since, UNREADABLE_FOR):
        return Diagnosis("DataUnreadable", "its data directory cannot be read")
    if recent > 1 and s.changed:
        return Diagnosis("SettingsFail", f"PostgreSQL does not start since {', '.join(s.changed)} changed")
    if recent >= CRASHES and max(ends) - min(ends) >= CRASHES_OVER:
        return Diagnosis("CrashLoop", f"PostgreSQL ended {recent} times within {CRASHES_WITHIN // SECOND} s")
    if s.frozen_since:
        return Diagnosis("NoConnections", "PostgreSQL takes no new connections")
    if s.server == "starting":
        if s.rewind_failed and s.source is not None:
            return _REWIND_FAILED  # it may never take connections by what is here
        gone = s.source is not None and 0 < s.wanted_lsn < s.source.oldest_lsn
        if gone and _longer(s.now, s.start_sleeps_since, WAL_MISSING_FOR):
            return _WAL_MISSING
        if not s.receives and _longer(s.now, s.start_still_since, START_STILL_FOR):
            return Diagnosis("NeverConsistent", f"its recovery has not moved for {START_STILL_FOR // SECOND} s")
        return None
    if s.server == "stopped":
        return None
    return _of_stream(s) or _of_replay(s)


def _of_stream(s: StandbyObservation) -> Diagnosis | None:
    if s.source is None:
        return None  # nobody to stream from: an election's business
    if s.rewind_failed and s.no_stream_since:
        return _REWIND_FAILED
    if s.waits:
        return None
    if s.no_stream_since:
        gone = 0 < s.received_lsn < s.source.oldest_lsn
        if gone and _longer(s.now, s.no_stream_since, WAL_MISSING_FOR):
            return _WAL_MISSING
        if not _longer(s.now, s.no_stream_since, NO_STREAM_FOR):
            return None
        if s.source.slot != "there":
            return Diagnosis("SlotLost", f"its slot on the primary is {s.source.slot}")
        return Diagnosis("NoStream", f"it has not streamed for {(s.now - s.no_stream_since) // SECOND} s")
    if _longer(s.now, s.receiver_still_since, RECEIVER_STILL_FOR):
        return Diagnosis("ReceiverStuck", "its WAL receiver takes nothing, and the primary has more")
    return None


def _of_replay(s: StandbyObservation) -> Diagnosis | None:
    if _longer(s.now, s.paused_since, PAUSED_FOR) and s.lacks:
        return Diagnosis("ReplayPaused", f"its replay is paused, for the primary has more {', '.join(s.lacks)}")
    if _longer(s.now, s.paused_since, PAUSED_FOR):
        return Diagnosis("ReplayPaused", "its replay was paused and not resumed")
    if s.paused_since or s.reader_patience is None:
        return None
    if _longer(s.now, s.replay_still_since, max(REPLAY_STILL_FOR, 2 * s.reader_patience)):
        still = (s.now - s.replay_still_since) // SECOND
        return Diagnosis("ReplayStuck", f"it has replayed nothing for {still} s although it has more WAL")
    return None


def _longer(now: int, since: int, limit: int) -> bool:
    return since > 0 and now - since >= limit


@dataclass(frozen=True, slots=True)
class RepairAction:
    """What to do now; `wait` with its reason is an answer as well."""

    remedy: Remedy
    why: str = ""


def treat(diagnosis: Diagnosis, case: RepairHistory, signs: StandbyObservation, now: float) -> RepairAction:
    """The next remedy. `now`: the wall clock in seconds."""
    ladder = LADDERS[diagnosis.ailment]
    if not ladder:
        return RepairAction("wait", "its log says why; it is tried again, and at once when they are corrected")
    tried = case.tried if case.ailment == diagnosis.ailment else ()
    if tried and now - case.tried_at < TIMES[tried[-1]]:
        return RepairAction("wait", f"{tried[-1]} was tried, and gets its time")
    if diagnosis.ailment == "NoConnections" and not _longer(signs.now, signs.frozen_since, FROZEN_FOR):
        return RepairAction("wait", "it may go on by itself")
    if diagnosis.ailment == "ReplayPaused" and signs.lacks:
        return RepairAction("restart")  # however often: each raise on the primary needs one, and to resume is a crash
    remedy = next((r for r in ladder if r not in tried), ladder[-1])
    if remedy == "free-space" and signs.server != "standby":
        return RepairAction("wait", "it starts with what its ballast left")
    if signs.held and remedy not in ("free-space", "carry-on"):
        return RepairAction("wait", "somebody paused the replay of this delayed replica, so it stays as it is")
    if remedy == "free-space" and remedy in tried and now - case.tried_at >= ROOM_EVERY:
        return RepairAction(remedy)  # what waited for the archive may be stored by now
    if remedy in tried and remedy != "clone":
        return RepairAction("wait", f"{', '.join(tried)} did not help")
    if remedy == "restart" and signs.needed and diagnosis.ailment in _ACKNOWLEDGES:
        return RepairAction("wait", "a restart is needed, but commits wait for this instance and no other")
    if remedy == "clone":
        return _clone(case, signs, now, ruined=diagnosis.ailment in _RUINED)
    return RepairAction(remedy)


_ACKNOWLEDGES: frozenset[Ailment] = frozenset({"NoConnections", "ReplayPaused", "ReplayStuck"})
"""WAL still arrives. After a restart it would only when all that is here is replayed."""

_RUINED = frozenset({"DataUnreadable", "RewindFailed"})
"""Data that can't vote, so that keeping it helps nobody."""


def _clone(case: RepairHistory, signs: StandbyObservation, now: float, *, ruined: bool) -> RepairAction:
    if signs.needed:
        return RepairAction("wait", "a new copy is needed, but commits wait for this instance and no other")
    if signs.source is None:
        return RepairAction("wait", "a new copy is needed, but the primary does not answer")
    least = max(signs.k, 1)
    if not ruined and signs.voter and signs.rest >= least > signs.source.others:
        # It would stop for nothing: the primary gives up no voter while too few others stream.
        return RepairAction("wait", "a new copy is needed, but too few other replicas stream to do without this one")
    left = clone_pause(case, now)
    if left > 0:
        return RepairAction("wait", f"a new copy is due in {left:.0f} s, for the last ones did not help")
    return RepairAction("clone")


def clone_pause(case: RepairHistory, now: float) -> float:
    """Seconds until this instance may be copied anew."""
    today = [t for t in case.clones if now - t < DAY]
    if len(today) >= CLONES_A_DAY:
        return today[-CLONES_A_DAY] + DAY - now
    left = (today[-1] + CLONE_PAUSES[len(today)] - now) if today else 0.0
    if case.failed:
        pause = min(FAILED_PAUSE * 2.0 ** min(case.failed - 1, 10), LONGEST_PAUSE)
        left = max(left, case.clone_begun + pause - now)
    return max(0.0, left)


def noted(case: RepairHistory, diagnosis: Diagnosis, remedy: Remedy, now: float) -> RepairHistory:
    """The case after `remedy` was begun."""
    tried = case.tried if case.ailment == diagnosis.ailment else ()
    again = (*(r for r in tried if r != remedy), remedy)
    return replace(case, ailment=diagnosis.ailment, tried=again, tried_at=now, well_since=0.0)


def clone_begun(case: RepairHistory, now: float) -> RepairHistory:
    """Before a copy: it counts as failed until it is finished, also when the agent dies over it."""
    return replace(case, failed=case.failed + 1, clone_begun=now)


def clone_finished(case: RepairHistory, now: float) -> RepairHistory:
    return replace(case, failed=0, clones=(*(t for t in case.clones if now - t < DAY), now))


def by_now(case: RepairHistory, now: float) -> RepairHistory:
    """The case with nothing in the future, where a clock that was ahead puts it: no pause gets longer by that."""
    return replace(
        case,
        tried_at=min(case.tried_at, now),
        well_since=min(case.well_since, now),
        clones=tuple(min(t, now) for t in case.clones),
        clone_begun=min(case.clone_begun, now),
    )


def well(case: RepairHistory, now: float) -> RepairHistory:
    """The case after a look that found nothing."""
    if case.ailment is None:
        return case
    if case.ailment == "NoConnections":
        return RepairHistory(clones=case.clones)  # whatever was tried helped, and may again
    if not case.well_since:
        return replace(case, well_since=now)
    if now - case.well_since >= CLOSED_AFTER:
        return RepairHistory(clones=case.clones)
    return case


def start_pause(ends: Sequence[int], now: int) -> int:
    """Nanoseconds until a standby that ended at `ends` starts again: none after the first, then 0.5, 1, 2, 4, 5 s."""
    recent = [end for end in ends if now - end <= CRASHES_WITHIN]
    if len(recent) < 2:
        return 0
    pause = min((SECOND // 2) << min(len(recent) - 2, 10), 5 * SECOND)
    return max(0, max(recent) + pause - now)


def permitted(permits: dict[str, int], asks: str, now: int, until: int) -> dict[str, int] | str:
    """Holder: the permits with that of `asks`, or who is copied now. One new copy at a time in the cluster."""
    live = {i: end for i, end in permits.items() if end > now}
    other = next((i for i in sorted(live) if i != asks), None)
    return other if other is not None else {asks: until}
