"""What the Lease says, and how two states of it compare.

One object per cluster holds all that decides leadership, so that one compare-and-swap covers a takeover and a change
of the voters alike. Every change that it may see is in `decide/ha/lease_changes.py`. The invariants I1, I2, I6 and I8
are the project's failover protocol: `docs/protocol.md`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster.site import Site
from matriarch.postgres.timeline import Switch, WalPosition

Mode = Literal["alone", "async", "quorum", "follow"]
"""`follow` is a replica cluster's: `decide/replica_cluster/following.py`."""


LINEAGE = 1000
"""So many of the newest timelines are in the lineage: each has 27 bytes, and annotations 256 KiB in all."""

REPLACED = 16
"""So many replaced database systems are remembered: a member that was away through more of them needs a hand."""


@dataclass(frozen=True, slots=True)
class Promotion:
    """A number that was claimed by a swap and is not known to be real yet.

    The winner stood at `lsn` of `parent` when it claimed: whoever is on `parent` and not beyond `lsn` may follow it.
    """

    timeline: int
    parent: int
    lsn: int


@dataclass(frozen=True, slots=True)
class CleanStop:
    """The holder stopped by a shutdown checkpoint whose record begins at `lsn` of `timeline`, for `heir` to go on."""

    timeline: int
    lsn: int


@dataclass(frozen=True, slots=True)
class Loss:
    """A takeover that may have lost writes: an election in mode async, or one that somebody `forced`.

    `wal` is where the WAL of `holder` ended at its last renewal (`UNKNOWN`: that told nothing), `position` where the
    winner of `epoch` went on.
    """

    epoch: int
    holder: Member
    wal: WalPosition
    position: WalPosition
    forced: bool = False

    @property
    def missing(self) -> int:
        """Bytes of WAL that are known to be missing; what was written after that renewal comes on top."""
        return max(0, self.wal.lsn - self.position.lsn)


UNKNOWN = WalPosition(0, 0)


@dataclass(frozen=True, slots=True)
class RestoreHold:
    """The data comes from the Restore of this uid, and nobody starts before it is `done`.

    At epoch 0 it is the first data, which then never comes from initdb. Above it replaces what there is: until `done`
    that can be taken back, and it is void at any epoch but `epoch`: whoever led after it was written (an agent that
    does not know it) has writes that the Restore knows nothing of.
    """

    restore: str
    done: bool = False
    epoch: int = 0


@dataclass(frozen=True, slots=True)
class LeaseState:
    """What the Lease says. LSNs are byte positions."""

    epoch: int
    holder: Member | None  # None at epoch 0 only
    bootstrap: str  # the instance that may run initdb while the epoch is 0
    mode: Mode = "alone"
    voters: tuple[Member, ...] = ()  # sorted
    k: int = 0
    nonce: str = ""  # of the attempt that wrote this epoch: tells an own write of unknown outcome from a rival's
    system_identifier: str = ""
    opened: bool = False  # clients were let in at least once
    lineage: tuple[Switch, ...] = ()  # the line of the newest real timeline, oldest first; see LINEAGE
    claimed: int = 1  # the highest timeline number ever claimed
    promoting: Promotion | None = None
    heir: Member | None = None
    clean_stop: CleanStop | None = None
    leaving: tuple[str, ...] = ()  # instances that the controller wants to remove
    no_voters: bool = False  # the holder's renewals say that no voter answers
    site: Site | None = None  # what there is to remember of other sites
    wal: WalPosition | None = None  # where the holder's WAL ended at its last renewal
    loss: Loss | None = None  # the newest takeover that may have lost writes
    revision: int = 0  # counts what is written, renewals apart; 0: an agent wrote it that knows no such count
    filling: RestoreHold | None = None  # a Restore brings the data
    replaced: tuple[str, ...] = ()  # identifiers of the database systems that Restores in place did away with

    @property
    def election_quorum(self) -> int:
        """How many voters must promise: every set that can acknowledge (k of S) meets each set of this size (I2).

        In mode async nobody's acknowledgement is waited for: the clock keeps the old holder out, and one is enough.
        """
        if self.mode == "async":
            return 1
        return len(self.voters) - self.k + 1

    @property
    def timeline(self) -> int:
        """The newest timeline that is known to be real."""
        return self.lineage[-1].timeline if self.lineage else 1

    @property
    def held(self) -> bool:
        """A Restore has not filled the first volume yet: no instance may start."""
        return self.epoch == 0 and self.filling is not None and not self.filling.done

    @property
    def replacing(self) -> bool:
        """A Restore in place holds the cluster up, or its data counts and nobody has recorded that he runs on it."""
        return self.epoch > 0 and self.filling is not None

    @property
    def suspended(self) -> bool:
        """A Restore in place is preparing other data: no instance may run what is there, which may be gone on with."""
        return self.replacing and self.filling is not None and not self.filling.done

    def names(self, member: Member) -> bool:
        """Whether `member` may hold something that only it holds: nothing of it may be deleted (I8)."""
        return member == self.holder or member in self.voters or member == self.heir

    def names_instance(self, instance: str) -> bool:
        """The same for any incarnation of `instance`."""
        members = (*self.voters, *(m for m in (self.holder, self.heir) if m is not None))
        return any(m.instance == instance for m in members)


def is_older(state: LeaseState, than: LeaseState) -> bool:
    """Whether `state` is void for somebody who knows `than`: restored from an older copy, or derived from such a one.

    Epoch and claimed timelines (I6) never go back, nor does the revision within an epoch. One that an unknowing member
    wrote on from an older copy may have a higher epoch, and lacks timelines. Revisions of different epochs are not
    compared: an agent that knows no such count may have led in between, and it began anew.
    """
    if state.epoch < than.epoch or state.claimed < than.claimed:
        return True
    return state.epoch == than.epoch and 0 < state.revision < than.revision


def powers(state: LeaseState) -> tuple[object, ...]:
    """Who may acknowledge and who may elect."""
    return state.holder, state.mode, state.voters, state.k, state.heir


def plain(state: LeaseState) -> LeaseState:
    """Without what renewals carry: that never makes a swap void."""
    return replace(state, no_voters=False, wal=None)
