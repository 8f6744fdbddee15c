"""The parts of the agent's state, grouped by the component that owns them. `Instance` holds one of each.

Timestamps of type `int` are boot-time nanoseconds.
"""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.postgres.facts import ServerStatus
from matriarch.decide.ha.canary import Wait
from matriarch.decide.ha.guard import Guard
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.transitions import Role
from matriarch.decide.instance.disk_space import Space
from matriarch.postgres.timeline import WalPosition


@dataclass(slots=True)
class ConfigRead:
    """Where `Instance.config` came from. Owned by `config_reader.py`."""

    fresh: bool = False  # this process read it from the API server, not from the copy on the volume
    version: str = ""  # resourceVersion of the newest configuration read
    task: asyncio.Task[None] | None = None  # after a promotion, the gate stays closed until this read ends


@dataclass(slots=True)
class ApiLatency:
    """How long the API server's latest responses took. Owned by `kube.py`."""

    recent: deque[int] = field(default_factory=lambda: deque(maxlen=4))

    @property
    def allowance(self) -> int:
        """The time to add to a wait for an API request, or for the requests of another member."""
        slowest = max(self.recent, default=0)
        return min(3 * slowest, 15 * SECOND) if slowest > SECOND // 4 else 0


@dataclass(slots=True)
class PostgresState:
    """What the agent knows about the PostgreSQL server, apart from its role."""

    status: ServerStatus | None = None  # the latest poll result
    status_at: int = 0  # when that result arrived
    system_identifier: str = ""
    started_as_primary: bool = False  # whether the server was last started or promoted as primary
    restart_pending: bool = False  # the checkpoint before a requested restart is running
    stopping: int = 0  # above 0 while PostgreSQL is being stopped on purpose; the loop then does nothing
    last_served: int = field(default_factory=boottime)  # when PostgreSQL last ran normally
    crashes: list[tuple[int, bool]] = field(default_factory=list)  # (time, was primary)
    crash_cause: str = ""  # set if its last run as primary ended in a crash; see `decide/ha/failover_cause.py`


@dataclass(slots=True)
class SettingsState:
    """PostgreSQL's generated settings. Owned by `settings.py`."""

    applied: tuple[object, ...] | None = None  # the inputs from which PostgreSQL's settings were last generated
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # serializes writes of PostgreSQL's settings
    last_good: str | None = None  # settings that PostgreSQL accepted connections with (`volume/last_good_config.py`)
    summarizer_enabled: bool = True  # whether PostgreSQL's WAL summarizer may run


@dataclass(slots=True)
class GateState:
    """The connection gate. `state` is the primary's; a standby's gate follows `settings.applied`."""

    state: Literal["open", "closed"] = "closed"
    reason: str = ""
    closed_by: str = ""  # UID of the in-place Restore that shuts clients out; set once all sessions have ended
    clients_expected_until: int = 0  # switchover target: clients are held at the gate until then


@dataclass(slots=True)
class CollationState:
    """Whether the indexes match the image's ICU. Owned by `collations.py`."""

    indexes: Literal["unknown", "current", "unaffected", "stale"] = "unknown"  # as last checked on a standby
    check_at: int = 0  # when a standby checks again
    scan: asyncio.Task[None] | None = None  # a standby's search for affected indexes
    rebuild: asyncio.Task[None] | None = None
    retry_at: int = 0  # when a failed rebuild is repeated
    progress: str = ""  # the rebuild's current step or its failure
    rebuilt: bool = False  # this process has rebuilt an index


@dataclass(slots=True)
class ElectionState:
    """This member as a voter and a candidate. Owned by `election/`."""

    promised: int = 0  # the highest epoch that this member has promised
    quiet_since: int = field(default_factory=boottime)  # when this agent started, or reported "fenced"
    candidate_grace_until: int = 0  # a candidate that got this member's promise has until then to use it
    requested_candidate: tuple[int, Member] | None = None  # (Lease epoch, the member asked to run for election)
    refusal: str = ""  # the latest reason why no election is possible


@dataclass(slots=True)
class FencingState:
    """What keeps this member from acting as primary when another one may be elected."""

    fenced_epoch: int = 0  # the highest epoch in which this member fenced itself
    armed: bool = False  # the heartbeat process computes and extends the fencing deadline
    enforced: bool = False  # the supervisor enforces that deadline
    guard_override: Guard | None = None  # the fencing rule in force while the voters or the mode change
    heartbeats_stopped: bool = False  # fencing failed, so heartbeats are withheld to let the voters start an election
    clock_jumped: bool = False  # the clock jumped, and the Lease has not been read since
    stale_reason: str = ""  # why the Lease holder must not be primary with this data (`decide/ha/stale_volume.py`)


@dataclass(slots=True)
class PrimaryState:
    """What the Lease holder knows about its replicas and its databases. Owned by `primary/`."""

    confirmed: tuple[Member, ...] = ()  # voters that flushed past the promotion record
    standby_wal: dict[Member, WalPosition] = field(default_factory=dict)  # the most WAL that each was seen to have
    switchover: dict[str, str] = field(default_factory=dict)  # the progress of the latest switchover
    clone_permits: dict[str, int] = field(default_factory=dict)  # replica → expiry of its permit to re-clone
    frozen_replicas: dict[str, int] = field(default_factory=dict)  # replica → when it reported being frozen
    relayed_lsns: dict[str, int] = field(default_factory=dict)  # cascading replica → its LSN
    stuck_reason: str = ""  # why commits fail, if a failover would not help or is impossible
    slow_cause: Wait | None = None  # what recent commits and logins waited for, if they were slow
    failed_duties: dict[str, str] = field(default_factory=dict)  # duty → its error, also on a designated primary
    sync_commit_warnings: tuple[str, ...] = ()  # status warnings about commits that do not wait for replicas
    bootstrap_warnings: tuple[str, ...] = ()  # status warnings about objects that were possibly created by mistake
    password_record: str = ""  # for the application's Secret, after a promotion; see `primary/passwords.py`
    xid_age_warnings: tuple[str, ...] = ()  # status warnings about databases that need a vacuum or a reindex
    site_slot_warnings: tuple[str, ...] = ()  # status warnings about WAL that is not kept for a replica cluster


@dataclass(slots=True)
class StandbyState:
    """How this member follows the primary. Owned by `standby/`."""

    following: tuple[Member, str] | None = None  # the Lease holder, and the address that its WAL is streamed from
    has_followed: bool = False  # has followed a primary since it started
    terminating_epoch: int = 0  # switchover target: the epoch whose primary reported that its Pod is terminating
    diagnosis: dict[str, Any] | None = None  # the current diagnosis of replica repair, for the status
    stalled_since: datetime | None = None  # no WAL since then (`decide/instance/replication_stall.py`)
    frozen_since: int = 0  # accepts no connections since then (`decide/instance/frozen.py`)
    unused_slots: tuple[str, ...] = ()  # logical slots without a consumer, at the last successful poll
    source_idle_until: float = 0.0  # Unix time up to which the followed archive has no further writes


@dataclass(slots=True)
class VolumeState:
    """The volume and its WAL archive. Owned by `volume/`."""

    space: Space = field(default_factory=Space)  # the volume's usage at the last poll
    read_only: bool = False  # the volume is read-only after disk errors, and PostgreSQL is not running
    write_test: asyncio.Task[bool] | None = None  # the latest test of whether the volume completes writes
    kept_data: tuple[str, ...] = ()  # UIDs of the Restores whose replaced data is still on this volume
    archive: dict[str, Any] | None = None  # the archiver's latest status, or None if nothing is archived


@dataclass(slots=True)
class StatusReport:
    """What the agent reports about itself in its status (`status.py`)."""

    state: str = "starting"  # as reported in InstanceStatus
    reason: str = ""
    warnings: dict[str, str] = field(default_factory=dict)  # duty → its current problem, in any role
    site: dict[str, Any] = field(default_factory=dict)  # source and promotion status of a replica cluster
    failing_logins: str = ""  # why logins keep failing (`decide/instance/failing_logins.py`)
    checksum_failed: bool = False  # PostgreSQL's statistics count a page with a wrong checksum


@dataclass(slots=True)
class TransitionLogState:
    """The position in the transition log. Owned by `election/transitions.py`."""

    last_role: Role = "none"  # the role in the last line of the transition log
    count: int = 0  # lines that this process has written to the transition log
