"""`restore NAME --dry-run`: plan the check step of a Restore without creating it.

The command cannot import the controller, which needs Pydantic, so it gathers the facts itself. It does not read the
store, which may be reachable only from inside Kubernetes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.cli.kubernetes.backup_access import check_key, check_source_store, check_store, present_store, stores_of
from matriarch.common.console import note, printable
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.outcome import backup_defect
from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.backup.recoverable import archive_store
from matriarch.decide.backup.store_access import is_same_bucket_folder
from matriarch.decide.cluster.volume_size import check_volume_size, restored_volume_size
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import Manifest, condition_of, labels_of, status_of
from matriarch.decide.online_import.holds import hold
from matriarch.decide.operations.holder import LIVE_RESTORE, RESTORE
from matriarch.decide.releases import inherited_image_refusal, too_old_refusal
from matriarch.decide.restore import refusals
from matriarch.decide.restore.facts import Mode, RestoreFacts, SqliteRestoreFacts, TargetFacts, Workload
from matriarch.decide.restore.live import is_live
from matriarch.decide.restore.plan import plan_restore
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.decide.sqlite.restore import unsupported_field
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.kube.listing import list_if_installed
from matriarch.resources.members import PARENT_LABEL, members
from matriarch.resources.names import CLUSTER_LABEL


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    """The Restore's spec, and the resources that it names."""

    namespace: str
    spec: Object
    backup: Object
    target_name: str
    target: Object | None

    @property
    def is_physical(self) -> bool:
        return bool(self.backup["spec"].get("method") == "physical")

    @property
    def from_sqlite(self) -> bool:
        return is_sqlite_backup(status_of(self.backup).get("backupName"))

    @property
    def is_shipped(self) -> bool:
        return self.from_sqlite and "recoveryTarget" in self.spec

    @property
    def skip_safety(self) -> bool:
        return bool(self.spec.get("inPlace", {}).get("skipSafetyBackup"))

    @property
    def mode(self) -> Mode:
        if "tables" in self.spec:
            return Mode.TABLES
        return Mode.of(physical=self.is_physical, in_place="inPlace" in self.spec)


async def check_restore(kube: Kube, restore: Object) -> None:
    """Raise Refused, with the Restore's own reason, unless it could start now."""
    namespace = restore["metadata"]["namespace"]
    spec = restore["spec"]
    with _if_permitted("whether Kubernetes accepts the Restore"):
        await kube.create(restore, dry_run=True, strict=True)
    if "store" in spec["source"]:
        with _if_permitted("the store's credentials and the key"):
            _refuse(await check_source_store(kube, namespace, spec["source"]["store"]))
    if "backup" not in spec["source"]:
        note("warning: cannot check the backup itself, because it has no Backup resource")
        return
    request = _Request(
        namespace=namespace,
        spec=spec,
        backup=await _complete_backup(kube, namespace, spec["source"]["backup"]["name"]),
        target_name=spec["target"]["cluster"],
        target=await kube.get("DatabaseCluster", namespace, spec["target"]["cluster"]),
    )
    member_backups = request.backup["status"].get("members", ())
    if member_backups or members(request.target or {}) or PARENT_LABEL in labels_of(request.target):
        _refuse(_check_members(request))
        for member in member_backups:
            await _check_access(kube, request, await _complete_backup(kube, namespace, member["backup"]))
        return

    plan = plan_restore(await _gather(kube, request))
    if plan.phase is not Phase.RUNNING:
        _refuse(plan.verdict)
    await _check_access(kube, request, request.backup)
    _refuse(_expected_job_failure(request))
    _refuse(await _check_volume_size(kube, request))


def _refuse(verdict: Verdict | None) -> None:
    if verdict is not None:
        raise Refused(verdict.message, reason=verdict.reason)


@contextmanager
def _if_permitted(subject: str) -> Iterator[None]:
    """The operator reads with its own permissions, so the user's are no reason to fail."""
    try:
        yield
    except Forbidden as error:
        note(printable(f"warning: cannot check {subject}: {error}"))


async def _complete_backup(kube: Kube, namespace: str, name: str) -> Object:
    backup = await kube.get("Backup", namespace, name)
    if backup is None:
        raise Refused(f"There is no Backup {name} in namespace {namespace}.", reason="MissingBackup")
    if (phase := status_of(backup).get("phase")) != Phase.COMPLETE:
        _refuse(refusals.incomplete_backup(name, phase))
    return backup


def _check_members(request: _Request) -> Verdict | None:
    if request.mode.is_live or "database" in request.spec:
        return refusals.PART_OF_CLUSTER_WITH_MEMBERS
    if request.mode.in_place and request.target is not None:
        may_be_lost_shard = PARENT_LABEL in labels_of(request.target) and not _is_available(request.target)
        return None if may_be_lost_shard else refusals.MEMBERS_IN_PLACE
    return None


def _is_available(cluster: Object) -> bool:
    return condition_of(cluster, "Available").get("status") == "True"


async def _gather(kube: Kube, request: _Request) -> RestoreFacts:
    now = datetime.now(UTC)
    target = None
    if request.target is not None:
        metadata = request.target["metadata"]
        deleting = "deletionTimestamp" in metadata
        target = TargetFacts(uid=metadata["uid"], deleting=deleting, ready=_is_available(request.target), made_by=None)
    facts = RestoreFacts(
        name="",
        uid="",
        now=now,
        created=now,
        mode=request.mode,
        confirmation=request.target_name,
        target_name=request.target_name,
        phase=None,
        steps={},
        step_started=None,
        source=await _check_imports(kube, request)
        or await _check_inherited_image(kube, request)
        or _check_backup(request)
        or _check_target(request),
        target=target,
        target_uid=None,
        leftover=await _leftover(kube, request) if request.mode.creates_cluster else None,
        rival=await _rival(kube, request),
        safety_name="",
        safety=None,
        skip_safety=request.skip_safety,
        sqlite=_sqlite_facts(request),
    )
    return await _with_workloads(kube, request, facts)


async def _check_imports(kube: Kube, request: _Request) -> Verdict | None:
    if request.mode.creates_cluster:
        return None
    imports = await list_if_installed(kube, "Import", request.namespace)
    held = hold(imports, request.target_name, LIVE_RESTORE if request.mode.is_live else RESTORE)
    return refusals.used_by_import(request.target_name, held) if held else None


async def _check_inherited_image(kube: Kube, request: _Request) -> Verdict | None:
    if not request.mode.creates_cluster or "image" in request.spec["target"].get("overrides", {}):
        return None
    source = await kube.get("DatabaseCluster", request.namespace, request.backup["spec"]["cluster"])
    return inherited_image_refusal(source, source["spec"].get("image")) if source is not None else None


async def _check_volume_size(kube: Kube, request: _Request) -> Verdict | None:
    if request.mode is not Mode.RECOVER:
        return None
    status = status_of(request.backup)
    file_bytes = status.get("physical", {}).get("wholeBytes") or status.get("sizeBytes", 0)
    size = request.spec["target"].get("overrides", {}).get("storage", {}).get("size")
    if size is None:
        source = await kube.get("DatabaseCluster", request.namespace, request.backup["spec"]["cluster"])
        if source is None:
            return None  # The size then follows from the backup.
        size = restored_volume_size(source["spec"], source, file_bytes, physical=True)
    return check_volume_size(str(size), file_bytes)


def _check_backup(request: _Request) -> Verdict | None:
    if request.is_shipped:  # The Backup only identifies the cluster.
        return None
    if unusable := refusals.check_backup(
        BackupRecord.parse(request.backup), has_recovery_target="recoveryTarget" in request.spec
    ):
        return unusable
    if request.is_physical and "database" in request.spec and not request.mode.is_live:
        return refusals.PART_OF_PHYSICAL_BACKUP
    return None


def _check_target(request: _Request) -> Verdict | None:
    cluster = request.target
    name = request.target_name
    if cluster is None:
        return None
    is_replica = cluster["spec"].get("replica", {}).get("enabled")
    if request.mode.is_live:
        return refusals.read_only_replica(name) if is_replica else None
    verdict = too_old_refusal(cluster) or refusals.check_in_place(
        name,
        replica_of="its source" if is_replica else None,
        has_store=bool(stores_of(cluster)),
        skip_safety=request.skip_safety,
    )
    if verdict is not None or not request.is_physical:
        return verdict
    # During a major upgrade, the spec is ahead of the data.
    version = status_of(cluster).get("effective", {}).get("version") or cluster["spec"].get("version")
    return refusals.check_versions(name, refusals.major(request.backup["status"].get("postgresVersion")), str(version))


def _sqlite_facts(request: _Request) -> SqliteRestoreFacts | None:
    into_sqlite = request.target is not None and request.target["spec"].get("engine") == "sqlite"
    if not request.from_sqlite and not into_sqlite:
        return None
    wrong_engine = request.target is not None and request.from_sqlite != into_sqlite
    return SqliteRestoreFacts(wrong_engine=wrong_engine, unsupported=unsupported_field(request.spec))


async def _leftover(kube: Kube, request: _Request) -> str | None:
    with _if_permitted("for the data of an earlier cluster"):
        for kind in ("PersistentVolumeClaim", "Lease"):
            if objects := await kube.list(kind, request.namespace, {CLUSTER_LABEL: request.target_name}):
                return f"{kind} {objects[0]['metadata']['name']}"
    return None


async def _rival(kube: Kube, request: _Request) -> str | None:
    with _if_permitted("for other Restores"):
        for other in await kube.list("Restore", request.namespace):
            competes = other["spec"]["target"]["cluster"] == request.target_name and not is_live(other["spec"])
            is_finished = status_of(other).get("phase") in (Phase.COMPLETE, Phase.FAILED)
            if competes and not is_finished and not refusals.lacks_backup(other):
                return str(other["metadata"]["name"])
    return None


async def _with_workloads(kube: Kube, request: _Request, facts: RestoreFacts) -> RestoreFacts:
    selector = request.spec.get("inPlace", {}).get("applicationSelector")
    if selector is None:
        return facts
    labels = selector["matchLabels"]
    workloads = []
    selects = None  # Unless the workloads can be listed, the plan must not find the selector empty.
    with _if_permitted("the application's workloads"):
        for kind in ("Deployment", "StatefulSet"):
            for found in await kube.list(kind, request.namespace, labels):
                replicas = found["spec"]["replicas"]
                workloads.append(Workload(kind=kind, name=found["metadata"]["name"], replicas=replicas, there=replicas))
        selects = ",".join(f"{label}={value}" for label, value in sorted(labels.items()))
    return replace(facts, selects=selects, workloads=tuple(workloads))


async def _check_access(kube: Kube, request: _Request, backup: Object) -> None:
    cluster = await kube.get("DatabaseCluster", request.namespace, backup["spec"]["cluster"])
    with _if_permitted("the store's credentials and the key"):
        store = _shipping_store(backup, cluster) if request.is_shipped else None
        chosen = store or await present_store(kube, backup, cluster)
        if isinstance(chosen, Verdict):
            raise Refused(chosen.message, reason=chosen.reason)
        target = request.spec.get("recoveryTarget", {})
        if refusals.needs_current_archive(target, is_local="local" in chosen) and not request.is_shipped:
            _refuse(_check_archive(backup, chosen, cluster))
        _refuse(await check_store(kube, backup, chosen))
        if not request.is_shipped or status_of(backup).get("startsChain"):  # Litestream needs no key.
            _refuse(await check_key(kube, backup, cluster))


def _check_archive(backup: Object, store: Manifest, cluster: Object | None) -> Verdict | None:
    for archive in stores_of(cluster):
        if archive["name"] == archive_store(status_of(cluster)) and not is_same_bucket_folder(archive, store):
            name = backup["metadata"]["name"]
            return refusals.archive_elsewhere(name, store["name"], archive["name"], is_local="local" in store)
    return None


def _shipping_store(backup: Object, cluster: Object | None) -> Manifest | None:
    """Return the store to which the cluster ships the changes of the Backup's database, if it does."""
    if cluster is None or status_of(cluster).get("systemIdentifier") != backup["status"].get("systemIdentifier"):
        return None
    shipping = cluster["spec"].get("backup", {}).get("shipping", status_of(cluster).get("sqlite", {}).get("shipping"))
    if shipping is None:
        return None
    return next((store for store in stores_of(cluster) if shipping.get("store") in (None, store["name"])), None)


def _expected_job_failure(request: _Request) -> Verdict | None:
    """Return what the Restore's Jobs would find, as far as the Backup resource shows it."""
    name = request.backup["metadata"]["name"]
    target = request.spec.get("recoveryTarget")
    # A drill may have failed on WAL that lies after a recovery target.
    if target is None and (defect := backup_defect(request.backup)) is not None:
        return Verdict.stalled(defect.reason, f"{defect.message} Choose another Backup, or try without --dry-run.")
    if target is None or "time" not in target:
        return None
    time = datetime.fromisoformat(target["time"])
    if time > datetime.now(UTC):
        return Verdict.stalled(Reason.TARGET_TOO_LATE, f"The target {target['time']} is in the future.")
    finished_at = request.backup["status"]["finishedAt"]
    if request.is_physical and time < datetime.fromisoformat(finished_at):
        message = f"Backup {name} ended at {finished_at}, after the target. Choose an earlier one, or --backup latest."
        return Verdict.stalled(Reason.TARGET_TOO_EARLY, message)
    return None
