"""Build the DatabaseCluster that a Restore creates, from the source cluster's spec and the Restore's overrides."""

from __future__ import annotations

import math
from typing import Any

from pydantic import ValidationError

from matriarch.api.cluster.postgresql import Bootstrap
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import refusals
from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.errors import Refused
from matriarch.controller.images import default_image
from matriarch.controller.settings import Settings
from matriarch.decide.cluster.volume_size import check_volume_size, restored_volume_size
from matriarch.decide.database.libraries import PRELOADED_FOR, PRELOADED_FOR_UNKNOWN
from matriarch.decide.restore.overrides import with_overrides
from matriarch.decide.restore.refusals import major
from matriarch.decide.restore.scheduled_jobs import RESTORED_FROM, hold_parameters
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.kube.client import Object
from matriarch.postgres.config.parameters import validate
from matriarch.postgres.config.preload import libraries
from matriarch.postgres.version import VERSIONS
from matriarch.resources import names
from matriarch.resources.autoscaling import with_autoscaling
from matriarch.resources.members import NEEDS_CITUS_IMAGE, PARENT_LABEL

RESTORED_BY = "matriarch.dev/restored-by"
"""The annotation with the uid of the Restore that created a cluster. A Restore into a new cluster requires it."""

_PRELOAD = "shared_preload_libraries"
_GIB = 1024**3
_STORAGE_FACTOR = 3  # times the backup's size, if the source cluster is unknown
_SOURCE_ONLY_FIELDS = ("primary", "replica", "hibernate", "services", "passwords")
"""Spec fields that describe the source cluster's current roles, addresses and credentials. They are not copied."""


def new_cluster_manifest(
    restore: Restore, source: DatabaseCluster | None, checked: CheckedBackup, *, physical: bool = False
) -> Object:
    """Return the manifest of the new DatabaseCluster.

    If the source cluster no longer exists, the new one gets one instance, storage for three times the data, and the
    backup's database and owner, unless `overrides` sets them. With `physical`, it uses the backup's PostgreSQL version
    and waits for this Restore to fill its first volume.

    Raises:
        Refused: The backup's PostgreSQL version is unknown, or its files would not fit on the volume.
    """
    shipped = restore.spec.recovery_target is not None and not physical
    sqlite = shipped or is_sqlite_backup(restore.status.backup_name)
    if source is not None and source.is_sqlite != sqlite:
        source = None  # another cluster has taken the name of the backup's cluster
    spec = _base(source, checked, sqlite=sqlite)
    spec.pop("tls", None)  # that certificate has the source cluster's names
    if restore.spec.database and checked.database:  # the Secret must lead to the only database that has data
        spec["bootstrap"] = {**spec.get("bootstrap", {}), "database": checked.database, "owner": checked.owner}
    if physical:
        _set_version(spec, major(checked.postgres_version) or spec["version"])
    spec["storage"]["size"] = volume_size_for(spec, source, checked, physical=physical)
    spec = with_overrides(spec, overrides_of(restore), restore.spec.target.cluster)
    if bootstrap := _acceptable(spec.pop("bootstrap", {})):
        spec["bootstrap"] = bootstrap

    annotations = {
        RESTORED_BY: restore.metadata.uid,
        RESTORED_FROM: restore.status.backup_name or restore.status.location or "",
    }
    without_source = PRELOADED_FOR_UNKNOWN if physical else None  # the check lists a logical backup's extensions
    preloaded_for = source.metadata.annotations.get(PRELOADED_FOR) if source else without_source
    preloaded_for = checked.preloaded_for or preloaded_for
    if preloaded_for and not sqlite:
        annotations[PRELOADED_FOR] = preloaded_for
    if physical:
        if too_small := check_volume_size(spec["storage"]["size"], checked.size_bytes or 0):
            raise Refused(too_small.message, reason=too_small.reason)
        annotations[names.FILLED_BY] = f"{restore.metadata.name}/{restore.metadata.uid}"
        if source is not None and source.status.architecture:
            annotations[names.ARCHITECTURE] = source.status.architecture
    return {
        "kind": "DatabaseCluster",
        "metadata": {
            "name": restore.spec.target.cluster,
            "namespace": restore.metadata.namespace,
            "annotations": annotations,
        },
        "spec": spec,
    }


def new_cluster_image(restore: Restore, source: DatabaseCluster, settings: Settings) -> str | None:
    """Return the image that the new cluster would run."""
    overrides = restore.spec.target.overrides
    if image := (overrides.image if overrides is not None else None) or source.spec.image:
        return image
    is_detached = PARENT_LABEL not in restore.metadata.labels
    if is_detached and NEEDS_CITUS_IMAGE in source.metadata.annotations and source.status.effective is not None:
        return source.status.effective.image  # as in `_base`
    return default_image(settings, source.model_dump(by_alias=True, exclude_none=True), str(source.spec.version))


def hold_jobs(cluster: Object, restore: Restore, *, is_rebuild: bool) -> Object:
    """Return the manifest of a new cluster, with the parameters that hold its scheduled jobs if they must not run."""
    target = restore.spec.target
    spec = cluster["spec"]
    overridden = (target.overrides.parameters if target.overrides is not None else None) or {}
    hold = hold_parameters(cluster, target.hold_scheduled_jobs, overridden, is_rebuild=is_rebuild)
    if not hold or spec.get("engine") == "sqlite":
        return cluster
    return {**cluster, "spec": {**spec, "parameters": {**spec.get("parameters", {}), **hold}}}


def _set_version(spec: dict[str, Any], version: str) -> None:
    """Set the major version. If that changes it, drop the source's parameters that are invalid in this version."""
    if version != spec["version"] and version in VERSIONS and "parameters" in spec:
        invalid = {finding.parameter for finding in validate(spec["parameters"], version, own_image="image" in spec)}
        spec["parameters"] = {name: value for name, value in spec["parameters"].items() if name not in invalid}
    spec["version"] = version


def _base(source: DatabaseCluster | None, checked: CheckedBackup, *, sqlite: bool) -> dict[str, Any]:
    if source is not None:
        spec: dict[str, Any] = source.spec.model_dump(by_alias=True, exclude_none=True)
        for field in ("fromStore", "fromFolder"):  # this Restore provides the data
            spec.get("bootstrap", {}).pop(field, None)
        if PARENT_LABEL in source.metadata.labels:
            _detach(spec)
        if NEEDS_CITUS_IMAGE in source.metadata.annotations and source.status.effective is not None:
            spec.setdefault("image", source.status.effective.image)  # Only members get the operator's Citus image.
        if source.spec.autoscaling is not None and source.spec.autoscaling.resources == "Apply":
            # Added replicas are not copied, because `instances` decides the quorum. The copy adds its own under load.
            scaled = with_autoscaling(source.model_dump(by_alias=True, exclude_none=True))["spec"]
            if "resources" in scaled:
                spec["resources"] = scaled["resources"]
        return {key: value for key, value in spec.items() if key not in _SOURCE_ONLY_FIELDS}
    size_gib = 1 + math.ceil(_STORAGE_FACTOR * (checked.size_bytes or 0) / _GIB)
    storage = {"size": f"{size_gib}Gi"}
    if sqlite:
        return {"engine": "sqlite", "storage": storage}
    version = major(checked.postgres_version)
    if version is None:
        raise Refused("The backup does not record its PostgreSQL version.", reason="UnknownVersion")
    spec = {"version": version, "instances": 1, "storage": storage}
    spec["bootstrap"] = {"database": checked.database, "owner": checked.owner}
    return spec


def spec_from_backup(checked: CheckedBackup) -> dict[str, Any]:
    """Return the spec for a PostgreSQL backup whose cluster is unknown."""
    spec = _base(None, checked, sqlite=False)
    return {**spec, "bootstrap": _acceptable(spec["bootstrap"])}


def _detach(member: dict[str, Any]) -> None:
    """Make the spec of a member that of a cluster on its own, which does not replicate with other writers."""
    member.pop("superuserAccess", None)
    parameters = member.get("parameters", {})
    if preload := [name for name in libraries(parameters.pop(_PRELOAD, "")) if name != "pglogical"]:
        parameters[_PRELOAD] = ",".join(preload)


def _acceptable(bootstrap: dict[str, Any]) -> dict[str, str]:
    """Return the bootstrap names that a DatabaseCluster accepts.

    PostgreSQL allows more names than the CRD does, and such a name must not fail the restore.
    """
    return {field: name for field, name in bootstrap.items() if name and _is_acceptable(field, name)}


def _is_acceptable(field: str, name: str) -> bool:
    try:
        return not refusals(Bootstrap.model_validate({field: name}))
    except ValidationError:
        return False


def bootstrap_warning(restore: Restore, checked: CheckedBackup) -> str:
    """Return a warning if the source cluster is gone and the new Secret may name the wrong database or owner.

    Return an empty string if the backup or `overrides` provide both names.
    """
    overrides = restore.spec.target.overrides
    bootstrap = overrides.bootstrap if overrides is not None else None
    in_backup = {"database": checked.database, "owner": checked.owner}
    usable = _acceptable(in_backup) | (bootstrap.model_dump(exclude_none=True) if bootstrap is not None else {})
    missing = [field for field in in_backup if field not in usable]
    if not missing:
        return ""
    causes = [
        f"spec.bootstrap does not allow the {field} {in_backup[field]!r}" for field in missing if in_backup[field]
    ]
    if unknown := [field for field in missing if not in_backup[field]]:
        causes.append(f"the backup does not name the application's {' and '.join(unknown)}")
    return (
        f"The source DatabaseCluster no longer exists, and {' and '.join(causes)}: the Secret "
        f"{restore.spec.target.cluster}-app uses the {' and the '.join(missing)} app. If the application's "
        "data is not there, create a new Restore with target.overrides.bootstrap."
    )


def overrides_of(restore: Restore) -> dict[str, Any]:
    overrides = restore.spec.target.overrides
    return overrides.model_dump(by_alias=True, exclude_none=True) if overrides is not None else {}


def volume_size_for(spec: Object, source: DatabaseCluster | None, checked: CheckedBackup, *, physical: bool) -> str:
    resource = source.model_dump(by_alias=True, exclude_none=True) if source is not None else None
    return restored_volume_size(spec, resource, checked.size_bytes or 0, physical=physical)
