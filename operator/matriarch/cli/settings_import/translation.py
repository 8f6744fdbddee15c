"""Translate a set of variables into manifests and notes. Pure: the command reads the files and applies the result."""

from __future__ import annotations

import difflib
from collections.abc import Mapping
from dataclasses import dataclass

from matriarch.cli.settings_import import backup, replication
from matriarch.cli.settings_import.settings import Notes, Object, Settings, manifest
from matriarch.common.errors import Refused

_NAMES = sorted(backup.NAMES | replication.NAMES)


@dataclass(frozen=True, slots=True)
class Translation:
    cluster: str
    backup: backup.BackupResources | None
    replication: Object  # fields of the cluster's spec
    notes: Notes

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
    has_backup = not from_files or not backup.NAMES.isdisjoint(settings.given)
    has_replication = not replication.NAMES.isdisjoint(settings.given)
    if not has_backup and not has_replication:
        raise Refused(
            f"The files set none of the supported settings, which are {', '.join(_NAMES)}.", reason="NoSettings"
        )
    return Translation(
        cluster,
        backup.translate_backup(cluster, settings, volume=volume, gcs_key=gcs_key) if has_backup else None,
        replication.translate_replication(cluster, settings) if has_replication else {},
        settings.notes,
    )


def _check_names(settings: Settings, *, from_files: bool) -> None:
    """List the unknown variables. Refuse a likely typing error, because a default would replace the intended value."""
    unknown = sorted(settings.given.keys() - set(_NAMES))
    refused = [
        name
        for name in unknown
        if (not from_files and name.startswith("BACKUP_"))
        or (from_files and difflib.get_close_matches(name, set(_NAMES) - settings.given.keys(), cutoff=0.92))
    ]
    if refused:
        raise Refused(
            f"Unknown settings: {', '.join(refused)}. The supported settings are {', '.join(_NAMES)}.", reason="Unknown"
        )
    settings.notes.untranslated += [f"{name}: this setting is not known." for name in unknown]
