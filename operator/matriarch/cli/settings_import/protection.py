"""Give imported backups continuous protection, and state how much a failure can then lose. Pure.

The settings describe only scheduled backups, which lose up to a whole interval. A bucket can do better.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from matriarch.cli.settings_import.backup import BackupResources
from matriarch.cli.settings_import.manifests import Object, manifest
from matriarch.common.progress import duration
from matriarch.settings.backup import longest_interval

_ONE_PRIMARY = ("primary-replica", "master-slave")
_DEFAULT_SYNC_MILLISECONDS = 30_000
_DEFAULT_WINDOW_DAYS = 30  # of a WAL archive


@dataclass(frozen=True, slots=True)
class Protection:
    resources: BackupResources
    rpo: str  # a sentence


def protect(cluster: str, resources: BackupResources, spec: Mapping[str, Any], archive_store: str = "") -> Protection:
    """`spec` is that of the cluster, as far as it is known. `archive_store` is where it already archives."""
    schedule = resources.schedules[0]["spec"]
    scheduled = f"up to {longest_interval(schedule['cron'])}, the time between two backups."
    if spec.get("engine") == "sqlite":
        return _protect_sqlite(resources, spec, scheduled, archive_store)
    own_archive = spec.get("backup", {}).get("walArchive") or {}
    if own_archive.get("enabled") is False:
        return Protection(resources, f"{scheduled} The cluster's spec.backup.walArchive is disabled.")
    buckets = [store["name"] for store in resources.spec["stores"] if "local" not in store]
    archive_store = own_archive.get("store") or archive_store
    if not archive_store and "walArchive" in spec.get("backup", {}):
        archive_store = spec["backup"]["stores"][0]["name"]
    if archive_store and archive_store not in (store["name"] for store in resources.spec["stores"]):
        # Moving an archive would end its recovery window.
        return Protection(resources, f"about a minute, since the cluster keeps its WAL archive in {archive_store}.")
    if not resources.is_continuous:
        return Protection(resources, f"{scheduled} BACKUP_CONTINUOUS is off.")
    if not buckets:
        return Protection(resources, f"{scheduled} With a bucket, it would be about a minute.")

    store = archive_store if archive_store in buckets else buckets[0]
    days = schedule["retention"]["days"]
    if archive_store:  # A shorter window would delete WAL that the cluster keeps today.
        days = max(days, own_archive.get("recoveryWindowDays", _DEFAULT_WINDOW_DAYS))
    archive = {"store": store, "recoveryWindowDays": days}
    schedules = list(resources.schedules)
    # The Backups of writers and shards are always physical.
    if spec.get("replication", {}).get("mode", "primary-replica") in _ONE_PRIMARY:
        schedules.append(_base_backups(cluster, schedule, store))
    protected = replace(resources, spec={**resources.spec, "walArchive": archive}, schedules=schedules)
    return Protection(protected, f"about a minute, once the first physical backup to the store {store} is complete.")


def _protect_sqlite(resources: BackupResources, spec: Mapping[str, Any], scheduled: str, ships_to: str) -> Protection:
    milliseconds = spec.get("replication", {}).get("syncIntervalMilliseconds", _DEFAULT_SYNC_MILLISECONDS)
    shipped = f"about {duration(milliseconds / 1000)}, the sync interval, or more for a large file."
    stores = resources.spec["stores"]
    if (own := spec.get("backup", {}).get("shipping")) is not None:
        # Server-side apply would remove the fields that an earlier import set, unless they are repeated.
        is_imported = own.get("method") == "pages" and own.get("store") in (store["name"] for store in stores)
        kept = {"shipping": {"method": "pages", "store": own["store"]}} if is_imported else {}
        return Protection(replace(resources, spec={**resources.spec, **kept}), shipped)
    if not resources.is_continuous:  # A new cluster would otherwise ship to the bucket.
        disabled = replace(resources, spec={**resources.spec, "walArchive": {"enabled": False}})
        return Protection(disabled, f"{scheduled} BACKUP_CONTINUOUS is off.")
    # Moving the changes that a cluster ships by default would end their recovery window.
    bucket = ships_to or next((store["name"] for store in stores if "local" not in store), None)
    if bucket is None:
        return Protection(resources, f"{scheduled} Add a bucket, or set spec.backup.shipping, to lose less.")
    shipping = {"method": "pages", "store": bucket}
    return Protection(replace(resources, spec={**resources.spec, "shipping": shipping}), shipped)


def _base_backups(cluster: str, schedule: Object, store: str) -> Object:
    spec = {**schedule, "store": store, "method": "physical", "incremental": {}}
    spec["retention"] = dict(schedule["retention"])  # YAML would write a shared object as an alias.
    return manifest("BackupSchedule", f"{cluster}-{store}-physical", spec=spec)
