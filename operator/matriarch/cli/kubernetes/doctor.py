"""Gather the facts for `matriarch doctor NAME` from the resources' status and from the monitor."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

from matriarch.cli.doctor.backups import MAX_AGE, BackupFacts, check_backups
from matriarch.cli.doctor.check import Area, Check, Diagnosis, Fault
from matriarch.cli.doctor.dependants import check_maintenance, check_protection
from matriarch.cli.doctor.eviction import check_eviction
from matriarch.cli.doctor.migrations import MigrationFacts, MigrationHistory, check_migrations
from matriarch.cli.doctor.performance import PerformanceFacts, check_performance
from matriarch.cli.doctor.problems import with_problems
from matriarch.cli.doctor.replication import ReplicationFacts, check_replication
from matriarch.cli.doctor.restores import check_restores
from matriarch.cli.kubernetes.cluster import call, condition, get_current_cluster, is_true, lag_age
from matriarch.cli.kubernetes.monitor import Monitor
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.common.errors import MatriarchError
from matriarch.decide.backup.outcome import backup_defect
from matriarch.decide.cluster import stale_status
from matriarch.decide.cluster.stale_status import is_stale
from matriarch.decide.health.cluster import assess_cluster, nodes_of
from matriarch.decide.migration.facts import MigrationStep
from matriarch.decide.migration.progress import WAITING_FOR_LOCK, is_history_outdated
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden, NotFound
from matriarch.reports.health import Problem
from matriarch.resources import names
from matriarch.resources.members import members

_FILE_REASONS = ("MissingConfigMap", "BadMigrationSource", "WrongProvider", "PrismaUnsupported")
_HISTORY_SECONDS = 300
# By area: the kind of resource that refers to a cluster, the name of its check, and the check.
_DEPENDANTS = {
    "migrations": ("Database", "protection", check_protection),
    "performance": ("MaintenanceSchedule", "maintenance", check_maintenance),
}


def diagnose(name: str, namespace: str | None, areas: Sequence[Area]) -> Diagnosis:
    async def work(kube: PodClient, current_namespace: str) -> Diagnosis:
        cluster = await get_current_cluster(kube, current_namespace, name)
        assessment = assess_cluster(cluster, datetime.now(UTC))
        problems = (*assessment.problems, *assessment.advice)
        by_area = {area: await _check_area(kube, cluster, area, problems) for area in areas}
        for problem in problems:
            if problem.type == stale_status.CONDITION:
                by_area[areas[0]].insert(0, Check("status", "warn", problem.message, problem.next_step))
        return Diagnosis(by_area, assessment)

    return call(work, namespace, interrupted="nothing was changed")


async def _check_area(kube: PodClient, cluster: Object, area: Area, problems: Sequence[Problem]) -> list[Check]:
    if area == "replication":
        return check_replication(replication_facts(cluster), problems) + await check_single_instances(kube, cluster)
    if area == "performance":
        checks = check_performance(await _performance_facts(Monitor(kube, cluster)))
        return with_problems(checks + await _check_dependants(kube, cluster, area), problems, area)
    kind = "Backup" if area == "backups" else "Migration"
    metadata = cluster["metadata"]
    try:
        resources = [
            obj for obj in await kube.list(kind, metadata["namespace"]) if obj["spec"]["cluster"] == metadata["name"]
        ]
    except Forbidden:
        checks = [Check("access", "fail", f"You may not list {kind}s.", f"Ask for the permission to `list` {area}.")]
    else:
        if area == "backups":
            origin = check_restores(cluster, await _restores(kube, metadata["namespace"]))
            return origin + check_backups(backup_facts(cluster, resources, datetime.now(UTC)), problems)
        checks = await _check_migration_resources(kube, cluster, resources)
    return with_problems(checks + await _check_dependants(kube, cluster, area), problems, area)


async def _check_migration_resources(kube: Kube, cluster: Object, migrations: Sequence[Object]) -> list[Check]:
    metadata = cluster["metadata"]
    checks: list[Check] = []
    for migration in migrations:
        facts = await _with_backup_state(kube, metadata["namespace"], migration_facts(cluster, migration))
        prefix = f"{migration['metadata']['name']}: " if len(migrations) > 1 else ""
        checks += [replace(check, detail=prefix + check.detail) for check in check_migrations(facts)]
    return checks or [Check("files", "skip", f"No Migration refers to {metadata['name']}.")]


async def check_single_instances(kube: Kube, cluster: Object) -> list[Check]:
    """Check the Pod of a cluster without replicas, or that of each of its members."""
    if cluster["spec"].get("instances", 1) > 1:
        return []
    metadata = cluster["metadata"]
    cluster_names = [member["cluster"] for member in members(cluster)] or [metadata["name"]]
    checks: list[Check] = []
    with suppress(Forbidden):  # Roles within a namespace cannot read Nodes.
        for name in cluster_names:
            pod = await kube.get("Pod", metadata["namespace"], names.instance(name, 1))
            if pod is None or not pod["spec"].get("nodeName"):
                continue
            if node := await kube.get("Node", None, pod["spec"]["nodeName"]):
                checks += check_eviction(pod, node)
    return checks


async def _restores(kube: Kube, namespace: str) -> list[Object]:
    try:
        return await kube.list("Restore", namespace)
    except Forbidden:
        return []


async def _check_dependants(kube: Kube, cluster: Object, area: Area) -> list[Check]:
    if area not in _DEPENDANTS:
        return []
    kind, name, check = _DEPENDANTS[area]
    metadata = cluster["metadata"]
    try:
        resources = await kube.list(kind, metadata["namespace"])
    except (Forbidden, NotFound):
        return [Check(name, "skip", f"{kind}s cannot be listed.", "`matriarch status` shows their faults too.")]
    dependants = [obj for obj in resources if obj["spec"]["cluster"] == metadata["name"]]
    return [result for dependant in dependants for result in check(dependant)]


def _fault(migration: Object, kind: str, status: str) -> Fault | None:
    entry = condition(migration, kind)
    if entry.get("status") != status:
        return None
    reason = entry.get("reason", "")
    return Fault(reason, entry.get("message") or reason)


def migration_facts(cluster: Object, migration: Object) -> MigrationFacts:
    status = migration.get("status", {})
    failure = _fault(migration, "Failed", "True")
    unavailable = Fault("Unavailable", condition(cluster, "Available").get("message") or "The cluster has no primary.")
    problem = failure or _fault(migration, "Ready", "False")
    is_about_files = problem is not None and problem.reason in _FILE_REASONS
    lock_wait = problem if problem is not None and problem.reason == WAITING_FOR_LOCK else None
    is_unfinished = failure is None and lock_wait is None and not is_about_files
    history = None
    if (compared := status.get("history")) and not is_history_outdated(migration):
        findings = status.get("findings") or ()
        destructive = [finding["migration"] for finding in findings if finding["kind"] == "Destructive"]
        history = MigrationHistory(
            applied=compared.get("appliedCount", 0),
            pending=tuple(compared.get("pending") or ()),
            changed=tuple(compared.get("changed") or ()),
            missing=tuple(compared.get("missing") or ()),
            failed=tuple((name, "") for name in compared.get("failed") or ()),
            rolled_back=tuple(compared.get("rolledBack") or ()),
            destructive=tuple(dict.fromkeys(destructive)),
            invalid_indexes=tuple(status.get("invalidIndexes") or ()),
        )
    return MigrationFacts(
        resource=migration["metadata"]["name"],
        connection=unavailable if condition(cluster, "Available").get("status", "False") == "False" else None,
        files=problem if is_about_files else None,
        run=None if is_about_files else failure,
        unfinished=problem if is_unfinished else None,
        lock=lock_wait.message if lock_wait else None,
        job=status.get("job"),
        history=history,
        backup=_rollback_backup(cluster, migration),
    )


async def _with_backup_state(kube: Kube, namespace: str, facts: MigrationFacts) -> MigrationFacts:
    try:
        backup = await kube.get("Backup", namespace, facts.backup) if facts.backup else None
    except Forbidden:
        return replace(facts, backup_unchecked="You may not read Backups.")
    if backup is None:
        return replace(facts, backup_unchecked="Its Backup resource no longer exists.")
    defect = backup_defect(backup)
    is_physical = backup["spec"].get("method") == "physical"
    return replace(facts, backup_defect=defect.message if defect else None, backup_is_physical=is_physical)


def _rollback_backup(cluster: Object, migration: Object) -> str | None:
    """After a failed deploy, that is the Backup from before it. Otherwise it is the newest one."""
    status = migration.get("status", {})
    backed_up = any(
        step["name"] == MigrationStep.BACKUP and step.get("state") == "done" for step in status.get("steps") or ()
    )
    before_deploy = status.get("backup") if backed_up and is_true(migration, "Failed") else None
    return before_deploy or (cluster.get("status", {}).get("backup") or {}).get("lastBackup")


def backup_facts(cluster: Object, backups: Sequence[Object], now: datetime) -> BackupFacts:
    state = cluster.get("status", {}).get("backup") or {}
    # Each store has its own schedule, so a success in one store does not make up for a failure in another.
    newest: dict[str | None, Object] = {}
    for backup in sorted(backups, key=lambda backup: backup["metadata"].get("creationTimestamp") or ""):
        if is_true(backup, "Complete") or backup.get("status", {}).get("error"):
            newest[backup["spec"].get("store") or state.get("store")] = backup
    warnings = []
    failed: Object = {}
    for backup in newest.values():
        warnings += [f"{backup['metadata']['name']}: {text}" for text in backup["status"].get("warnings") or ()]
        if not is_true(backup, "Complete"):
            failed = backup["status"]
    finished = state.get("lastSuccessAt")
    succeeded = bool(finished) and all(is_true(backup, "Complete") for backup in newest.values())
    return BackupFacts(
        warnings=tuple(warnings),
        store=f"As of the last backup, the store {state.get('store') or 'of the cluster'}" if succeeded else None,
        is_writable=succeeded,
        latest=state.get("lastBackup"),
        latest_age=(now - datetime.fromisoformat(finished)).total_seconds() if finished else None,
        max_age=MAX_AGE if condition(cluster, "BackupHealthy").get("reason") == "BackedUpByHand" else None,
        failure_reason=failed["error"].get("reason") if failed else None,
        failed_job=failed.get("job"),
    )


def replication_facts(cluster: Object) -> ReplicationFacts:
    status = cluster.get("status", {})
    pending = tuple(status.get("pendingRestart") or ())
    failed_over = status.get("lastFailoverAt")
    cause = status.get("lastFailoverCause", "Its cause was not recorded.")
    last_failover = ""
    if failed_over and not is_stale(cluster):
        last_failover = f"The last failover was at {failed_over}. {cause}"
    return ReplicationFacts(
        cluster["metadata"]["name"],
        nodes_of(cluster),
        pending,
        is_stale=is_stale(cluster),
        lag_age=lag_age(status, datetime.now(UTC)),
        last_failover=last_failover,
    )


async def _performance_facts(monitor: Monitor) -> PerformanceFacts:
    try:
        report = await monitor.report()
        history = await monitor.history(_HISTORY_SECONDS)
    except MatriarchError as error:
        return PerformanceFacts(Fault.of(error))
    newest_first = (point for point in reversed(history.points) if point.instance == monitor.pod)
    return PerformanceFacts(report, next(newest_first, None))
