"""Restore from the earlier versions in a bucket whose backups an attacker has deleted or overwritten. Pure."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.decide.backup.encryption import default_secret_name
from matriarch.decide.backup.record import newest_backup
from matriarch.decide.backup.recoverable import archive_store
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.objects import Manifest, status_of
from matriarch.decide.recover.diagnosis import Diagnosis

_VERSION_PRECISION = timedelta(seconds=1)  # A bucket may round the time of a version down.


def time_before_attack(before: datetime) -> datetime:
    """Return a time at which the bucket was untouched, and had no commit of the attack."""
    return before - _VERSION_PRECISION


def read_as_of(store: dict[str, Any], as_of: datetime) -> dict[str, Any]:
    return {**store, "asOf": f"{as_of.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"}


def bucket_source(diagnosis: Diagnosis, before: datetime) -> dict[str, Any] | None:
    """Return a Restore's `source.store` for the S3 bucket that had the cluster's data at `before`.

    A Backup records the bucket, the folder and the key, even if it no longer counts as good. The archive's bucket comes
    first, because it has the latest data. Without such a Backup, the cluster's present archive is read.
    """
    in_s3 = [b for b in diagnosis.backups if b.is_complete and "s3" in b.status.get("store", {})]
    earlier = [backup for backup in in_s3 if backup.finished_at is not None and backup.finished_at <= before]
    backup = newest_backup(b for b in earlier if b.is_physical) or newest_backup(earlier)
    if backup is None:
        return diagnosis.cluster.archive_source if diagnosis.cluster else None
    status = backup.status
    key = {"keySecret": status["keySecret"]} if "keySecret" in status else {}
    return {"s3": status["store"]["s3"], "cluster": status["folder"], **key}


def archive_source(cluster: Manifest) -> dict[str, Any] | None:
    """Return a Restore's `source.store` for the cluster's WAL archive, if that is in an S3 bucket."""
    status = status_of(cluster)
    backup = cluster["spec"].get("backup") or {}
    store: Manifest = next((each for each in backup.get("stores", ()) if each["name"] == archive_store(status)), {})
    if "s3" not in store or not status.get("systemIdentifier"):
        return None
    name = cluster["metadata"]["name"]
    folder = cluster_folder(cluster["metadata"]["namespace"], name, status["systemIdentifier"])
    encryption = store.get("encryption") or backup.get("encryption") or {}
    if "disabled" in encryption:
        return {"s3": store["s3"], "cluster": folder}
    key = encryption.get("keySecret") or {"name": default_secret_name(name)}
    return {"s3": store["s3"], "cluster": folder, "keySecret": key}
