"""Check whether a cluster can have Database resources, and whether it can be written to now."""

from __future__ import annotations

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.topology import MODES
from matriarch.api.database import Database
from matriarch.controller.backup.context import is_finished
from matriarch.controller.env import Env
from matriarch.decide.restore.facts import RestoreStep, StepState
from matriarch.decide.restore.live import is_live
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.resources.members import PARENT_LABEL


def unsupported(cluster: DatabaseCluster) -> Verdict | None:
    name = cluster.metadata.name
    replication = cluster.spec.replication
    if cluster.is_sqlite:
        message = f"{name} is a SQLite cluster, which has one database and no schemas, roles or policies."
        return Verdict.stalled("UnsupportedCluster", f"{message} Use a Migration for its tables.")
    if (replication and replication.mode in MODES) or PARENT_LABEL in cluster.metadata.labels:
        message = (
            f"{name} is a multi-primary or sharded cluster, or a member of one. Only the tables of its application "
            "database are kept in step between its members, so policies, an audit trail or a further database would "
            "be incomplete. Use a Migration for its schema."
        )
        return Verdict.stalled("UnsupportedCluster", message)
    return None


def is_applied(database: Database) -> bool:
    """Return whether the current spec has been applied in full."""
    status = database.status
    is_current = status.applied_generation == database.metadata.generation
    return is_current and (status.phase == Readiness.READY or not status.pending)


def applied_before_hibernation(database: Database, cluster: DatabaseCluster) -> Verdict | None:
    """Keep an applied Database ready, because GitOps tools would otherwise wait until the cluster wakes up."""
    if cluster.spec.hibernate and is_applied(database):
        return Verdict.ready("ClusterHibernated", f"The spec was applied before {cluster.name} hibernated.")
    return None


def standing_by(cluster: DatabaseCluster) -> Verdict | None:
    """Both sites have the same manifests, and GitOps tools would wait at the second one until a promotion."""
    if cluster.is_replica:
        message = f"{cluster.name} has the databases of its source. This spec is applied once it is promoted."
        return Verdict.ready("ClusterIsReplica", message)
    return None


async def not_writable(cluster: DatabaseCluster, env: Env) -> Verdict | None:
    name = cluster.metadata.name
    if cluster.spec.hibernate:
        return Verdict.working("ClusterHibernated", f"Waiting for DatabaseCluster {name} to wake up.")
    if cluster.is_replica:
        message = f"{name} is a replica cluster, and receives its databases from its source until it is promoted."
        return Verdict.working("ClusterIsReplica", message)
    # A restore needs an empty target, and brings the marker that keeps initSql from running again.
    for restore in await env.kube.list("Restore", cluster.metadata.namespace):
        if restore["spec"]["target"]["cluster"] == name and is_changing_data(restore):
            return Verdict.working("ClusterNotReady", f"Waiting for Restore {restore['metadata']['name']}.")
    if not any(c.type == "Available" and c.status == "True" for c in cluster.status.conditions):
        return Verdict.working("ClusterNotReady", f"Waiting for DatabaseCluster {name} to accept writes.")
    return None


def is_changing_data(restore: Object) -> bool:
    """An in-place Restore can wait in its first steps for a long time, while clients still need their policies."""
    if is_finished(restore) or is_live(restore["spec"]):
        return False
    steps = (restore.get("status") or {}).get("steps") or ()
    started = {step["name"] for step in steps if step["state"] != StepState.PENDING}
    return not restore["spec"].get("inPlace") or not started <= {
        RestoreStep.CHECK,
        RestoreStep.VERIFY,
        RestoreStep.BASE_BACKUP,
        RestoreStep.STOP_APPLICATION,
    }
