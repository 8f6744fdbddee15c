"""The Jobs that work beside a cluster: what all of them share, and the task of a backup."""

from __future__ import annotations

from dataclasses import replace

from matriarch.api.database_cluster import DatabaseCluster
from matriarch.api.quantities import quantity
from matriarch.api.stores import BackupSettings
from matriarch.backup import jobspec, storespec
from matriarch.controller import backup_store
from matriarch.controller.backup_around import Around
from matriarch.controller.backup_store import Place
from matriarch.controller.env import Env
from matriarch.decide.chain import MAX_INCREMENTS
from matriarch.errors import Refused
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.job import COMMAND, MEMORY, PGDATA, TENDING_MEMORY, JobWish, deadline, job, logical_memory
from matriarch.resources.storefiles import key_files

SCHEDULE_LABEL = "matriarch.dev/schedule"
SCHEDULED_FOR = "matriarch.dev/scheduled-for"
RESTORE = "matriarch.dev/restore"
"""Annotation on the safety Backup of a Restore: its name."""


def backup_job(env: Env, backup: Object, around: Around, place: Place, name: str, member: str | None = None) -> JobWish:
    """The Job that makes the backup whose name the status holds. `member`: a physical one, of this instance's files."""
    metadata, status = backup["metadata"], backup["status"]
    primary = backup["spec"].get("target") == "primary"
    # Before data is replaced: a standby may not have replayed all that was acknowledged.
    all_of_it = primary and RESTORE in (metadata.get("annotations") or {})
    write, read = f"{around.name}-rw", f"{around.name}-ro"
    prefer: jobspec.Prefer = "primary-only" if all_of_it else "primary" if primary else "standby"
    server = jobspec.ServerSpec(hosts=(write,) if primary else (read, write), prefer=prefer)
    if member is not None:
        host = names.member_host(around.name, around.namespace, member)
        server = jobspec.ServerSpec(hosts=(host,), prefer="primary-only" if all_of_it else "any")
    task = jobspec.JobSpec(
        task="backup",
        cluster=identity(around),
        store=backup_store.spec(place),
        keys=backup_store.key_names(place),
        max_rate=rate(backup["spec"].get("maxRate")),
        server=server,
        report=jobspec.Report(kind="Backup", namespace=around.namespace, name=metadata["name"], uid=metadata["uid"]),
        backup=jobspec.BackupTask(
            name=status["backupName"],
            method=backup["spec"].get("method") or "logical",
            pgdata=None if member is None else PGDATA,
            form=backup["spec"].get("format") or "plain",
            jobs=backup["spec"].get("jobs") or 2,
            max_increments=increments(backup["spec"]) if member is not None else None,
            compression=status.get("compression") != "none",
            encryption=place.key is not None,
            scheduled_for=(metadata.get("annotations") or {}).get(SCHEDULED_FOR),
            resource=metadata["name"],
            schedule=(metadata.get("labels") or {}).get(SCHEDULE_LABEL),
            sweep=not backup_store.deletes_apart(place),
        ),
    )
    tls = names.backup_tls(around.name)
    wish = job_wish(env, around, place, name=name, owner=backup, purpose="backup", task=task, tls=tls, member=member)
    if member is None and around.cluster is not None:
        volume, compressed = int(quantity(around.cluster.spec.storage.size)), status.get("compression") != "none"
        wish = replace(wish, memory=max(wish.memory, logical_memory(volume, compressed=compressed), key=quantity))
    return wish


def memory_limit(needed: str, settings: BackupSettings | None) -> str:
    """`needed`, or what the settings ask for where that is more."""
    asked = settings.job_memory if settings is not None else None
    return max(needed, asked or needed, key=quantity)


def increments(spec: Object) -> int | None:
    """The most that a chain may have; None where a full backup is asked for."""
    if (wanted := spec.get("incremental")) is None:
        return None
    return int(wanted.get("maxIncrements") or MAX_INCREMENTS)


def rate(asked: str | None) -> int | None:
    """Bytes a second."""
    return int(quantity(asked)) if asked is not None else None


def identity(around: Around) -> storespec.ClusterIdentity:
    """Whose backups these are."""
    cluster = around.cluster
    return storespec.ClusterIdentity(
        namespace=around.namespace,
        name=around.name,
        uid=cluster.metadata.uid if cluster else "",
        system_identifier=cluster.status.system_identifier if cluster else None,
    )


def job_wish(
    env: Env,
    around: Around,
    place: Place,
    *,
    name: str,
    owner: Object,
    purpose: str,
    task: jobspec.JobSpec,
    tls: str | None,
    version: str | None = None,
    account: str | None = None,
    password: str | None = None,
    suspended: bool = False,
    keep: bool = False,
    member: str | None = None,
    command: tuple[str, ...] = COMMAND,
    deleting: bool = False,
) -> JobWish:
    """What all Jobs beside a cluster share: its image, its nodes, its account.

    `version` is the major version of PostgreSQL, `account` the ServiceAccount where there is no cluster to ask.
    """
    cluster = around.cluster
    scheduling = cluster.spec.scheduling if cluster else None
    return JobWish(
        name=name,
        namespace=around.namespace,
        cluster=around.name,
        owner=owner,
        image=image(env, cluster, version),
        task=task.to_json(),
        purpose=purpose,
        account=names.backup_account(around.name) if cluster is not None else account,
        pull_secrets=tuple(s.name for s in (cluster.spec.image_pull_secrets if cluster else None) or ()),
        tls=tls,
        keys=key_files(place.key, place.earlier) if place.key is not None else (),
        store=backup_store.store_files(place, deleting=deleting),
        claim=backup_store.claim(place),
        node_selector=dict((scheduling.node_selector if scheduling else None) or {}),
        tolerations=tuple(
            t.model_dump(by_alias=True, exclude_none=True)
            for t in (scheduling.tolerations if scheduling else None) or ()
        ),
        priority_class=scheduling.priority_class_name if scheduling else None,
        password=password,
        suspended=suspended,
        keep=keep,
        member=member,
        command=command,
        memory=memory_limit(MEMORY if command == COMMAND else TENDING_MEMORY, cluster.spec.backup if cluster else None),
        deadline=deadline(purpose, task.max_rate),
    )


async def drawn(env: Env, wish: JobWish) -> Object:
    """The Job to create. Under an account that is not the cluster's own it would have a stranger's rights: it gets none
    then, and only its progress is not told."""
    if wish.account is not None:
        there = await env.kube.get("ServiceAccount", wish.namespace, wish.account)
        label = ((there or {}).get("metadata", {}).get("labels") or {}).get(names.CLUSTER_LABEL)
        if label is None or names.backup_account(label) != wish.account:
            wish = replace(wish, account=None)
    return job(wish)


def image(env: Env, cluster: DatabaseCluster | None, version: str | None = None) -> str:
    """The postgres image: the cluster's own choice, else the operator's for its major version.

    Raises Refused when this operator has none for it.
    """
    if cluster is not None and cluster.spec.image:
        return cluster.spec.image
    images = env.settings.postgres_images
    wanted = cluster.spec.version if cluster is not None else (version or max(images, key=int))
    if wanted not in images:
        known = ", ".join(sorted(images))
        raise Refused(f"This operator runs PostgreSQL {known}, not {wanted}.", reason="UnsupportedVersion")
    return images[wanted]
