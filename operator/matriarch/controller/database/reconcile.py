"""Reconcile a Database: check that it may manage its database, apply it, and handle its deletion."""

from __future__ import annotations

from functools import partial

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.database import Database
from matriarch.api.model import refusals
from matriarch.controller import sql
from matriarch.controller.database.apply import Connect, apply_database, drop_database
from matriarch.controller.database.availability import (
    applied_before_hibernation,
    is_applied,
    not_writable,
    standing_by,
    unsupported,
)
from matriarch.controller.database.libraries import extension_uses, record_extensions
from matriarch.controller.database.spec import desired_database, list_databases, managers
from matriarch.controller.database.status import report
from matriarch.controller.env import Env
from matriarch.controller.operations import database_hold, import_hold
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.writes import set_finalizer
from matriarch.decide.database.desired import is_reserved_database, spec_problems
from matriarch.decide.database.libraries import use_conflict
from matriarch.decide.database.plan import Pending
from matriarch.decide.database.report import Outcome, overall_verdict
from matriarch.decide.objects import has_finalizer
from matriarch.decide.online_import.holds import already_applied
from matriarch.decide.operations.holder import DECLARATIONS
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object

FINALIZER = "matriarch.dev/drop-database"
WAITING_POLL = 5.0
IDLE_POLL = 30.0
"""Seconds between checks for drift."""
_SLOW_REASONS = ("ClusterHibernated", "ClusterIsReplica", "DatabaseBusy")  # a retry of the last one blocks queries


@reconciles("Database")
async def reconcile_database(key: Key, env: Env) -> float | None:
    """Reconcile one Database, and return the seconds until its next reconcile."""
    resource = await env.kube.get("Database", key.namespace, key.name)
    if resource is None:
        return None
    database = Database.model_validate(resource)
    cluster = await env.kube.get("DatabaseCluster", key.namespace, database.spec.cluster)
    if database.spec.deletion_policy != "Delete":
        await set_finalizer(env, resource, FINALIZER, present=False)
    if database.metadata.deletion_timestamp:
        return await _delete(env, resource, cluster)

    if database.status.observed_generation != database.metadata.generation:
        env.enqueue("DatabaseCluster", key.namespace, database.spec.cluster)  # it may need other libraries or poolers
    if cluster is None:
        message = f"There is no DatabaseCluster {database.spec.cluster} in this namespace."
        outcome = _blocked(Verdict.working("MissingCluster", message))
    else:
        outcome = await _apply(env, resource, cluster)
    await report(env, resource, outcome)

    verdict = overall_verdict(outcome)
    is_slow = verdict.readiness is Readiness.STALLED or verdict.reason in _SLOW_REASONS
    return WAITING_POLL if outcome.expiry_unfinished or (outcome.pending and not is_slow) else IDLE_POLL


async def _apply(env: Env, resource: Object, stored_cluster: Object) -> Outcome:
    """Apply the spec to PostgreSQL, or return an outcome that names the obstacle."""
    database = Database.model_validate(resource)
    cluster = DatabaseCluster.model_validate(stored_cluster)
    desired = desired_database(database, cluster)
    databases = await list_databases(env, cluster)

    # The spec must be valid, and this resource must be the one that manages the database.
    if problems := refusals(database.spec, "spec") + spec_problems(desired):
        return _blocked(Verdict.stalled("InvalidSpec", " ".join(problems)))
    manager = managers(databases).get(desired.name, database).metadata.name
    if manager != database.metadata.name:
        message = f"Database {manager} already manages {desired.name} in this cluster. Delete one of the two resources."
        return _blocked(Verdict.stalled("Conflict", message))

    # The cluster must accept writes, and no operation may hold the database.
    if (
        obstacle := unsupported(cluster)
        or applied_before_hibernation(database, cluster)
        or standing_by(cluster)
        or await not_writable(cluster, env)
    ):
        return _blocked(obstacle)
    if desired.is_application_database:
        held = await import_hold(env, cluster.metadata.namespace, cluster.name, DECLARATIONS)
    else:
        held = await database_hold(env, cluster.metadata.namespace, cluster.name, desired.name)
    if held:
        return _blocked(already_applied(held) if is_applied(database) else held)

    if database.spec.deletion_policy == "Delete" and not desired.is_application_database:
        await set_finalizer(env, resource, FINALIZER, present=True)
    uses = extension_uses(cluster, databases)
    parameters = cluster.spec.parameters or {}
    conflicts = {
        use.extension: conflict
        for use in uses
        if use.database == desired.name and (conflict := use_conflict(use, uses, parameters))
    }
    record = partial(record_extensions, env, cluster, desired.name)
    return await apply_database(desired, _connector(env, stored_cluster), record, conflicts)


async def _delete(env: Env, resource: Object, stored_cluster: Object | None) -> float | None:
    """Drop the database if the finalizer requests it, and then release the resource."""
    if not has_finalizer(resource, FINALIZER):
        return None
    if stored_cluster is not None:
        database = Database.model_validate(resource)
        cluster = DatabaseCluster.model_validate(stored_cluster)
        desired = desired_database(database, cluster)
        protected = desired.is_application_database or is_reserved_database(desired.name)
        claimed = desired.name in managers(await list_databases(env, cluster))
        if not (protected or claimed or cluster.is_replica or unsupported(cluster)):
            obstacle = await not_writable(cluster, env)
            failure = None if obstacle else await drop_database(desired.name, _connector(env, stored_cluster))
            if verdict := obstacle or (failure.verdict if failure else None):
                message = f"{verdict.message} To keep the database instead, set deletionPolicy to Retain."
                await report(env, resource, _blocked(Verdict(verdict.readiness, verdict.reason, message)))
                return WAITING_POLL
            await record_extensions(env, cluster, desired.name, "", ())
            await env.recorder.record(resource, "Dropped", f"Dropped the database {desired.name}.", kind="Normal")
    await set_finalizer(env, resource, FINALIZER, present=False)
    return None


def _blocked(verdict: Verdict) -> Outcome:
    return Outcome(pending=[Pending("database", verdict)])


def _connector(env: Env, cluster: Object) -> Connect:
    return lambda database, user: sql.connect(env, cluster, database, user=user)
