"""What `status.bootstrap` means for the other reconcilers."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.topology import MODES
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.members import PARENT_LABEL

BOOTSTRAP_OF = "matriarch.dev/bootstrap-of"
"""The label of a Restore that provides a cluster's initial data. Its value is the cluster's UID."""
AWAITING_DATA = "AwaitingData"
"""The reason of `Available=False` while the primary runs, but accepts only the Restore."""
_UID_DIGITS = 10  # enough to keep generated names apart


class BootstrapPhase(StrEnum):
    SEARCHING = "Searching"  # for a predecessor in the stores
    EMPTY = "Empty"
    RESTORING = "Restoring"
    BACKING_UP = "BackingUp"
    RESTORED = "Restored"
    LOADED = "Loaded"  # by a Restore that the user created


class AwaitedRestore(NamedTuple):
    name: str
    uid: str


class InitialLoad(NamedTuple):
    uid: str
    description: str


def child_name(cluster: DatabaseCluster) -> str:
    """Return the name of both the Restore and the Backup that `fromStore` creates."""
    return f"{cluster.name}-bootstrap-{cluster.metadata.uid.replace('-', '')[:_UID_DIGITS]}"


def is_requested(cluster: DatabaseCluster) -> bool:
    """Return whether the cluster searches its stores before it starts, which is the default.

    A replica cluster, a member and the target of a physical Restore get their data in other ways.
    """
    spec = cluster.spec
    metadata = cluster.metadata
    if cluster.is_replica or PARENT_LABEL in metadata.labels or names.FILLED_BY in metadata.annotations:
        return False
    is_declined = spec.bootstrap is not None and spec.bootstrap.from_store == "Never"
    return bool(spec.backup and spec.backup.stores) and not is_declined


def is_searching(cluster: DatabaseCluster) -> bool:
    """Return whether it is still unknown where the cluster's data will come from."""
    status = cluster.status
    undecided = status.bootstrap is None or status.bootstrap.phase == BootstrapPhase.SEARCHING
    return is_requested(cluster) and undecided and status.leadership is None and status.system_identifier is None


def waits_for_any_restore(cluster: DatabaseCluster) -> bool:
    """Return whether a Restore may fill this cluster as if it had created it. See `predecessor.py`."""
    status = cluster.status.bootstrap
    return status is not None and is_searching(cluster) and (cluster.is_sqlite or _has_members(cluster))


def _has_members(cluster: DatabaseCluster) -> bool:
    return cluster.spec.replication is not None and cluster.spec.replication.mode in MODES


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
    withheld = Condition(ConditionType.AVAILABLE, "False", AWAITING_DATA, message)
    return [withheld if (c.type, c.status) == ("Available", "True") else c for c in conditions]
