"""Run the Job that finds a restore point and the members' backups in a store, for a Restore."""

from __future__ import annotations

from dataclasses import dataclass, replace

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import source_store
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.restore import Restore
from matriarch.common.errors import Refused
from matriarch.controller.backup import store
from matriarch.controller.backup.context import creation_time, gather
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import clean_up, create_job, read_job
from matriarch.controller.jobs.template import image, job_template
from matriarch.controller.restore.source import archive_elsewhere
from matriarch.controller.topology.backups import child_name
from matriarch.decide.backup.plan import START_TIMEOUT
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.jobs import check_dependencies
from matriarch.decide.objects import child_metadata
from matriarch.decide.restore.facts import SOURCE_CLUSTER
from matriarch.decide.topology.members import COORDINATOR
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.decide.waits import WaitState
from matriarch.jobs.locate_spec import Located, LocateTask, unpack
from matriarch.kube.client import Object
from matriarch.repository.spec import ClusterIdentity
from matriarch.resources.jobs.job import job_name
from matriarch.resources.members import PARENT_LABEL
from matriarch.resources.topology import member_cluster


@dataclass(frozen=True, slots=True)
class ParentStore:
    """Where a parent's members have their folders. `place.folder` is that of one member, or empty."""

    place: StoreLocation
    namespace: str
    parent: str
    live: str | None
    """A member that still exists. The Jobs use its ServiceAccount and its earlier archive keys."""

    def source(self, located: str) -> Object:
        """Return the `source` of a member's Restore, for an entry of `Located.sources`."""
        member, system, backup = located.split()
        folder = cluster_folder(self.namespace, member_cluster(self.parent, member), system)
        return store.restore_source(replace(self.place, folder=folder), "physical", backup)


async def parent_store(restore: Restore, backup: Object | None, env: Env) -> ParentStore:
    """Return the store of `source.store.parent`, or that of the parent's Backup. Raises Refused."""
    here = restore.metadata.namespace
    given = restore.spec.source.store
    part = None
    if given is not None and given.parent:
        if given.backup_id or given.method not in (None, "physical"):
            message = "With source.store.parent, the recoveryTarget selects the backups: remove backupId and method."
            raise Refused(message, reason="UnsupportedByMode")
        namespace, _, parent = given.parent.rpartition("/")
        location: StoreLocation | None = StoreLocation(
            store=source_store(given),
            folder=(given.cluster or "").strip("/"),
            key=given.key_secret,
            cluster=parent,
            as_of=given.as_of,
        )
    elif backup is not None:
        namespace = here
        parent = backup["spec"]["cluster"]
        first = min(backup["status"]["members"], key=lambda entry: entry["name"])
        part = await env.kube.get("Backup", here, first["backup"])
        existing = await env.kube.get("DatabaseCluster", here, parent)
        owner = DatabaseCluster.model_validate(existing) if existing is not None else None
        location = await store.locate(env.kube, Backup.model_validate(part), owner) if part is not None else None
    else:
        location = None
    if location is None:
        message = "Name a complete Backup or a BackupSchedule of the parent, or set source.store.parent."
        raise Refused(f"The source names no store of a cluster with members. {message}", reason="MissingBackup")
    if namespace in ("", here):
        for member in (COORDINATOR, "w1"):
            if live := await env.kube.get("DatabaseCluster", here, member_cluster(parent, member)):
                cluster = DatabaseCluster.model_validate(live)
                if part and (moved := archive_elsewhere(restore, part["metadata"]["name"], location, cluster)):
                    raise Refused(moved.message, reason=moved.reason)
                location = store.with_archive_keys(location, cluster)
                return ParentStore(location, here, parent, live["metadata"]["name"])
    return ParentStore(location, namespace or here, parent, None)


async def locate(restore: Object, source: ParentStore, task: LocateTask, env: Env) -> Located | Verdict:
    """Return the result with the whole spec, or why there is none yet. A large spec takes one Job for each page."""
    first = await _run_job(restore, source, task, env)
    if isinstance(first, Verdict) or not first.pages:
        return first
    packed = first.spec
    for number in range(1, first.pages):
        more = replace(task, folder=first.folder, name=first.name, page=number)
        if isinstance(page := await _run_job(restore, source, more, env), Verdict):
            return page
        packed += page.spec
    return replace(first, spec=unpack(packed))


async def _run_job(restore: Object, source: ParentStore, task: LocateTask, env: Env) -> Located | Verdict:
    namespace = restore["metadata"]["namespace"]
    uid = restore["metadata"]["uid"]
    target = restore["spec"]["target"]["cluster"]
    name = job_name(target, "locate", uid, task.page + 1)
    location = replace(source.place, folder="")
    status = await read_job(env, namespace, name, uid, env.now())
    await clean_up(env, status)
    if status.report is not None and status.report.located is not None:
        return status.report.located
    job = status.outcome("search", env.now())
    if job.state in (WaitState.FAILED, WaitState.SUCCEEDED):
        return Verdict.stalled(job.reason, job.message)
    is_late = env.now() - creation_time(restore) > START_TIMEOUT
    readiness = Readiness.STALLED if is_late else Readiness.WORKING
    if job.message:
        return Verdict(readiness, "SearchingStore", job.message)
    if job.state is WaitState.ABSENT:
        if missing := check_dependencies(await store.needs(env.kube, namespace, location)):
            return replace(missing, readiness=readiness)
        context = await gather(namespace, source.live or target, env)
        parent = ClusterIdentity(namespace=source.namespace, name=source.parent, uid="")
        template = job_template(env, context, location, task, name=name, owner=restore, source=parent)
        # `spec.image` may be older than this kind of Job. The Job is kept, because a second could choose differently.
        await create_job(env, replace(template, image=image(env, None), keep=True))
    return Verdict.working("SearchingStore", f"Job {name} is searching the store.")


def member_restore(
    restore: Object, parent: str, member: str, source: Object, target: Object | None, live: str | None = None
) -> Object:
    """Return the Restore that fills one member of `parent`. `target` is its recovery target."""
    spec = {key: value for key, value in restore["spec"].items() if key not in ("inPlace", "recoveryTarget")}
    overrides = {k: v for k, v in (spec["target"].get("overrides") or {}).items() if k != "replication"}
    spec["target"] = {"cluster": member_cluster(parent, member)} | ({"overrides": overrides} if overrides else {})
    name = child_name(restore["metadata"]["name"], member)
    metadata = child_metadata(restore, name, {PARENT_LABEL: parent}, controller=False)
    return {
        "kind": "Restore",
        "metadata": metadata | {"annotations": {SOURCE_CLUSTER: live} if live else {}},
        "spec": {**spec, "source": source} | ({"recoveryTarget": target} if target else {}),
    }
