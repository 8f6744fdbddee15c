"""Build the template of a Job from its payload, the table of Job kinds and the cluster's spec."""

from __future__ import annotations

from typing import Any

from matriarch.api.backup.stores import BackupSettings
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.errors import Refused
from matriarch.common.stalls import MAX_RUN_SECONDS
from matriarch.common.units import quantity
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.images import default_image
from matriarch.controller.restore import credentials
from matriarch.jobs import spec as job_spec
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.kinds import JobKind, kind_of
from matriarch.kube.client import Object
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import spec as repository_spec
from matriarch.resources import names, sqlite
from matriarch.resources.architecture import job_selector
from matriarch.resources.jobs.job import SLOW_DEADLINE, JobTemplate, deadline
from matriarch.resources.placement import node_affinity
from matriarch.resources.store_secrets import identity_labels, key_files


def job_template(
    env: Env,
    context: BackupContext,
    location: StoreLocation | None,
    payload: object,
    *,
    name: str,
    owner: Object,
    source: repository_spec.ClusterIdentity | None = None,
    server: ServerSpec | None = None,
    max_rate: str | None = None,
    version: str | None = None,
    account: str | None = None,
) -> JobTemplate:
    """Describe a Job that runs `payload` in the cluster's image, on its nodes and under its backup account.

    `location` is the store, and `source` the cluster whose backups it holds if that is another one. `max_rate` is a
    quantity of bytes per second. `version` (PostgreSQL's major version) and `account` apply while the cluster does
    not exist yet. Raises Refused if the operator has no image for the version.
    """
    kind = kind_of(payload, sqlite=context.is_sqlite)
    cluster = context.cluster
    assert (location is None) == (kind.store is None), "the store does not fit the kind of Job"
    if location is not None and kind.task in ("backup", "retain"):
        _require_own_folder(location, context.namespace)
    member: dict[str, Any] = {kind.task: payload}
    spec = job_spec.JobSpec(
        task=kind.task,
        cluster=source or identity(context),
        store=store.spec(location) if location else None,
        keys=store.key_names(location) if location else (),
        max_rate=int(quantity(max_rate)) if max_rate is not None else None,
        server=None if kind.sqlite else server,
        sqlite_file=sqlite.DATABASE_PATH if kind.sqlite else None,
        report=_report_target(owner) if kind.reports_progress else None,
        **member,
    )
    tls, password = _credentials(kind, context)
    physical = kind.task in ("recover", "upgrade") or (isinstance(payload, DrillTask) and payload.method == "physical")
    return JobTemplate(
        name=name,
        namespace=context.namespace,
        cluster=context.name,
        owner=owner,
        image=image(env, cluster, version),
        task=spec.to_json(),
        purpose=kind.label,
        account=names.backup_account(context.name) if cluster is not None else account,
        tls=tls,
        password=password,
        keys=key_files(location.key, location.earlier) if location and location.key is not None else (),
        store=store.store_files(location, deleting=kind.store == "delete") if location else (),
        store_labels=identity_labels(location.store) if location else {},
        claim=store.claim(location) if location else None,
        sqlite_volume=kind.sqlite_volume,
        litestream_image=env.settings.litestream_image if kind.litestream else None,
        suspended=kind.starts_suspended,
        keep=kind.starts_suspended,
        memory=memory_limit(kind.memory, cluster.spec.backup if cluster else None),
        deadline=deadline(kind.label, spec.max_rate),
        longest_deadline=_longest_deadline(kind),
        **(placement_fields(cluster, same_architecture=physical) if cluster else {}),
    )


def placement_fields(cluster: DatabaseCluster, *, same_architecture: bool) -> dict[str, Any]:
    """Return the fields of a JobTemplate with which its Pod can start wherever the cluster's own Pods can."""
    scheduling = cluster.spec.scheduling
    architecture = job_selector(cluster) if same_architecture else {}
    tolerations = (scheduling.tolerations if scheduling else None) or ()
    return {
        "pull_secrets": tuple(secret.name for secret in cluster.spec.image_pull_secrets or ()),
        "node_selector": architecture | ((scheduling.node_selector if scheduling else None) or {}),
        "node_affinity": node_affinity(scheduling),
        "tolerations": tuple(t.model_dump(by_alias=True, exclude_none=True) for t in tolerations),
        "priority_class": scheduling.priority_class_name if scheduling else None,
        "se_linux_options": cluster.spec.se_linux_options,
        "database_cluster": cluster,
    }


def _require_own_folder(location: StoreLocation, namespace: str) -> None:
    """A Backup that was copied from another namespace with its status names the original cluster's folder."""
    origin, separator, _ = location.folder.partition("/")
    if location.store.local is None and separator and origin != namespace:
        raise Refused(f"The folder {location.folder} belongs to a cluster in namespace {origin}. Take a new backup.")


def _longest_deadline(kind: JobKind) -> int | None:
    """The work of a Job with a store grows with the data. Others have a fixed deadline, because clients may wait."""
    if kind.store is None:
        return None
    return SLOW_DEADLINE if kind.certificate == "superuser" else MAX_RUN_SECONDS  # That certificate then expires.


def _report_target(owner: Object) -> job_spec.ProgressTarget:
    metadata = owner["metadata"]
    return job_spec.ProgressTarget(
        kind=owner["kind"], namespace=metadata["namespace"], name=metadata["name"], uid=metadata["uid"]
    )


def _credentials(kind: JobKind, context: BackupContext) -> tuple[str | None, str | None]:
    """Return the Secrets that hold the client certificate and the password."""
    if kind.certificate == "superuser":
        needs_password = context.defaults is not None and context.defaults.superuser_access
        superuser = names.superuser_secret(context.name, names.password_sources(context.cluster_object))
        return credentials.secret_name(context.name), superuser if needs_password else None
    return names.backup_tls(context.name) if kind.certificate == "backup" else None, None


def memory_limit(needed: str, settings: BackupSettings | None) -> str:
    """Return the larger of `needed` and `spec.backup.jobMemory`."""
    asked = settings.job_memory if settings is not None else None
    return max(needed, asked or needed, key=quantity)


def identity(context: BackupContext) -> repository_spec.ClusterIdentity:
    """Return the identity of the cluster that the backups belong to."""
    cluster = context.cluster
    return repository_spec.ClusterIdentity(
        namespace=context.namespace,
        name=context.name,
        uid=cluster.metadata.uid if cluster else "",
        system_identifier=cluster.status.system_identifier if cluster else None,
    )


def image(env: Env, cluster: DatabaseCluster | None, version: str | None = None) -> str:
    """Return the PostgreSQL image: the one in the cluster's spec, or else the operator's for the major version.

    SQLite uses the image of the oldest version, which every installation has.

    Raises Refused if the operator has no image for that version.
    """
    if cluster is not None and cluster.spec.image:
        return cluster.spec.image
    images = env.settings.postgres_images
    desired = (cluster.spec.version if cluster is not None else version) or min(images, key=int)
    if desired not in images:
        known = ", ".join(sorted(images))
        raise Refused(f"This operator runs PostgreSQL {known}, not {desired}.", reason="UnsupportedVersion")
    if cluster is None:
        return images[desired]
    return default_image(env.settings, cluster.model_dump(by_alias=True, exclude_none=True), desired) or images[desired]
