"""Parse and check a DatabaseCluster's spec, and convert it into the input of the decision functions."""

from __future__ import annotations

import re

from pydantic import ValidationError

from matriarch.api.backup.stores import BackupStore
from matriarch.api.cluster.defaults import ClusterDefaults
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.errors import MatriarchError
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.common.units import quantity
from matriarch.controller.backup import auto_archive
from matriarch.controller.backup import store as backup_store
from matriarch.controller.bootstrap.state import awaited_restore
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.cluster.conditions import LOSS_SEEN
from matriarch.decide.cluster.facts import DesiredCluster, Instance
from matriarch.decide.cluster.parameter_sizes import oversized_parameters
from matriarch.decide.restore.scheduled_jobs import HOLD_PARAMETERS
from matriarch.kube.client import Object
from matriarch.postgres.config import parameters
from matriarch.postgres.config.pgbouncer_parameters import setting_problem
from matriarch.postgres.config.preload import unloaded_module_advice
from matriarch.postgres.config.settings import SHARED_DEFAULTS
from matriarch.postgres.config.tls_parameters import lacks_ecdsa_cipher
from matriarch.postgres.version import VERSIONS
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.members import PARENT_LABEL

_RESERVED_CONNECTIONS = 10  # connections reserved for the superuser and the agent
_MAX_SHOWN_ERRORS = 5
_SYSTEM_IDENTIFIER = re.compile(r"-(\d+)$")  # at the end of a folder's name


def parse(resource: Object) -> DatabaseCluster:
    try:
        return DatabaseCluster.model_validate(resource)
    except ValidationError as e:
        problems = []
        for error in e.errors()[:_MAX_SHOWN_ERRORS]:
            path = ".".join(map(str, error["loc"]))
            problems.append(f"{path}: {error['msg']}")
        raise Unreadable(f"the resource is invalid ({'; '.join(problems)}); correct it") from e


class Unreadable(MatriarchError):  # noqa: N818 - named after the outcome
    """A stored resource does not match the current schema."""


def skips_library_check(cluster: DatabaseCluster) -> bool:
    """Return whether the cluster may preload any library. A member's parent has checked the user's already."""
    return cluster.spec.image is not None or PARENT_LABEL in cluster.metadata.labels


def findings(defaults: ClusterDefaults, *, own_image: bool) -> list[parameters.Finding]:
    pooler_findings = []
    if defaults.pooler:
        for name, value in defaults.pooler.parameters.items():
            if problem := setting_problem(name, value):
                message = f"spec.pooler.parameters: {problem}"
                pooler_findings.append(parameters.Finding(name, "InvalidParameter", message))
    try:
        return parameters.validate(defaults.parameters, defaults.version, own_image=own_image) + pooler_findings
    except MatriarchError:
        return []  # an unknown version, which validation has already rejected


def _truncate_annotation(annotation: str | None) -> str | None:
    """Truncate an annotation to the length of the status field that records it as handled."""
    return annotation if annotation is None else annotation[:MAX_SHORT_TEXT]


def desired_cluster(blueprint: Blueprint) -> DesiredCluster:
    defaults = blueprint.defaults
    spec = blueprint.cluster.spec
    annotations = blueprint.cluster.metadata.annotations
    restore_name, _, restore = annotations.get(names.FILLED_BY, "").partition("/")
    restore_name, restore = awaited_restore(blueprint.cluster, "physical") or (restore_name, restore)
    pooler_suffixes = defaults.pooler.suffixes if defaults.pooler is not None else ()
    return DesiredCluster(
        cluster=blueprint.name,
        instances=blueprint.instances,
        number=defaults.sync.number,
        required=defaults.sync.durability == "required",
        asynchronous=defaults.sync.mode == "async",
        loss_seen=annotations.get(LOSS_SEEN),
        primary=spec.primary,
        request=_truncate_annotation(annotations.get(names.SWITCHOVER)),
        takeover=_truncate_annotation(annotations.get(names.TAKEOVER)),
        restart=annotations.get(names.RESTART) or None,  # on a Pod, an empty value is the same as none
        priorities=defaults.priorities,
        nonvoting=tuple(sorted((*defaults.delays, *defaults.cascading))),
        storage=int(quantity(spec.storage.size)),
        health_interval=defaults.health_interval_milliseconds / 1000,
        advice=tuple(filter(None, _advice(blueprint))),
        poolers=tuple(names.pooler_service(blueprint.name, suffix) for suffix in pooler_suffixes),
        replica=defaults.replica is not None and defaults.replica.enabled,
        source=defaults.replica.source if defaults.replica is not None else "",
        archives=defaults.wal_archive is not None and not defaults.wal_archive.waits,
        archive_trouble=auto_archive.abandon_reason(blueprint.cluster),
        restore_name=restore_name,
        restore=restore,
        storage_class=spec.storage.storage_class_name,
        hibernate=bool(spec.hibernate),
        autoscales_storage=spec.autoscaling is not None and spec.autoscaling.storage is not None,
        delayed=tuple(defaults.delays),
        temporary=blueprint.temporary_instance,
    )


def source_conflicts(blueprint: Blueprint) -> list[str]:
    """Return an error for each store in which a replica cluster would write into its source's folder.

    A replica cluster has its source's system identifier. If its name and namespace also match, so does its folder.
    """
    archive = blueprint.defaults.replica.archive if blueprint.defaults.replica is not None else None
    system = _SYSTEM_IDENTIFIER.search(archive.folder) if archive is not None else None
    if archive is None or system is None:
        return []
    own_folder = cluster_folder(blueprint.namespace, blueprint.name, system[1])
    source_address = _address(archive.store, archive.folder)
    stores = blueprint.cluster.spec.backup.stores if blueprint.cluster.spec.backup else ()
    return [
        f"spec.backup.stores: {store.name} resolves to {archive.folder}, where the source writes, because "
        "this cluster has the source's name and namespace; give the store another prefix"
        for store in stores
        if store.local is None and _address(store, own_folder) == source_address
    ]


def _address(store: BackupStore, folder: str) -> str:
    return backup_store.address(backup_store.StoreLocation(store=store, folder=folder, key=None, cluster=""))


def module_advice(blueprint: Blueprint) -> list[str]:
    """Name the parameters of unloaded modules, except those with which a Restore holds every possible scheduler."""
    user_parameters = {
        name: value for name, value in blueprint.defaults.parameters.items() if HOLD_PARAMETERS.get(name) != value
    }
    return unloaded_module_advice(user_parameters, blueprint.preload.libraries)


def _advice(blueprint: Blueprint) -> list[str]:
    advice = module_advice(blueprint)
    passwords = blueprint.cluster.spec.passwords
    if passwords is not None and passwords.superuser is not None and not blueprint.defaults.superuser_access:
        advice.append("spec.passwords.superuser is unused: set superuserAccess: true to let postgres log in with it.")
    if len(blueprint.instances) == 2 and blueprint.defaults.sync.durability == "required":
        advice.append(
            "With two instances and durability required, writes wait whenever either instance is unavailable."
        )
    advice += _size_advice(blueprint)
    if blueprint.cluster.spec.tls is None and lacks_ecdsa_cipher(blueprint.defaults.parameters):
        advice.append(
            "ssl_ciphers has no cipher for the cluster's ECDSA certificate, so TLS 1.2 clients cannot connect: "
            "add ECDHE-ECDSA-AES256-GCM-SHA384."
        )
    if (archive := blueprint.defaults.wal_archive) is not None and not archive.waits:
        advice.append(backup_store.lock_advice(archive.store, archive.window_days, "the recovery window"))
        advice.append(_split_store_advice(blueprint, archive.name))
    return advice + _pooler_advice(blueprint.defaults)


def _size_advice(blueprint: Blueprint) -> list[str]:
    """Warn of parameters that are too large for the memory limit or the volume."""
    spec = blueprint.cluster.spec
    limits = (spec.resources.limits if spec.resources is not None else None) or {}
    defaults = blueprint.defaults
    oversized = oversized_parameters(
        defaults.parameters, defaults.version, memory_limit=limits.get("memory"), volume_size=spec.storage.size
    )
    return list(oversized.values())


def _pooler_advice(defaults: ClusterDefaults) -> list[str]:
    pooler = defaults.pooler
    if pooler is None:
        return []
    advice = []
    connections = pooler.instances * pooler.max_connections
    limit = defaults.parameters.get("max_connections", str(SHARED_DEFAULTS["max_connections"]))
    if limit.isdigit() and connections > int(limit) - _RESERVED_CONNECTIONS:
        advice.append(
            f"{pooler.instances} poolers may open {connections} connections for each user of each database, but "
            f"max_connections is {limit}: lower maxConnections or raise max_connections."
        )
    if pooler.pool_mode == "session":
        advice.append("With poolMode session, a switchover closes client connections.")
    return advice


def _split_store_advice(blueprint: Blueprint, archive: str) -> str:
    """Return a warning if WAL and backups go to different stores although the spec does not ask for that.

    This happens when another store is inserted at the front of the list after archiving began.
    """
    settings = blueprint.cluster.spec.backup
    if settings is None or (settings.wal_archive is not None and settings.wal_archive.store is not None):
        return ""
    first = settings.stores[0]
    if first.local is not None or first.name == archive:
        return ""
    return (
        f"WAL is archived in store {archive} and backups go to {first.name} by default, but point-in-time "
        f"recovery reads only one store. Set spec.backup.walArchive.store to {first.name} and take a physical "
        f"Backup, or set it to {archive} and name {archive} in the BackupSchedules of physical backups."
    )


def version_conflicts(resource: Object, cluster: DatabaseCluster) -> list[str]:
    """Return an error if the resource asks for a lower version than `cluster`, which has the version of the data."""
    desired = str(resource["spec"].get("version"))
    current = cluster.spec.version
    if desired not in VERSIONS or current is None or int(desired) >= int(current):
        return []
    return [
        f"spec.version: the volumes hold data of PostgreSQL {current}, which {desired} cannot read; set that version"
    ]


def volume_conflicts(blueprint: Blueprint, instances: tuple[Instance, ...], *, upgraded: bool = False) -> list[str]:
    """Return the errors of a spec that conflicts with the existing volumes.

    The CRD schema only validates updates of one resource, so it misses a resource that is recreated over old volumes.
    `upgraded` means that the Lease records the version, which the PVCs then follow.
    """
    conflicts = [
        f"spec.engine: PVC {i.name} holds a SQLite database; set engine: sqlite, or give the cluster another name"
        for i in instances
        if i.claim is not None and i.claim.sqlite
    ]
    versions = {i.claim.version for i in instances if i.claim is not None and i.claim.version}
    other_versions = versions - {blueprint.defaults.version}
    if other_versions and not upgraded:
        conflicts.append(
            f"spec.version: the volumes hold data of PostgreSQL {', '.join(sorted(other_versions))}, "
            f"which {blueprint.defaults.version} cannot read; set that version"
        )
    return conflicts
