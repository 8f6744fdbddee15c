"""What a decision may ask for: a closed set of small steps, each of which may be the last before a crash."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.decide.cluster.certificates import CertificatePlan
from matriarch.decide.cluster.facts import Ref, SavedState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Apply:
    """Write a wanted object by server-side apply."""

    ref: Ref


@dataclass(frozen=True, slots=True)
class Label:
    """Give an object of ours the labels back by which it is found."""

    ref: Ref


@dataclass(frozen=True, slots=True)
class Own:
    """Give a Pod the resource as its controller: `kubectl drain` leaves those that have none."""

    instance: str


@dataclass(frozen=True, slots=True)
class Remove:
    """Delete an object that holds no data."""

    ref: Ref


@dataclass(frozen=True, slots=True)
class Certify:
    """Make the certificates that are due."""

    plan: CertificatePlan


@dataclass(frozen=True, slots=True)
class MakePassword:
    """Make the credentials of this Secret, with the password that is kept of it or a new one."""

    secret: str
    told: Announce | None = None
    """What to tell when it is there."""


@dataclass(frozen=True, slots=True)
class KeepPasswords:
    """Write down the passwords that the Secrets have now, for the day on which one is deleted."""


@dataclass(frozen=True, slots=True)
class CreateLease:
    """Epoch 0. Never while anything shows that data existed. `follow`: the first data is a copy of the source;
    `restore`: it is brought by the Restore of this uid."""

    bootstrap: str
    follow: bool = False
    restore: str = ""


@dataclass(frozen=True, slots=True)
class RestoreLease:
    """Write the Lease again that was deleted, or restored from an older copy: from what the members know."""

    state: LeaseState


@dataclass(frozen=True, slots=True)
class Resume:
    """Take a Restore's hold from the Lease: what was there goes on."""

    restore: str


@dataclass(frozen=True, slots=True)
class NotePolicy:
    """Write on the Lease what becomes of the data when the resource is deleted: it is asked when that is gone."""


@dataclass(frozen=True, slots=True)
class MoveBootstrap:
    """Let another instance initialise, at epoch 0: the former one is not wanted any more."""

    instance: str


@dataclass(frozen=True, slots=True)
class ForgetErasure:
    """Take back the mark of a deletion that had begun: the resource is there again, and so are its volumes."""


@dataclass(frozen=True, slots=True)
class FinishErasure:
    """Delete the Lease of data that was deleted on request, so that a new cluster may begin."""


@dataclass(frozen=True, slots=True)
class SetLeaving:
    """Swap the instances that are to be removed into the Lease; the holder takes them out of the voters."""

    instances: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CreateClaim:
    """Make the volume of an instance."""

    instance: str
    size: int = 0
    """In bytes, where that is more than the spec asks for."""


@dataclass(frozen=True, slots=True)
class GrowClaim:
    """Ask for the wanted size."""

    instance: str


@dataclass(frozen=True, slots=True)
class CreatePod:
    """Start an instance on its volume."""

    instance: str


@dataclass(frozen=True, slots=True)
class DeletePod:
    """Stop a Pod, with its grace period. The uid says which one was meant."""

    instance: str
    uid: str
    why: str
    replaced: bool = False
    """It may serve: it goes only if the API server would take the one that follows."""
    upgrade: bool = False
    """It is out of date by an upgrade of the operator, and so are others: only few clusters are updated at once."""


@dataclass(frozen=True, slots=True)
class DeleteClaim:
    """Delete the volume of an instance that the Lease does not name and that is marked as leaving."""

    instance: str
    uid: str


@dataclass(frozen=True, slots=True)
class RestartPostgres:
    """Have an agent restart its server within the Pod."""

    instance: str
    in_place: bool


@dataclass(frozen=True, slots=True)
class BeginSwitchover:
    """Ask the holder to hand over."""

    holder: str
    to: str
    why: str


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Ask an instance to lead although nobody can elect it, if the Lease is still at this epoch."""

    to: str
    epoch: int


@dataclass(frozen=True, slots=True)
class Announce:
    """Record an Event."""

    reason: str
    message: str
    warning: bool = False


Action = (
    Apply
    | Label
    | Remove
    | Certify
    | MakePassword
    | KeepPasswords
    | CreateLease
    | RestoreLease
    | Resume
    | NotePolicy
    | Own
    | MoveBootstrap
    | ForgetErasure
    | FinishErasure
    | SetLeaving
    | CreateClaim
    | GrowClaim
    | CreatePod
    | DeletePod
    | DeleteClaim
    | RestartPostgres
    | BeginSwitchover
    | TakeOver
    | Announce
)


@dataclass(frozen=True, slots=True)
class Plan:
    """Actions in order, how the cluster stands, what to remember, and when to look again (seconds)."""

    actions: tuple[Action, ...]
    verdict: Verdict
    memory: SavedState = field(default_factory=SavedState)
    requeue: float = 10.0
