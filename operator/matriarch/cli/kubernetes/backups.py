"""The `backups`, `backup` and `restore` commands for a cluster in Kubernetes."""

from __future__ import annotations

import secrets
import time
from collections.abc import Mapping
from datetime import UTC, datetime

from matriarch.cli.backup_options import BackupOptions, RestoreOptions
from matriarch.cli.backup_table import backup_table
from matriarch.cli.kubernetes import cluster as kubernetes
from matriarch.cli.kubernetes.cluster import API, condition, get_cluster, is_true, poll
from matriarch.cli.kubernetes.kubeconfig import kubectl
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.terminal import Exit, ProgressNotes, show, show_json, show_result
from matriarch.common import console
from matriarch.common.console import ago, note
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import size
from matriarch.common.stalls import DAY, MAX_RUN_SECONDS
from matriarch.decide.backup.choice import (
    SourceCluster,
)
from matriarch.decide.backup.outcome import backup_defect
from matriarch.decide.backup.record import parse_backups
from matriarch.decide.migration.deploy_backups import deploy_after_resource
from matriarch.decide.restore.pitr import Target
from matriarch.kube.client import Kube, Object
from matriarch.kube.listing import backups_of
from matriarch.repository.resource_names import find_resource
from matriarch.resources.members import members

_ARCHIVE = "the WAL archive"


def list_backups(name: str, namespace: str | None, *, as_json: bool) -> None:
    async def work(kube: Kube, current_namespace: str) -> list[Object]:
        await get_cluster(kube, current_namespace, name)
        return [b for b in await kube.list("Backup", current_namespace) if b["spec"].get("cluster") == name]

    backups = kubernetes.call(work, namespace)
    backups.sort(key=lambda b: b["metadata"].get("creationTimestamp") or "", reverse=True)
    if as_json:
        show_json(backups)
    else:
        show(render_backups(backups))


def render_backups(backups: list[Object]) -> str:
    """Format the backup table. Only the newest complete backup's warnings are shown, as a schedule repeats them."""
    rows = [_backup_row(backup) for backup in backups]
    deploys = [deploy_after_resource(backup) for backup in backups]
    lines = [backup_table(("NAME", "STATE", "FINISHED", "STORED", "FILE"), rows, deploys)]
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
    return [console.printable(f"warning: {name}: {warning}") for warning in warnings]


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

    _report_result(kubernetes.call(work, options.namespace, interrupted=cancel_hint(obj)), options)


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
            source = await _parent_or_self(kube, current_namespace, cluster) if options.in_place else cluster
            backups = parse_backups(await backups_of(kube, current_namespace, source))
            present = SourceCluster.parse(await kube.get("DatabaseCluster", current_namespace, source))
            choice = find_resource(wanted, backups, target, present)
            spec["source"] = choice.source(present)
            if choice.target is not None:
                spec["recoveryTarget"] = recovery_target(choice.target)
            note(f"{wanted} is {_describe_source(spec)}")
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

    restore = kubernetes.call(work, options.namespace, interrupted=cancel_hint(obj))
    if options.dry_run:
        chosen = spec["source"]["backup"]["name"] if "backup" in spec["source"] else _ARCHIVE
        show_preview(chosen, in_place["confirm"], options, replaces=options.in_place)
    else:
        _report_result(restore, options)


def _describe_source(spec: Object) -> str:
    if "schedule" in spec["source"]:
        return _ARCHIVE
    replays_all = spec.get("recoveryTarget") == {"to": "latest"}
    return f"Backup {spec['source']['backup']['name']}{' and all archived changes' if replays_all else ''}"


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


async def _parent_or_self(kube: Kube, namespace: str, cluster: str) -> str:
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
    """Format a Job's current step and its estimated end."""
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
    note(console.printable(f"{verdict.get('reason', '')}: {verdict.get('message', '')}"))
    for line in _warnings(obj):
        note(line)
    if is_true(obj, "Failed"):
        raise SystemExit(Exit.DEGRADED)
