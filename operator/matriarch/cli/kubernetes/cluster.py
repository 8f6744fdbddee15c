"""The commands that work through Kubernetes. They only read status and write resources.

The controller decides whether a cluster is healthy; these commands show its conditions.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

from matriarch.cli import terminal
from matriarch.cli.backup_options import BackupOptions, RestoreOptions
from matriarch.cli.health_output import advice_lines, assessment_lines
from matriarch.cli.kubernetes.kubeconfig import connect, kubectl
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.terminal import Exit, ProgressNotes, ago, note, printable, show, show_json, show_result, table
from matriarch.common.documents import to_document
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import size
from matriarch.common.stalls import DAY, MAX_RUN_SECONDS
from matriarch.decide.backup.outcome import backup_defect
from matriarch.decide.backup.recoverable import recovery_windows
from matriarch.decide.cluster import stale_status
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.restore.pitr import Target
from matriarch.kube.client import Kube, Object
from matriarch.kube.current_status import list_leases, with_current_status
from matriarch.kube.errors import Conflict, Forbidden, NotFound
from matriarch.reports.health import Assessment
from matriarch.repository import records
from matriarch.resources.homes import homes
from matriarch.resources.members import members, total_instances
from matriarch.resources.names import RESTART

T = TypeVar("T")
API = "matriarch.dev/v1alpha1"
POLL_SECONDS = 2.0
_CURRENT_LAG = timedelta(minutes=1)


def call(
    work: Callable[[PodClient, str], Awaitable[T]],
    namespace: str | None,
    *,
    interrupted: str = "any request already sent to Kubernetes stays in effect",
) -> T:
    """Connect to Kubernetes, run `work`, and report API errors in one sentence. Print `interrupted` on Ctrl-C."""

    async def connect_and_work() -> T:
        try:
            async with connect() as kube:
                return await work(kube, namespace or kube.namespace)
        except NotFound as error:
            raise Refused(
                f"Kubernetes resource not found: {error} Is Matriarch installed?", reason="NotFound"
            ) from error
        except Forbidden as error:
            raise Refused(f"Kubernetes denied permission: {error}", reason="Forbidden") from error
        except Conflict as error:
            raise Refused(
                f"Another client changed the resource at the same time: {error}", reason="Conflict"
            ) from error

    return terminal.run(connect_and_work(), interrupted=interrupted)


def condition(obj: Object, kind: str) -> Mapping[str, Any]:
    conditions = obj.get("status", {}).get("conditions") or []
    return next((c for c in conditions if c.get("type") == kind), {})


def is_true(obj: Object, kind: str) -> bool:
    return condition(obj, kind).get("status") == "True"


async def get_cluster(kube: Kube, namespace: str, name: str) -> Object:
    cluster = await kube.get("DatabaseCluster", namespace, name)
    if cluster is None:
        raise Refused(f"There is no DatabaseCluster {name} in namespace {namespace}.", reason="NotFound")
    return cluster


async def get_current_cluster(kube: Kube, namespace: str, name: str) -> Object:
    """Like `get_cluster`, but take the primary from the Lease and mark a stale status."""
    return await with_current_status(kube, await get_cluster(kube, namespace, name))


async def get_replicated_cluster(kube: Kube, namespace: str, name: str) -> Object:
    """Like `get_cluster`, but refuse a cluster without replicas of its own."""
    cluster = await get_cluster(kube, namespace, name)
    if cluster.get("spec", {}).get("engine") == "sqlite":
        raise Refused(f"{name} has engine sqlite, which has no replicas to promote.", reason="UnsupportedByEngine")
    if names := ", ".join(member["cluster"] for member in members(cluster)):
        raise Refused(f"Each member of {name} has its own primary. Name one of them: {names}.", reason="HasMembers")
    return cluster


async def poll(
    kube: Kube, kind: str, namespace: str, name: str, timeout: float, interval: float | None = None
) -> AsyncIterator[Object]:
    """Yield the resource every `interval` seconds, and end after `timeout`. Raises Refused if it is deleted.

    Polling continues while the API server is unavailable.
    """
    deadline = time.monotonic() + timeout
    outage = ProgressNotes()
    while time.monotonic() < deadline:
        try:
            resource = await kube.get(kind, namespace, name)
        except Unavailable as error:
            outage.update(f"{error}; retrying, the operation continues in Kubernetes")
        else:
            if resource is None:
                raise Refused(f"{kind} {name} was deleted.", reason="NotFound")
            outage = ProgressNotes()
            yield resource
        await asyncio.sleep(interval or POLL_SECONDS)


async def annotate(kube: Kube, namespace: str, name: str, annotation: str, value: str | None) -> Object:
    """Set an annotation of a cluster, or remove it with None."""
    return await kube.patch("DatabaseCluster", namespace, name, {"metadata": {"annotations": {annotation: value}}})


def _readiness_label(obj: Object) -> str:
    """Return READY or HIBERNATED, or STALE, STALLED or NOT READY with the reason."""
    if stale_status.is_stale(obj):
        return f"STALE ({condition(obj, stale_status.CONDITION)['reason']})"
    ready = condition(obj, "Ready")
    if is_true(obj, "Stalled"):
        return f"STALLED ({condition(obj, 'Stalled').get('reason', '?')})"
    if ready.get("status") == "True":
        return "HIBERNATED" if is_true(obj, "Hibernated") else "READY"
    return f"NOT READY ({ready.get('reason', 'Unknown')})"


def _ready_count(obj: Object) -> str:
    ready = "?" if stale_status.is_stale(obj) else obj.get("status", {}).get("readyInstances", 0)
    return f"{ready}/{total_instances(obj)}"


def list_clusters(namespace: str | None, *, all_namespaces: bool, as_json: bool) -> None:
    async def work(kube: Kube, current_namespace: str) -> list[Object]:
        scope = None if all_namespaces else current_namespace
        clusters = await kube.list("DatabaseCluster", scope)
        leases = await list_leases(kube, scope)
        return [stale_status.corrected(cluster, leases) for cluster in clusters]

    found = call(work, namespace)
    if as_json:
        show_json(found)
        return
    rows = []
    for obj in sorted(found, key=lambda o: (o["metadata"]["namespace"], o["metadata"]["name"])):
        status = obj.get("status", {})
        rows.append(
            (
                obj["metadata"]["namespace"],
                obj["metadata"]["name"],
                _readiness_label(obj),
                str(status.get("primary") or "-"),
                _ready_count(obj),
                ago(status.get("backup", {}).get("lastSuccessAt") or "-"),
            )
        )
    show(table(("NAMESPACE", "NAME", "STATE", "PRIMARY", "READY", "LAST BACKUP"), rows))


def status(name: str, namespace: str | None, *, as_json: bool) -> None:
    obj = call(lambda kube, current_namespace: get_current_cluster(kube, current_namespace, name), namespace)
    now = datetime.now(UTC)
    if as_json:
        show_json(status_document(obj, now))
    else:
        show(render_status(obj, now))
    if not is_true(obj, "Ready") or assess_cluster(obj, now).is_data_at_risk:
        raise SystemExit(Exit.DEGRADED)


def status_document(obj: Object, now: datetime) -> Object:
    return {"assessment": to_document(assess_cluster(obj, now)), **obj}


def render_status(obj: Object, now: datetime) -> str:
    """Format the output of `matriarch status`: the possible loss, the problems, the instances and the last backup."""
    state = obj.get("status", {})
    assessment = assess_cluster(obj, now)
    lines = [*assessment_lines(assessment), "", _headline(obj)]
    stale = stale_status.is_stale(obj)
    lines += [
        f"home        {home.cluster}   connect to {home.host}   Secret {home.secret}, key {home.uri_key}"
        for home in homes(obj)
    ]
    lines += _member_lines(state.get("topology") or {}, stale=stale)
    if not members(obj):
        instances = state.get("instanceStatuses") or ()
        lines += [_instance_line(instance, state, now, stale=stale) for instance in instances]
    lines.append("backup      " + _backup_line(obj, assessment, now))
    lines += [f"recovery    {since} to {until}" for since, until in recovery_windows(state)]
    if members(obj):
        lines += _recovery_lines(obj, now)
    if is_true(obj, "ImportHealthy"):
        lines.append(f"import      {condition(obj, 'ImportHealthy')['message']}")
    switchover = state.get("switchover") or {}
    if switchover.get("state") == "running":
        lines.append(f"switchover  to {switchover.get('to')} is running")
    lines += advice_lines(assessment)
    return "\n".join(terminal.printable(line).rstrip() for line in lines)


def _headline(obj: Object) -> str:
    meta = obj["metadata"]
    spec = obj["spec"]
    state = obj.get("status", {})
    if spec.get("engine") == "sqlite":
        file = state.get("sqlite") or {}
        engine = f"SQLite {file.get('version', '')}".rstrip()
    else:
        version = state.get("postgresVersion") or spec.get("version")
        engine = f"PostgreSQL {version}"

    generation = meta.get("generation")
    observed = state.get("observedGeneration", -1)
    generations = f"gen {generation} seen" if observed == generation else f"gen {generation}, seen {observed}"
    title = f"{meta['name']} ({meta['namespace']})"
    return "   ".join([title, engine, _readiness_label(obj), _ready_count(obj), generations])


def _instance_line(instance: Object, state: Object, now: datetime, *, stale: bool) -> str:
    role = instance.get("role") or "none"
    activity = "" if stale else instance.get("state") or ""
    parts = [f"{role:<9}", instance["name"], instance.get("node") or "-", _ready_label(instance, stale=stale), activity]

    file = state.get("sqlite") or {}
    if "sizeBytes" in file:
        parts.append(f"{size(file['sizeBytes'])}, {size(file['freeBytes'])} free")
    elif role == "primary" and not file and not stale:
        parts.append(f"timeline {instance.get('timeline')}")
    elif instance.get("lagBytes") is not None:
        lag = f"lag {size(instance['lagBytes'])}"
        if instance.get("lagSeconds") is not None:
            lag += f" / {instance['lagSeconds']:.1f} s"
        parts.append(lag + lag_age(state, now))

    leader = state.get("primary") or (state.get("replica") or {}).get("designatedPrimary")
    upstream = instance.get("upstream")
    if upstream and upstream != leader:
        parts.append(f"from {upstream}")
    if instance.get("message"):
        parts.append(instance["message"])
    return "   ".join(parts)


def lag_age(status: Object, now: datetime) -> str:
    """Return the text to put after a lag, which is empty if the lag is current.

    The status of an idle cluster, or one of a large fleet, is not updated for minutes.
    """
    reported = status.get("reportedAt")
    if reported and now - datetime.fromisoformat(reported) > _CURRENT_LAG:
        return f" (as of {ago(reported, now)})"
    return ""


def _ready_label(entry: Object, *, stale: bool) -> str:
    if stale:
        return "unknown"
    return "ready" if entry.get("ready") else "not ready"


def _member_lines(topology: Object, *, stale: bool) -> list[str]:
    lines = []
    for member in topology.get("members") or ():
        parts = [f"{member['role']:<11}", member["cluster"], _ready_label(member, stale=stale), member["state"]]
        parts += [f"{key} {member[key]}" for key in ("primary", "buckets", "conflicts") if key in member]
        lines.append(f"{parts[0]} " + "   ".join(parts[1:]))
    for link in topology.get("links") or ():
        lag = f"   lag {link['lagMilliseconds']} ms" if "lagMilliseconds" in link else ""
        link_state = "up" if link["up"] else "DOWN"
        lines.append(f"link        {link['source']} to {link['target']}   {link_state}{lag}")
    if operation := topology.get("operation"):
        lines.append(f"operation   {operation['type']} {operation.get('subject', '')}   {operation.get('message', '')}")
    return lines


def _recovery_lines(obj: Object, now: datetime) -> list[str]:
    points = obj["status"].get("restorePoints") or {}
    objectives = obj["status"].get("objectives") or {}
    parts: list[str] = []
    if "coveredUntil" in points:
        parts.append(f"restore point has the writes until {ago(points['coveredUntil'], now)}")
    if "measuredRpoSeconds" in objectives:
        parts.append(f"drilled RPO {objectives['measuredRpoSeconds']} s")
    if "measuredRtoSeconds" in objectives:
        parts.append(f"drilled RTO {objectives['measuredRtoSeconds']} s")
    if points.get("message"):
        parts.append(points["message"])
    return ["recovery    " + "   ".join(parts)] if parts else []


def _backup_line(obj: Object, assessment: Assessment, now: datetime) -> str:
    last = obj.get("status", {}).get("backup") or {}
    health = "ok" if is_true(obj, "BackupHealthy") else "unknown"
    if assessment.has_critical("backups"):
        health = "NOT OK"
    last_success = f"last {ago(last['lastSuccessAt'], now)}" if last.get("lastSuccessAt") else "none yet"
    return f"{health}   {last_success}"


def list_backups(name: str, namespace: str | None, *, as_json: bool) -> None:
    async def work(kube: Kube, current_namespace: str) -> list[Object]:
        await get_cluster(kube, current_namespace, name)
        return [b for b in await kube.list("Backup", current_namespace) if b["spec"].get("cluster") == name]

    backups = call(work, namespace)
    backups.sort(key=lambda b: b["metadata"].get("creationTimestamp") or "", reverse=True)
    if as_json:
        show_json(backups)
    else:
        show(render_backups(backups))


def render_backups(backups: list[Object]) -> str:
    """Format the backup table. Only the newest complete backup's warnings are shown, as a schedule repeats them."""
    rows = [_backup_row(backup) for backup in backups]
    lines = [table(("NAME", "STATE", "FINISHED", "STORED", "FILE"), rows)]
    newest = next((backup for backup in backups if is_true(backup, "Complete")), None)
    return "\n".join(lines + (_warnings(newest) if newest is not None else []))


def _backup_row(backup: Object) -> tuple[str, ...]:
    state = backup.get("status", {})
    defect = backup_defect(backup)
    return (
        backup["metadata"]["name"],
        str(defect.reason) if defect else state.get("phase") or "Pending",
        ago(state.get("finishedAt") or "-"),
        size(state["storedBytes"]) if state.get("storedBytes") else "-",
        state.get("backupName") or "-",
    )


def _warnings(backup: Object) -> list[str]:
    name = backup["metadata"]["name"]
    warnings = backup.get("status", {}).get("warnings") or ()
    return [terminal.printable(f"warning: {name}: {warning}") for warning in warnings]


def make_backup(name: str, options: BackupOptions, *, is_method_given: bool) -> None:
    method_fields: Object = {"incremental": {"maxIncrements": options.max_increments}} if options.incremental else {}
    if options.form == "directory":
        method_fields |= {"format": "directory", "jobs": options.jobs}
    if options.max_rate is not None:
        method_fields["maxRate"] = options.max_rate
    if options.store:
        method_fields["store"] = options.store
    obj: Object = {
        "apiVersion": API,
        "kind": "Backup",
        "metadata": {"name": f"{name}-{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"},
        "spec": {"cluster": name, "method": options.method, **method_fields},
    }

    async def work(kube: Kube, current_namespace: str) -> Object:
        if (
            members(await get_cluster(kube, current_namespace, name))
            and not is_method_given
            and options.form != "directory"
        ):
            obj["spec"]["method"] = "physical"  # a cluster with members has no other
        obj["metadata"]["namespace"] = current_namespace
        created = await kube.create(obj)
        note(f"requested backup {created['metadata']['name']}")
        return await wait_for(kube, created, options.timeout) if options.wait else created

    _report_result(call(work, options.namespace, interrupted=cancel_hint(obj)), options)


def cancel_hint(obj: Object) -> str:
    """Return the message for Ctrl-C, which explains how to cancel the Backup or Restore."""
    kind = obj["kind"]
    name = obj["metadata"]["name"]
    short_name = "bak" if kind == "Backup" else "rst"  # other operators have kinds of the same names
    cancel = f"{kubectl()} delete {short_name} {name}"
    return f"if {kind} {name} was created, it continues in Kubernetes; `{cancel}` cancels it"


def recovery_target(target: Target) -> Object:
    """Convert a target to a Restore's `recoveryTarget`. Kinds without a value go in `to`."""
    return {target.kind: target.value} if target.value else {"to": target.kind}


def make_restore(
    cluster: str, wanted: str, target: Target | None, application: Mapping[str, str], options: RestoreOptions
) -> None:
    """Create a Restore from the Backup `wanted` of `cluster`, into a new cluster or in place.

    `application` holds the labels of workloads to stop during the restore, if any.
    """
    destination = options.new or cluster
    database = options.only_database
    tables = {"names": options.table, "intoSchema": options.into_schema} if options.table else None
    in_place: Object = {"confirm": f"{destination}/{database}" if database else destination}
    if options.skip_safety_backup:
        in_place["skipSafetyBackup"] = True
    if options.accept_data_loss:
        in_place["acceptDataLoss"] = True
    if application:
        in_place["applicationSelector"] = {"matchLabels": dict(application)}

    spec: Object = {"source": {"backup": {"name": wanted}}, "target": {"cluster": destination}}
    if database:
        spec["database"] = database
    if tables:
        spec["tables"] = tables
    if options.in_place:
        spec["inPlace"] = in_place
    if target is not None:
        spec["recoveryTarget"] = recovery_target(target)
    if options.max_rate is not None:
        spec["maxRate"] = options.max_rate
    obj: Object = {
        "apiVersion": API,
        "kind": "Restore",
        "metadata": {"name": f"{destination}-{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"},
        "spec": spec,
    }

    async def work(kube: Kube, current_namespace: str) -> Object:
        if await kube.get("Backup", current_namespace, wanted) is None:
            source = await parent_or_self(kube, current_namespace, cluster) if options.in_place else cluster
            backups = [b for b in await kube.list("Backup", current_namespace) if b["spec"].get("cluster") == source]
            chosen = records.find_backup(wanted, backups, has_recovery_target=target is not None)["metadata"]["name"]
            obj["spec"]["source"]["backup"]["name"] = chosen
            note(f"{wanted} is Backup {chosen}")
        if tables:
            await get_cluster(kube, current_namespace, destination)
        elif not options.in_place and await kube.get("DatabaseCluster", current_namespace, destination) is not None:
            raise Refused(
                f"DatabaseCluster {destination} already exists. Choose another name with --as, or use --in-place to "
                "replace its data.",
                reason="TargetNotEmpty",
            )
        obj["metadata"]["namespace"] = current_namespace
        if options.dry_run:
            from matriarch.cli.kubernetes.restore_dry_run import check_restore

            await check_restore(kube, obj)
            return obj
        created = await create_restore(kube, obj)
        return await wait_for(kube, created, options.timeout) if options.wait else created

    restore = call(work, options.namespace, interrupted=cancel_hint(obj))
    if options.dry_run:
        show_preview(
            restore["spec"]["source"]["backup"]["name"], in_place["confirm"], options, replaces=options.in_place
        )
    else:
        _report_result(restore, options)


async def create_restore(kube: Kube, restore: Object) -> Object:
    """Create the Restore. Raises Refused if an older CRD has dropped a field that narrows it."""
    created = await kube.create(restore)
    metadata = restore["metadata"]
    if dropped := sorted(restore["spec"].keys() - created["spec"].keys()):
        await kube.delete("Restore", metadata["namespace"], metadata["name"], uid=created["metadata"]["uid"])
        message = f"The installed Restore CRD has no field {dropped[0]}. Upgrade the operator and its CRDs."
        raise Refused(message, reason="VersionUnsupported")
    note(f"requested restore {metadata['name']}")
    return created


async def parent_or_self(kube: Kube, namespace: str, cluster: str) -> str:
    """Return the parent of a member, even if the member's own resource is gone, and otherwise the cluster itself."""
    name, _, suffix = cluster.rpartition("-")
    parent = await kube.get("DatabaseCluster", namespace, name) if name and suffix[1:].isdecimal() else None
    return name if any(member["cluster"] == cluster for member in members(parent or {})) else cluster


async def wait_for(kube: Kube, obj: Object, timeout: float | None) -> Object:
    """Wait until a Backup or Restore completes or fails, and print its progress. Raises Unavailable on timeout."""
    kind = obj["kind"]
    meta = obj["metadata"]
    progress = ProgressNotes()
    is_default = timeout is None
    timeout = MAX_RUN_SECONDS if timeout is None else timeout
    status = None
    changed_at = time.monotonic()
    async for resource in poll(kube, kind, meta["namespace"], meta["name"], timeout):
        if is_true(resource, "Complete") or is_true(resource, "Failed"):
            return resource
        progress.update(progress_line(resource))
        if resource.get("status") != status:
            status = resource.get("status")
            changed_at = time.monotonic()
        elif is_default and time.monotonic() - changed_at > DAY:
            raise Unavailable(f"{kind} {meta['name']} has reported no progress for a day. It continues in Kubernetes.")
    raise Unavailable(f"{kind} {meta['name']} did not finish within {timeout:.0f} s. It continues in Kubernetes.")


def progress_line(obj: Object) -> str:
    """Format a Job's current step and its estimated end. Jobs of older releases report fewer fields."""
    progress = obj.get("status", {}).get("progress") or {}
    if progress.get("step") == "Done":  # The Job has ended, and the condition reports what follows.
        progress = {}
    percent = f" {progress['percent']} %" if progress.get("percent") is not None else ""
    step = f"{progress.get('step', '')}{percent}".strip()
    message = progress.get("message") or condition(obj, "Ready").get("message", "")
    end = progress.get("estimatedCompletion")
    until = f" (until about {end[:16].replace('T', ' ')} UTC)" if end else ""
    return ": ".join(text for text in (step, message) if text) + until


def _report_result(obj: Object, options: BackupOptions | RestoreOptions) -> None:
    show_result(obj, obj["metadata"]["name"], as_json=options.as_json)
    if not options.wait:
        return
    verdict = condition(obj, "Failed") if is_true(obj, "Failed") else condition(obj, "Complete")
    note(terminal.printable(f"{verdict.get('reason', '')}: {verdict.get('message', '')}"))
    for line in _warnings(obj):
        note(line)
    if is_true(obj, "Failed"):
        raise SystemExit(Exit.DEGRADED)


def restart(name: str, namespace: str | None, *, as_json: bool) -> None:
    async def work(kube: Kube, current_namespace: str) -> Object:
        await get_cluster(kube, current_namespace, name)
        request = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"  # any value that the Pods do not have yet
        return await annotate(kube, current_namespace, name, RESTART, request)

    patched = call(work, namespace)
    show_result(
        patched, printable(f"Requested a rolling restart of {name}; see `matriarch status {name}`."), as_json=as_json
    )
