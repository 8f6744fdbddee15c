"""The actions that a cluster plan can contain. Each is small, and the controller may safely crash after any of them."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.decide.cluster.certificates import CertificatePlan
from matriarch.decide.cluster.facts import Ref, SavedState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Apply:
    """Write a desired object with server-side apply."""

    ref: Ref


@dataclass(frozen=True, slots=True)
class Label:
    """Restore the labels by which the controller finds one of its objects."""

    ref: Ref


@dataclass(frozen=True, slots=True)
class AdoptPod:
    """Set the DatabaseCluster as the Pod's controller, because `kubectl drain` does not evict Pods that have none."""

    instance: str


@dataclass(frozen=True, slots=True)
class Remove:
    """Delete an object that holds no data."""

    ref: Ref


@dataclass(frozen=True, slots=True)
class IssueCertificates:
    """Issue the certificates that are due."""

    plan: CertificatePlan


@dataclass(frozen=True, slots=True)
class MakePassword:
    """Write the credentials of this Secret, with its saved password or a new one."""

    secret: str
    event: RecordEvent | None = None
    """The Event to record afterwards."""


@dataclass(frozen=True, slots=True)
class KeepPasswords:
    """Save the current passwords, so that a deleted Secret can be recreated with the same one."""


@dataclass(frozen=True, slots=True)
class CreateLease:
    """Create the Lease at epoch 0. This is never done if there is any evidence of earlier data.

    With `follow`, the initial data is cloned from the source. With `restore`, the Restore with that UID provides it.
    """

    bootstrap: str
    follow: bool = False
    restore: str = ""


@dataclass(frozen=True, slots=True)
class RestoreLease:
    """Rewrite a Lease that was deleted or restored from an older copy, using the members' copies."""

    state: LeaseState


@dataclass(frozen=True, slots=True)
class Resume:
    """Remove a Restore's hold from the Lease, so that the cluster resumes with its existing data."""

    restore: str


@dataclass(frozen=True, slots=True)
class RecordDeletionPolicy:
    """Record the deletion policy on the Lease, where it can still be read after the DatabaseCluster is deleted."""


@dataclass(frozen=True, slots=True)
class MoveBootstrap:
    """Choose another bootstrap instance at epoch 0, because the previous one left the spec or gets no node."""

    instance: str


@dataclass(frozen=True, slots=True)
class ForgetErasure:
    """Remove the marker of an unfinished deletion, because the resource was recreated and its volumes still exist."""


@dataclass(frozen=True, slots=True)
class FinishErasure:
    """Delete the Lease after its data was deleted on request, so that a new cluster can be created."""


@dataclass(frozen=True, slots=True)
class SetLeaving:
    """Record the instances to remove in the Lease. The primary then removes them from the voters."""

    instances: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CreateClaim:
    """Create the PVC of an instance."""

    instance: str
    size: int = 0
    """The size in bytes, if it must be larger than the spec requests."""


@dataclass(frozen=True, slots=True)
class GrowClaim:
    """Raise the PVC's request to the size in the spec."""

    instance: str


@dataclass(frozen=True, slots=True)
class CreatePod:
    """Start an instance on its volume."""

    instance: str


@dataclass(frozen=True, slots=True)
class DeletePod:
    """Delete a Pod with its grace period. The UID ensures that only the intended Pod is deleted."""

    instance: str
    uid: str
    why: str
    replaced: bool = False
    """The Pod may be serving, so it is deleted only if the API server would accept its replacement."""
    upgrade: bool = False
    """The Pod is outdated by an operator upgrade, during which only a few clusters are updated at once."""


@dataclass(frozen=True, slots=True)
class DeleteClaim:
    """Delete the PVC of an instance that is marked as leaving and that the Lease no longer names as a member."""

    instance: str
    uid: str


@dataclass(frozen=True, slots=True)
class DiscardClaim:
    """Delete a PVC that holds no data, so that it is created again with another storage class or on another node."""

    instance: str
    uid: str


@dataclass(frozen=True, slots=True)
class ReplaceClaim:
    """Delete a replica's PVC, so that the rollout re-clones it onto a new volume. All others have caught up."""

    instance: str
    uid: str


@dataclass(frozen=True, slots=True)
class RestartPostgres:
    """Ask an agent to restart PostgreSQL within its Pod."""

    instance: str
    in_place: bool


@dataclass(frozen=True, slots=True)
class BeginSwitchover:
    """Ask the primary to switch over."""

    holder: str
    to: str
    why: str


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Ask an instance to take over without an election, provided that the Lease is still at this epoch."""

    to: str
    epoch: int


@dataclass(frozen=True, slots=True)
class RecordEvent:
    """Record an Event."""

    reason: str
    message: str
    warning: bool = False


Action = (
    Apply
    | Label
    | Remove
    | IssueCertificates
    | MakePassword
    | KeepPasswords
    | CreateLease
    | RestoreLease
    | Resume
    | RecordDeletionPolicy
    | AdoptPod
    | MoveBootstrap
    | ForgetErasure
    | FinishErasure
    | SetLeaving
    | CreateClaim
    | GrowClaim
    | CreatePod
    | DeletePod
    | DeleteClaim
    | DiscardClaim
    | ReplaceClaim
    | RestartPostgres
    | BeginSwitchover
    | TakeOver
    | RecordEvent
)


@dataclass(frozen=True, slots=True)
class Plan:
    """The actions in order, the cluster's verdict, the state to save, and the seconds until the next reconcile."""

    actions: tuple[Action, ...]
    verdict: Verdict
    memory: SavedState = field(default_factory=SavedState)
    requeue: float = 10.0
