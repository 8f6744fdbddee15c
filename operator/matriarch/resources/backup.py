"""Build a Backup that the operator requests. It has no owner, so it outlives whatever asked for it."""

from __future__ import annotations

from matriarch.decide.backup.record import SCHEDULE_LABEL
from matriarch.decide.objects import without_none
from matriarch.resources.blueprint import Object
from matriarch.resources.names import BACKUP_OF_LABEL

SCHEDULED_FOR = "matriarch.dev/scheduled-for"
RESTORE = "matriarch.dev/restore"
"""The annotation on a safety Backup that holds the name of its Restore."""
MIGRATION = "matriarch.dev/migration"
"""The annotation on the Backup before a deploy that holds the name of its Migration."""
INCREMENTAL_ONLY = "matriarch.dev/incremental-only"
"""The annotation on a Backup that fails instead of falling back to a full backup."""


def backup_resource(
    namespace: str, name: str, spec: Object, annotations: Object | None = None, schedule: str | None = None
) -> Object:
    """Fields of `spec` that are None are left out. The retention of `schedule` applies to the backup."""
    labels = without_none({BACKUP_OF_LABEL: spec["cluster"], SCHEDULE_LABEL: schedule})
    metadata = {"name": name, "namespace": namespace, "labels": labels, "annotations": annotations}
    return {"kind": "Backup", "metadata": without_none(metadata), "spec": without_none(spec)}
