"""What `status.bootstrap` means for the other reconcilers."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.decide.conditions import Condition
from matriarch.kube.client import Object

BOOTSTRAP_OF = "matriarch.dev/bootstrap-of"
"""The label of a Restore that provides a cluster's initial data. Its value is the cluster's UID."""
AWAITING_DATA = "AwaitingData"
"""The reason of `Available=False` while the primary runs, but accepts only the Restore."""


class BootstrapPhase(StrEnum):
    SEARCHING = "Searching"  # for a predecessor in the stores
    EMPTY = "Empty"
    RESTORING = "Restoring"
    BACKING_UP = "BackingUp"
    RESTORED = "Restored"
    NOT_REQUESTED = "NotRequested"


class AwaitedRestore(NamedTuple):
    name: str
    uid: str


class InitialLoad(NamedTuple):
    uid: str
    description: str


def is_requested(cluster: DatabaseCluster) -> bool:
    """Return whether the spec sets `fromStore`. A replica cluster gets its data from its source instead."""
    spec = cluster.spec
    return bool(spec.bootstrap and spec.bootstrap.from_store) and not cluster.is_replica


def is_searching(cluster: DatabaseCluster) -> bool:
    """Return whether it is still unknown where the cluster's data will come from."""
    status = cluster.status
    undecided = status.bootstrap is None or status.bootstrap.phase == BootstrapPhase.SEARCHING
    return is_requested(cluster) and undecided and status.leadership is None and status.system_identifier is None


def awaited_restore(cluster: DatabaseCluster, method: str | None = None) -> AwaitedRestore | None:
    """Return the name and UID of the Restore that has yet to provide the data, even if it has failed or is gone."""
    status = cluster.status.bootstrap
    if status is None or status.phase != BootstrapPhase.RESTORING or method not in (None, status.method):
        return None
    return AwaitedRestore(name=status.restore or "", uid=status.restore_uid or "")


def initial_load(cluster: Object) -> InitialLoad | None:
    """Return the UID and description of the logical Restore for which clients are refused. The spec may be invalid."""
    status = (cluster.get("status") or {}).get("bootstrap") or {}
    if (status.get("phase"), status.get("method")) != (BootstrapPhase.RESTORING, "logical"):
        return None
    return InitialLoad(uid=status["restoreUid"], description=f"Restore {status['restore']}")


def unavailable_while_empty(cluster: DatabaseCluster, conditions: Iterable[Condition]) -> list[Condition]:
    """Withhold `Available` during a logical restore. Databases, roles, Migrations and maintenance all wait for it."""
    if (restore := awaited_restore(cluster, "logical")) is None:
        return list(conditions)
    message = f"Clients are refused until Restore {restore.name} has loaded the data."
    withheld = Condition("Available", "False", AWAITING_DATA, message)
    return [withheld if (c.type, c.status) == ("Available", "True") else c for c in conditions]
