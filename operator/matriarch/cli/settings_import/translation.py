"""Translate a set of variables into manifests and notes. Pure: the command reads the files and applies the result."""

from __future__ import annotations

import difflib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from matriarch.cli.settings_import import backup, replication
from matriarch.cli.settings_import.manifests import Object, manifest
from matriarch.cli.settings_import.protection import protect
from matriarch.common.errors import Refused
from matriarch.settings.backup import LOCAL_NAMES, NAMES, RETENTION_NAMES, read_azure
from matriarch.settings.variables import Notes, Settings

_NAMES = sorted(NAMES | replication.NAMES)
_ONLY_LOCAL_NAMES = LOCAL_NAMES - {"BACKUP_S3_ENDPOINT", "BACKUP_CONTINUOUS", *RETENTION_NAMES}


@dataclass(frozen=True, slots=True)
class Translation:
    cluster: str
    backup: backup.BackupResources | None
    replication: Object  # fields of the cluster's spec
    notes: Notes
    rpo: str | None = None

    def protected(self, spec: Mapping[str, Any], archive_store: str = "") -> Translation:
        """Add the continuous protection that fits a cluster with this spec."""
        if self.backup is None:
            return self
        protection = protect(self.cluster, self.backup, spec, archive_store)
        return replace(self, backup=protection.resources, rpo=protection.rpo)

    def manifests(self, spec: Object) -> list[Object]:
        """Return the Secrets, a DatabaseCluster with `spec` and the backup settings, and the schedules."""
        if self.backup is None:
            return [manifest("DatabaseCluster", self.cluster, spec=spec)] if spec else []
        cluster = manifest("DatabaseCluster", self.cluster, spec={**spec, "backup": self.backup.spec})
        return [*self.backup.secrets, cluster, *self.backup.schedules]


def translate(
    cluster: str, variables: Mapping[str, str], *, from_files: bool, volume: str, gcs_key: str | None
) -> Translation:
    """Translate the variables. Raises Refused, naming the variable that is invalid or needs another one.

    Files that set no BACKUP_* variable leave the backups alone, while such an environment selects the defaults.
    """
    settings = Settings(variables)
    _check_names(settings, from_files=from_files)
    if from_files:
        _skip_unusable_azure(settings)
    has_backup = not from_files or not NAMES.isdisjoint(settings.given)
    has_replication = not replication.NAMES.isdisjoint(settings.given)
    if not has_backup and not has_replication:
        raise Refused(
            f"The files set none of the supported settings, which are {', '.join(_NAMES)}.", reason="NoSettings"
        )
    if not has_backup:
        unused = sorted(settings.given.keys() & (LOCAL_NAMES - _ONLY_LOCAL_NAMES))
        settings.notes.untranslated += [f"{name}: no other BACKUP_* setting is given." for name in unused]
    return Translation(
        cluster,
        backup.translate_backup(cluster, settings, volume=volume, gcs_key=gcs_key) if has_backup else None,
        replication.translate_replication(cluster, settings) if has_replication else {},
        settings.notes,
    )


def _skip_unusable_azure(settings: Settings) -> None:
    """A file's BACKUP_AZURE_* variables may belong to another program, so they never stop the import of the rest."""
    try:
        if read_azure(settings) is not None:
            return
    except Refused as error:
        settings.notes.untranslated.append(f"BACKUP_AZURE_* is ignored, so no backups are stored there: {error}")
    for name in settings.names("BACKUP_AZURE_"):
        del settings.given[name]


def _check_names(settings: Settings, *, from_files: bool) -> None:
    """List the unknown variables. Refuse a likely typing error, because a default would replace the intended value."""
    unknown = sorted(settings.given.keys() - set(_NAMES) - LOCAL_NAMES)
    unset = [name for name in _NAMES if name not in settings.given and not name.startswith("BACKUP_AZURE_")]
    refused = [
        name
        for name in unknown
        if (not from_files and name.startswith("BACKUP_"))
        or (from_files and difflib.get_close_matches(name, unset, cutoff=0.92))
    ]
    if refused:
        raise Refused(
            f"Unknown settings: {', '.join(refused)}. The supported settings are {', '.join(_NAMES)}.", reason="Unknown"
        )
    settings.notes.untranslated += [f"{name}: this setting is not known." for name in unknown]
    local = sorted(settings.given.keys() & _ONLY_LOCAL_NAMES)
    settings.notes.untranslated += [f"{name}: this setting applies only without Kubernetes." for name in local]
