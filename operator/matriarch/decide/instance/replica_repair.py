"""Diagnose a faulty standby and choose a repair, escalating from the lightest one to a re-clone.

The agent supplies the symptoms, each with the time when it began. A repair that did not help within its time limit is
not repeated for the same fault, and the history is reset once the standby has been healthy for `REPAIRED_AFTER`.
Re-clones are rate-limited, because they load the primary and one that did not help is unlikely to help the next time.

Timestamps are boot-time nanoseconds in `StandbyObservation`, and wall-clock seconds in `RepairHistory`, which survives
restarts. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.instance.disk_space import Space

SECOND = 1_000_000_000

Fault = Literal[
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

Repair = Literal[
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

ESCALATIONS: dict[Fault, tuple[Repair, ...]] = {
    "VolumeFull": ("free-space",),  # a clone would not fit either; only free space helps
    "DataUnreadable": ("clone",),
    "SettingsFail": (),  # a clone would not start with these settings either
    "CrashLoop": ("clone",),  # it has already been restarted CRASH_LOOP_COUNT times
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

TIMES: dict[Repair, float] = {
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
"""Seconds that each repair gets to take effect."""

FREE_SPACE_INTERVAL = 300.0
"""Seconds between two attempts to free space on a volume that stays full."""

CRASH_LOOP_COUNT = 4
CRASH_LOOP_WINDOW = 300 * SECOND
UNREADABLE_FOR = 30 * SECOND
MIN_CRASH_LOOP_SPAN = 10 * SECOND
"""A crash loop must span at least this long. Crashes within a shorter time may share one transient cause."""
STABLE_AFTER = 30 * SECOND
"""A standby that has streamed for this long is not in a crash loop, because restarts are at most ten seconds apart."""
STARTUP_STALL_TIMEOUT = 600 * SECOND
"""How long recovery may show no progress. The whole volume may have to be synced before replay starts."""
PROGRESS_CPU_SECONDS = 3.0
"""CPU seconds that show that the startup process makes progress. Waiting for WAL uses one second in ten minutes."""
WAL_MISSING_FOR = 12 * SECOND
"""Longer than it takes to compare the timelines."""
NO_STREAM_FOR = 25 * SECOND
"""Longer than it takes to attach to the primary, ask again after 10 s, and attach once more."""
RECEIVER_STALL_TIMEOUT = 20 * SECOND
REPLAY_STALL_TIMEOUT = 300 * SECOND
"""How long replay may stall, counted only while it also uses no CPU and does no I/O.

A single record can take an hour to replay, for example one that copies a database.
"""
PAUSED_FOR = 60 * SECOND
FROZEN_FOR = 20 * SECOND
"""How long a standby may be frozen before a repair starts. By then no clients are routed to it."""

REPAIRED_AFTER = 600.0
"""Seconds after which a healthy standby counts as repaired, so that the next fault starts a new history."""
MAX_CLONES_PER_DAY = 3
CLONE_PAUSES = (0.0, 300.0, 1800.0)
"""Seconds that must pass after the previous re-clone before the first, second and third re-clone of a day."""
FAILED_PAUSE = 10.0
MAX_PAUSE = 600.0
DAY = 86400.0


_UNSEEN = Space()


@dataclass(frozen=True, slots=True)
class PrimaryReport:
    """What the primary reports: whether it has the WAL that this standby needs next, and how many others stream.

    `oldest_lsn` is the first byte of WAL that it still has. `others` is the number of other voters that currently
    stream. `tablespaces` is whether it has any besides the built-in ones.
    """

    slot: Literal["there", "missing", "lost"]
    oldest_lsn: int
    flushed_lsn: int
    others: int = 0
    used_bytes: int = 0
    tablespaces: bool = False
    slow: bool = False  # it is short of CPU or waits for its disk, and so may its WAL senders


@dataclass(frozen=True, slots=True)
class StandbyObservation:
    """One poll of a standby.

    Timestamps are 0 if the condition does not hold. `source` is None while the primary does not answer.
    `max_replay_delay` is max_standby_streaming_delay in nanoseconds, or None if unlimited. `k` applies only to a
    `voter`.

    `held` means that a user paused replay on a delayed replica. Data that a mistake destroyed may exist only there, and
    the mistake may be the next record. Replay is therefore never resumed, and PostgreSQL is never stopped, because it
    would forget the pause.
    """

    now: int
    server: Literal["stopped", "starting", "standby"]
    crashes: tuple[int, ...] = ()
    changed: tuple[str, ...] = ()  # settings of the last start with which PostgreSQL has never accepted connections
    unreadable_since: int = 0
    start_still_since: int = 0
    awaits_wal_since: int = 0  # the startup process neither computes nor reads, so it is waiting for WAL
    wanted_lsn: int = 0  # the start of the WAL segment that it is waiting for
    no_stream_since: int = 0
    receiver_still_since: int = 0  # no WAL arrives although the primary has more
    paused_since: int = 0  # replay is paused, and not `held`
    held: bool = False
    settings_below_primary: tuple[str, ...] = ()  # these pause replay until a restart
    replay_still_since: int = 0  # nothing is replayed although more WAL is available
    max_replay_delay: int | None = 30 * SECOND
    received_lsn: int = 0
    rewind_failed: bool = False
    frozen_since: int = 0  # PostgreSQL accepts no connections; see `frozen.py`
    busy: bool = False  # the postmaster or the WAL receiver is waiting for a CPU or the disk
    has_wal_receiver: bool = False  # the server is still starting, but already streams and acknowledges
    waits: bool = False  # its WAL has diverged from the primary's, and it must not be rewound yet (S3)
    voter: bool = False
    other_voters: int = 0  # the number of other voters
    k: int = 0
    source: PrimaryReport | None = None
    space: Space = _UNSEEN

    @property
    def needed(self) -> bool:
        """Whether commits depend on this standby, in which case no repair may take it down for long."""
        streams = (
            self.has_wal_receiver
            if self.server == "starting"
            else self.server == "standby" and not self.no_stream_since
        )
        return self.voter and streams and (self.source is None or self.source.others < self.k)


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """A fault, with a one-sentence explanation for users in `why`."""

    fault: Fault
    why: str


@dataclass(frozen=True, slots=True)
class RepairHistory:
    """The repairs tried so far. `clones` holds the end times of re-clones, and `failed` counts failures in a row."""

    ailment: Fault | None = None
    tried: tuple[Repair, ...] = ()
    tried_at: float = 0.0
    well_since: float = 0.0
    clones: tuple[float, ...] = ()
    failed: int = 0
    clone_begun: float = 0.0


_WAL_MISSING = Diagnosis("WalMissing", "the primary no longer has the WAL that it needs next")
_REWIND_FAILED = Diagnosis("RewindFailed", "its WAL has diverged from the primary's timeline, and pg_rewind failed")


def diagnose(observation: StandbyObservation) -> Diagnosis | None:
    """Return the most fundamental fault, or None if there is none or the only problem is an unavailable primary."""
    crashes = [end for end in observation.crashes if observation.now - end <= CRASH_LOOP_WINDOW]
    recent = len(crashes)
    if observation.space.state == "full" and (recent or observation.server != "standby" or observation.no_stream_since):
        free = observation.space.free_bytes >> 20
        total = observation.space.total_bytes >> 20
        cause = f"its volume is full ({free} of {total} MiB are free); raise spec.storage.size"
        return Diagnosis("VolumeFull", cause)
    if _has_lasted(observation.now, observation.unreadable_since, UNREADABLE_FOR):
        return Diagnosis("DataUnreadable", "its data directory cannot be read")
    if recent > 1 and observation.changed:
        return Diagnosis(
            "SettingsFail", f"PostgreSQL has failed to start since {', '.join(observation.changed)} changed"
        )
    if recent >= CRASH_LOOP_COUNT and max(crashes) - min(crashes) >= MIN_CRASH_LOOP_SPAN:
        return Diagnosis("CrashLoop", f"PostgreSQL exited {recent} times within {CRASH_LOOP_WINDOW // SECOND} s")
    if observation.frozen_since:
        return Diagnosis("NoConnections", "PostgreSQL accepts no new connections")
    if observation.server == "starting":
        return _diagnose_startup(observation)
    if observation.server == "stopped":
        return None
    return _diagnose_stream(observation) or _diagnose_replay(observation)


def _diagnose_startup(observation: StandbyObservation) -> Diagnosis | None:
    if observation.rewind_failed and observation.source is not None:
        return _REWIND_FAILED  # with its local WAL it may never accept connections
    is_wal_removed = observation.source is not None and 0 < observation.wanted_lsn < observation.source.oldest_lsn
    if is_wal_removed and _has_lasted(observation.now, observation.awaits_wal_since, WAL_MISSING_FOR):
        return _WAL_MISSING
    is_stalled = _has_lasted(observation.now, observation.start_still_since, STARTUP_STALL_TIMEOUT)
    if is_stalled and not observation.has_wal_receiver:
        return Diagnosis(
            "NeverConsistent", f"its recovery has made no progress for {STARTUP_STALL_TIMEOUT // SECOND} s"
        )
    return None


def _diagnose_stream(observation: StandbyObservation) -> Diagnosis | None:
    if observation.source is None:
        return None  # there is no primary to stream from, which an election has to resolve
    if observation.rewind_failed and observation.no_stream_since:
        return _REWIND_FAILED
    if observation.waits:
        return None
    if observation.no_stream_since:
        is_wal_removed = 0 < observation.received_lsn < observation.source.oldest_lsn
        if is_wal_removed and _has_lasted(observation.now, observation.no_stream_since, WAL_MISSING_FOR):
            return _WAL_MISSING
        if not _has_lasted(observation.now, observation.no_stream_since, NO_STREAM_FOR):
            return None
        if observation.source.slot != "there":
            return Diagnosis("SlotLost", f"its slot on the primary is {observation.source.slot}")
        return Diagnosis(
            "NoStream", f"it has not streamed for {(observation.now - observation.no_stream_since) // SECOND} s"
        )
    if _has_lasted(observation.now, observation.receiver_still_since, RECEIVER_STALL_TIMEOUT):
        return Diagnosis("ReceiverStuck", "its WAL receiver receives nothing, although the primary has more WAL")
    return None


def _diagnose_replay(observation: StandbyObservation) -> Diagnosis | None:
    if _has_lasted(observation.now, observation.paused_since, PAUSED_FOR) and observation.settings_below_primary:
        return Diagnosis(
            "ReplayPaused",
            f"its replay is paused because the primary has a higher {', '.join(observation.settings_below_primary)}",
        )
    if _has_lasted(observation.now, observation.paused_since, PAUSED_FOR):
        return Diagnosis("ReplayPaused", "its replay was paused and not resumed")
    if observation.paused_since or observation.max_replay_delay is None:
        return None
    stall_timeout = max(REPLAY_STALL_TIMEOUT, 2 * observation.max_replay_delay)
    if _has_lasted(observation.now, observation.replay_still_since, stall_timeout):
        seconds = (observation.now - observation.replay_still_since) // SECOND
        return Diagnosis("ReplayStuck", f"it has replayed nothing for {seconds} s although it has more WAL")
    return None


def _has_lasted(now: int, since: int, limit: int) -> bool:
    return since > 0 and now - since >= limit


@dataclass(frozen=True, slots=True)
class RepairAction:
    """The repair to start now, or `wait` with a reason."""

    repair: Repair
    why: str = ""


def choose_repair(
    diagnosis: Diagnosis, history: RepairHistory, observation: StandbyObservation, now: float
) -> RepairAction:
    """Return the next repair. `now` is the wall-clock time in seconds."""
    ladder = ESCALATIONS[diagnosis.fault]
    if not ladder:
        return RepairAction(
            "wait", "see its log for the cause; the start is retried, immediately once the settings are corrected"
        )
    tried = history.tried if history.ailment == diagnosis.fault else ()
    if tried and now - history.tried_at < TIMES[tried[-1]]:
        return RepairAction("wait", f"waiting for {tried[-1]} to take effect")
    if diagnosis.fault == "NoConnections" and not _has_lasted(observation.now, observation.frozen_since, FROZEN_FOR):
        return RepairAction("wait", "it may recover by itself")
    if diagnosis.fault == "ReplayPaused" and observation.settings_below_primary:
        # Restart as often as needed. Each increase on the primary requires it, and resuming would crash the standby.
        return RepairAction("restart")
    repair = next((r for r in ladder if r not in tried), ladder[-1])
    if repair not in ("attach", "carry-on") and _may_be_slowness(diagnosis.fault, observation):
        return RepairAction("wait", "the cause may be a shortage of CPU or a slow disk, which no repair would help")
    if repair == "free-space" and observation.server != "standby":
        return RepairAction("wait", "it is starting with the space that its ballast freed")
    if observation.held and repair not in ("free-space", "carry-on"):
        return RepairAction("wait", "replay on this delayed replica was paused manually, so it is left unchanged")
    if repair == "free-space" and repair in tried and now - history.tried_at >= FREE_SPACE_INTERVAL:
        return RepairAction(repair)  # slots for other members may have been created again
    if repair in tried and repair != "clone":
        return RepairAction("wait", f"{', '.join(tried)} did not help")
    if repair == "restart" and observation.needed and diagnosis.fault in _ACKNOWLEDGES:
        return RepairAction("wait", "a restart is needed, but commits depend on this instance")
    if repair == "clone":
        return _clone(history, observation, now, ruined=diagnosis.fault in _RUINED)
    return RepairAction(repair)


def _may_be_slowness(fault: Fault, observation: StandbyObservation) -> bool:
    if fault in ("NoStream", "ReceiverStuck"):
        return observation.busy or (observation.source is not None and observation.source.slow)
    return fault == "NoConnections" and observation.busy


_ACKNOWLEDGES: frozenset[Fault] = frozenset({"NoConnections", "ReplayPaused", "ReplayStuck"})
"""Faults during which WAL still arrives. After a restart, it would arrive only once all local WAL is replayed."""

_RUINED = frozenset({"DataUnreadable", "RewindFailed"})
"""Faults that leave the standby unable to vote, so that its data is not worth keeping."""


def _clone(history: RepairHistory, observation: StandbyObservation, now: float, *, ruined: bool) -> RepairAction:
    if observation.needed:
        return RepairAction("wait", "a re-clone is needed, but commits depend on this instance")
    if observation.source is None:
        return RepairAction("wait", "a re-clone is needed, but the primary does not answer")
    least = max(observation.k, 1)
    if not ruined and observation.voter and observation.other_voters >= least > observation.source.others:
        # The standby would stop in vain, because the primary removes no voter while too few others stream.
        return RepairAction(
            "wait",
            "a re-clone is needed, but too few other replicas are streaming to spare this one; "
            "if none can, raise spec.instances by one until they are repaired",
        )
    pause = clone_pause(history, now)
    if pause > 0:
        return RepairAction(
            "wait", f"the next re-clone is due in {pause:.0f} s, because the previous ones did not help"
        )
    return RepairAction("clone")


def clone_pause(history: RepairHistory, now: float) -> float:
    """Return the seconds until this instance may be re-cloned."""
    today = [t for t in history.clones if now - t < DAY]
    if len(today) >= MAX_CLONES_PER_DAY:
        return today[-MAX_CLONES_PER_DAY] + DAY - now
    remaining = (today[-1] + CLONE_PAUSES[len(today)] - now) if today else 0.0
    if history.failed:
        pause = min(FAILED_PAUSE * 2.0 ** min(history.failed - 1, 10), MAX_PAUSE)
        remaining = max(remaining, history.clone_begun + pause - now)
    return max(0.0, remaining)


def record_repair(history: RepairHistory, diagnosis: Diagnosis, repair: Repair, now: float) -> RepairHistory:
    """Return the history after `repair` was started."""
    tried = history.tried if history.ailment == diagnosis.fault else ()
    earlier = [previous for previous in tried if previous != repair]
    return replace(history, ailment=diagnosis.fault, tried=(*earlier, repair), tried_at=now, well_since=0.0)


def clone_begun(history: RepairHistory, now: float) -> RepairHistory:
    """Record the start of a re-clone. It counts as failed until it finishes, which also covers a crash of the agent."""
    return replace(history, failed=history.failed + 1, clone_begun=now)


def clone_finished(history: RepairHistory, now: float) -> RepairHistory:
    return replace(history, failed=0, clones=(*(t for t in history.clones if now - t < DAY), now))


def clamp_timestamps(history: RepairHistory, now: float) -> RepairHistory:
    """Clamp the history's timestamps to `now`, so that a clock that once ran ahead does not lengthen any pause."""
    return replace(
        history,
        tried_at=min(history.tried_at, now),
        well_since=min(history.well_since, now),
        clones=tuple(min(t, now) for t in history.clones),
        clone_begun=min(history.clone_begun, now),
    )


def record_healthy(history: RepairHistory, now: float) -> RepairHistory:
    """Return the history after a poll that found no fault."""
    if history.ailment is None:
        return history
    if history.ailment == "NoConnections":
        return RepairHistory(clones=history.clones)  # the repair helped, and may help again
    if not history.well_since:
        return replace(history, well_since=now)
    if now - history.well_since >= REPAIRED_AFTER:
        return RepairHistory(clones=history.clones)
    return history


def start_pause(crashes: Sequence[int], now: int) -> int:
    """Return the nanoseconds until a standby that exited at the times `crashes` is started again.

    There is no delay after the first exit. Later ones wait 0.5, 1, 2, 4 and then 5 s.
    """
    recent = [end for end in crashes if now - end <= CRASH_LOOP_WINDOW]
    if len(recent) < 2:
        return 0
    pause = min((SECOND // 2) << min(len(recent) - 2, 10), 5 * SECOND)
    return max(0, max(recent) + pause - now)


def grant_clone_permit(permits: dict[str, int], requester: str, now: int, until: int) -> dict[str, int] | str:
    """Grant `requester` a permit to clone, or return the name of the instance that holds one.

    The primary calls this to allow only one re-clone at a time in the cluster.
    """
    competitors = [instance for instance, expiry in permits.items() if expiry > now and instance != requester]
    return min(competitors) if competitors else {requester: until}
