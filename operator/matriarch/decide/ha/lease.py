"""The state stored in a cluster's Lease, and how two such states compare.

One object per cluster holds everything that determines leadership, so a single compare-and-swap covers both a takeover
and a change of voters. `decide/ha/lease_changes.py` lists the allowed changes. The invariants I1, I2, I6 and I8 are
defined in `docs/internals/protocol.md`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster.site import Site
from matriarch.postgres.timeline import Switch, WalPosition

Mode = Literal["alone", "async", "quorum", "follow"]
"""`follow` is the mode of a replica cluster; see `decide/replica_cluster/following.py`."""


MAX_LINEAGE = 1000
"""How many of the newest timelines the lineage keeps. Each takes 27 bytes, and annotations are limited to 256 KiB."""

MAX_REPLACED_SYSTEMS = 16
"""How many replaced system identifiers are kept. A member that missed more restores needs manual intervention."""


@dataclass(frozen=True, slots=True)
class Promotion:
    """A timeline number that was claimed in the Lease but is not yet known to exist.

    The winner's WAL ended at `lsn` on `parent` when it made the claim. A standby that is on `parent` and not beyond
    `lsn` may follow the winner.
    """

    timeline: int
    parent: int
    lsn: int


@dataclass(frozen=True, slots=True)
class CleanStop:
    """The primary's clean shutdown for a switchover. Its shutdown checkpoint record begins at `lsn` on `timeline`."""

    timeline: int
    lsn: int


@dataclass(frozen=True, slots=True)
class Loss:
    """A takeover that may have lost writes: an election in mode `async`, or a takeover that a user `forced`.

    `wal` is where the WAL of `holder`, the old primary, ended at its last renewal (`UNKNOWN` if the renewal carried no
    position). `position` is where the winner of `epoch` continued.
    """

    epoch: int
    holder: Member
    wal: WalPosition
    position: WalPosition
    forced: bool = False

    @property
    def missing(self) -> int:
        """The bytes of WAL known to be lost. Anything written after the last renewal is lost as well."""
        return max(0, self.wal.lsn - self.position.lsn)


@dataclass(frozen=True, slots=True)
class Stall:
    """The primary of `epoch` was stopped for making no progress, at the Unix time `at`.

    `count` includes the earlier stalls since the last quiet period. `cause` is a key of `failover_cause.DESCRIPTIONS`.
    """

    epoch: int
    at: int
    count: int
    cause: str


UNKNOWN = WalPosition(0, 0)

UPGRADE_PREFIX = "upgrade-"
"""A major upgrade replaces the data as an in-place Restore does. Its ID has this prefix, and stands for the UID."""


def describe_hold(uid: str) -> str:
    """Return the name, for messages, of the Restore or major upgrade with this UID."""
    return f"major {uid}" if uid.startswith(UPGRADE_PREFIX) else f"Restore {uid}"


@dataclass(frozen=True, slots=True)
class RestoreHold:
    """A hold by the Restore with this UID, which provides the data. No instance starts until the Restore is `done`.

    At epoch 0 the Restore provides the initial data, and initdb never runs. At a later epoch it replaces the existing
    data, and can be withdrawn until it is `done`. The hold is void at any epoch other than `epoch`: a primary that led
    after the hold was written (under an older agent that ignores holds) has writes that the Restore does not know
    about.
    """

    restore: str
    done: bool = False
    epoch: int = 0

    @property
    def is_upgrade(self) -> bool:
        return self.restore.startswith(UPGRADE_PREFIX)

    @property
    def owner(self) -> str:
        return describe_hold(self.restore)


@dataclass(frozen=True, slots=True)
class LeaseState:
    """The content of the Lease. LSNs are byte positions."""

    epoch: int
    holder: Member | None  # None only at epoch 0
    bootstrap: str  # the instance that may run initdb while the epoch is 0
    mode: Mode = "alone"
    voters: tuple[Member, ...] = ()  # sorted
    k: int = 0
    nonce: str = ""  # identifies the attempt that wrote this epoch, so a writer can recognize its own unconfirmed write
    system_identifier: str = ""
    opened: bool = False  # whether clients were admitted at least once
    lineage: tuple[Switch, ...] = ()  # the history of the newest existing timeline, oldest first; see MAX_LINEAGE
    claimed: int = 1  # the highest timeline number ever claimed
    promoting: Promotion | None = None
    switchover_target: Member | None = None
    clean_stop: CleanStop | None = None
    leaving: tuple[str, ...] = ()  # instances that the controller wants to remove
    no_voters: bool = False  # the primary's renewals report that no voter responds
    site: Site | None = None  # promotion and demotion history, for replica clusters
    wal: WalPosition | None = None  # where the primary's WAL ended at its last renewal
    voter_wal: tuple[tuple[Member, WalPosition], ...] = ()  # sorted; WAL that each voter is known to have had
    loss: Loss | None = None  # the latest takeover that may have lost writes
    revision: int = 0  # counts writes other than renewals; 0 if written by an older agent without this counter
    filling: RestoreHold | None = None  # set while a Restore provides the data
    replaced: tuple[str, ...] = ()  # system identifiers of the data that in-place Restores replaced
    stall: Stall | None = None  # the latest stall
    cause: str = ""  # why the holder replaced its predecessor; a key of `failover_cause.DESCRIPTIONS`

    @property
    def election_quorum(self) -> int:
        """How many voters must promise. Every set of this size intersects every set that can acknowledge, k of S (I2).

        In mode `async` commits wait for no replica and the lease timeout excludes the old primary, so one is enough.
        """
        if self.mode == "async":
            return 1
        return len(self.voters) - self.k + 1

    @property
    def timeline(self) -> int:
        """The newest timeline that is known to exist."""
        return self.lineage[-1].timeline if self.lineage else 1

    @property
    def held(self) -> bool:
        """Whether a Restore has yet to fill the first volume, in which case no instance may start."""
        return self.epoch == 0 and self.filling is not None and not self.filling.done

    @property
    def replacing(self) -> bool:
        """Whether an in-place Restore is in progress.

        It is either preparing the data, or is done and no instance has yet recorded that it runs on that data.
        """
        return self.epoch > 0 and self.filling is not None

    @property
    def suspended(self) -> bool:
        """Whether an in-place Restore is preparing new data. No instance may run, but the old data is intact."""
        return self.replacing and self.filling is not None and not self.filling.done

    def names(self, member: Member) -> bool:
        """Return whether the Lease names `member`, which may then hold unique data and must not be deleted (I8)."""
        return member == self.holder or member in self.voters or member == self.switchover_target

    def names_instance(self, instance: str) -> bool:
        """Return whether the Lease names any incarnation of `instance`."""
        members = (*self.voters, *(m for m in (self.holder, self.switchover_target) if m is not None))
        return any(m.instance == instance for m in members)


def is_older(state: LeaseState, than: LeaseState) -> bool:
    """Return whether `state` is void compared with `than`, because it was restored or derived from an older copy.

    The epoch and the claimed timeline (I6) never decrease, nor does the revision within an epoch. A member that
    unknowingly continued from an older copy may reach a higher epoch, but lacks the claimed timelines. Revisions of
    different epochs are not compared, because an older agent without the counter may have led in between and reset it.
    """
    if state.epoch < than.epoch or state.claimed < than.claimed:
        return True
    return state.epoch == than.epoch and 0 < state.revision < than.revision


def quorum_fields(state: LeaseState) -> tuple[object, ...]:
    """Return the fields that determine which members may acknowledge commits and which may elect."""
    return state.holder, state.mode, state.voters, state.k, state.switchover_target


def without_renewal_fields(state: LeaseState) -> LeaseState:
    """Return the state without the fields that renewals carry. Changes to those never invalidate a compare-and-swap.

    The same holds for `stall` and `cause`, which older agents drop when they renew.
    """
    return replace(without_wal_positions(state), no_voters=False, stall=None, cause="")


def without_wal_positions(state: LeaseState) -> LeaseState:
    """Return the state without the positions that advance with every renewal."""
    return replace(state, wal=None, voter_wal=())
