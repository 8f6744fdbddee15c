"""Work with a backup store and its encryption key.

This module derives the objects that must exist before a Job can use the store, the store's part of the Job's payload,
the Job's mounts, and the address that a status records.
"""

from __future__ import annotations

import base64
import binascii
from dataclasses import dataclass, replace

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import BackupStore, EncryptionKeyRef, LocalStore
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.store_kinds import BUCKET_KINDS, LOCAL_PATH
from matriarch.decide.backup.encryption import volume_key_problem
from matriarch.decide.backup.store_access import choose_store
from matriarch.decide.jobs import JobDependency, check_dependencies
from matriarch.decide.objects import labels_of, without_none
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Kube, Object
from matriarch.repository import spec as repository_spec
from matriarch.repository.crypto.keys import Kek, PublicKey
from matriarch.resources import names
from matriarch.resources.store_secrets import KEY, KEY_FILE, SecretFiles, files_of


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreLocation:
    """One cluster's folder in one store, and the key that its backups are encrypted with."""

    store: BackupStore
    folder: str
    """The path below the store's prefix, such as `prod/orders-7412345678901234567`. Empty only until it is known."""
    key: EncryptionKeyRef | None
    """None if the backups are not encrypted."""
    cluster: str
    """The cluster that the store belongs to. It is part of the name of an operator-created claim."""
    as_of: str | None = None
    """If set, read the bucket's contents as they were at this time."""
    earlier: tuple[EncryptionKeyRef, ...] = ()
    """Other keys that can decrypt objects in this location, if their Secrets still exist."""
    refusal: Verdict | None = None
    """Why no Job may use these settings."""


def location_of(backup: Backup) -> StoreLocation | None:
    """Return where a Backup was written. Its credentials may be outdated, so Jobs that read it use `locate`."""
    status = backup.status
    if status.store is None:
        return None
    return StoreLocation(
        store=status.store, folder=status.folder or "", key=status.key_secret, cluster=backup.spec.cluster
    )


def present_location(
    backup: Backup, cluster: DatabaseCluster | None, *, secrets_exist: bool = True
) -> StoreLocation | None:
    """Return a Backup's location with the cluster's present settings for its bucket. See `choose_store`."""
    recorded = location_of(backup)
    if recorded is None or cluster is None or cluster.spec.backup is None:
        return recorded
    stores = [_manifest(store) for store in cluster.spec.backup.stores]
    chosen = choose_store(_manifest(recorded.store), stores, secrets_exist=secrets_exist)
    if isinstance(chosen, Verdict):
        return replace(recorded, refusal=chosen)
    return replace(recorded, store=BackupStore.model_validate(chosen))


async def locate(kube: Kube, backup: Backup, cluster: DatabaseCluster | None) -> StoreLocation | None:
    """Like `present_location`, but also follow a store to its new endpoint once the recorded Secrets are gone."""
    location = present_location(backup, cluster)
    fallback = present_location(backup, cluster, secrets_exist=False)
    if location is None or location == fallback:
        return location
    missing = await missing_prerequisite(kube, backup.metadata.namespace, replace(location, key=None), deleting=False)
    return fallback if missing else location


def _manifest(store: BackupStore) -> Object:
    return store.model_dump(by_alias=True, exclude_none=True)


def _require_usable(location: StoreLocation) -> None:
    if location.refusal is not None:
        raise Refused(location.refusal.message, reason=location.refusal.reason)


def with_archive(place: StoreLocation, cluster: DatabaseCluster | None) -> StoreLocation:
    """Add the cluster's other archive keys to a location, so that a Job can read WAL across a key change."""
    if cluster is None or place.key is None or cluster.spec.backup is None:
        return place
    asked = cluster.spec.backup.wal_archive
    if asked is not None and asked.enabled is not False and asked.store not in (None, place.store.name):
        # The archive is configured for another store. A disabled archive, or one that stays in the store where it
        # began, could still be here.
        return place
    return with_archive_keys(place, cluster)


def with_archive_keys(place: StoreLocation, cluster: DatabaseCluster | None) -> StoreLocation:
    """Like `with_archive`, for a location that is known to hold the archive."""
    if cluster is None or place.key is None:
        return place
    return replace(place, earlier=tuple(key for key in cluster.status.archive_keys or () if key != place.key))


def claim_name(location: StoreLocation) -> str:
    """Return the name of a local store's PersistentVolumeClaim, whether user-supplied or operator-created."""
    local = location.store.local
    if local is None:
        raise ValueError(f"store {location.store.name} is not local")
    return local.claim_name or f"{location.cluster}-store-{location.store.name}"


def spec(place: StoreLocation) -> repository_spec.StoreSpec:
    """Return the store settings for a Job's payload."""
    settings = place.store.bucket or repository_spec.LocalStore(path=LOCAL_PATH)
    if isinstance(settings, repository_spec.S3Store):
        settings = replace(settings, as_of=place.as_of)
    return repository_spec.StoreSpec.of(settings).below(place.folder)


def restore_source(location: StoreLocation, method: str | None, backup_id: str | None) -> Object:
    """Return the `source` of a Restore that reads from this location."""
    _require_usable(location)
    bucket = location.store.model_dump(by_alias=True, exclude_none=True, include=set(BUCKET_KINDS))
    key = location.key.model_dump(by_alias=True, exclude_none=True) if location.key else None
    fields = {
        "cluster": location.folder,
        "method": method,
        "backupId": backup_id,
        "keySecret": key,
        "asOf": location.as_of,
    }
    return {"store": (bucket or {"local": {"claimName": claim_name(location)}}) | without_none(fields)}


def address(place: StoreLocation) -> str:
    """Return a string that uniquely identifies the location by its bucket or claim and its folder."""
    if (bucket := spec(place).bucket) is not None:
        return bucket.url + (f" at {bucket.endpoint.rstrip('/')}" if bucket.endpoint else "")
    return f"{claim_name(place)}:/{place.folder}"


def key_names(location: StoreLocation) -> tuple[str, ...]:
    """Return the names of the files in a Job's key folder."""
    return (KEY_FILE,) if location.key is not None else ()


def lock_advice(store: BackupStore, days: int, what: str) -> str:
    """Return a warning if the store's object lock expires before `what` ends, otherwise an empty string."""
    lock = store.s3.object_lock if store.s3 is not None else None
    if lock is None or lock.days >= days:
        return ""
    return (
        f"The object lock of store {store.name} ends after {lock.days} days, but {what} ends after {days}: in "
        "between, data that is still needed can be deleted. Raise objectLock.days."
    )


def store_files(place: StoreLocation, *, deleting: bool = False) -> tuple[SecretFiles, ...]:
    """Return the store's credential files for a Job to mount. `deleting` selects those for a Job that deletes."""
    _require_usable(place)
    return files_of(place.store, deleting=deleting)


async def match_spelling(kube: Kube, namespace: str, mounts: tuple[SecretFiles, ...]) -> tuple[SecretFiles, ...]:
    """Return the mounts with their keys spelled as in the Secrets. The file names stay, so any image can read them."""
    matched = []
    for files in mounts:
        secret = await kube.get("Secret", namespace, files.secret) if files.alternatives else None
        matched.append(files.spelled_as(_entries(secret)))
    return tuple(matched)


def has_delete_credentials(location: StoreLocation) -> bool:
    """Return whether the store has separate credentials for deletion."""
    return location.store.s3 is not None and location.store.s3.delete_credentials is not None


def claim(place: StoreLocation) -> str | None:
    """Return the name of the claim that a Job mounts, or None if the store is not local."""
    return claim_name(place) if place.store.local is not None else None


async def needs(
    kube: Kube, namespace: str, place: StoreLocation, *, deleting: bool = False
) -> tuple[JobDependency, ...]:
    """Return the Secrets and the claim that a Job needs in order to start, each with its current state.

    `deleting` selects the credentials for a Job that deletes.
    """
    if (refusal := place.refusal) is not None:
        unusable = JobDependency(kind="Secret", name="", holds="", found=frozenset())
        return (replace(unusable, problem=refusal.message, reason=refusal.reason),)
    dependencies: list[JobDependency] = []
    name = place.store.name
    for files in store_files(place, deleting=deleting):
        there = await kube.get("Secret", namespace, files.secret)
        purpose = "CA" if "ca.crt" in files.files.values() else "credentials"
        keys = tuple(files.spelled_as(_entries(there)).files)
        need = _secret(files.secret, f"the {purpose} of store {name}", keys, there)
        if purpose == "credentials" and _is_cluster_secret(there):
            need = replace(
                need, problem=f"Secret {files.secret} belongs to a cluster: use a Secret that holds only {need.holds}."
            )
        dependencies.append(need)
    if place.store.local is not None:
        desired = claim_name(place)
        there = await kube.get("PersistentVolumeClaim", namespace, desired)
        dependencies.append(
            JobDependency(
                kind="PersistentVolumeClaim",
                name=desired,
                holds=f"the backups of store {name}",
                found=None if there is None else frozenset(),
            )
        )
    if place.key is not None:
        secret = await kube.get("Secret", namespace, place.key.name)
        entry = place.key.key or KEY
        need = _secret(place.key.name, "the backup encryption key", (entry,), secret)
        if secret is not None and place.store.local is None:
            need = replace(need, problem=volume_key_problem(secret))
        dependencies.append(_with_key_problem(need, entry, secret))
    return tuple(dependencies)


async def can_decrypt(kube: Kube, namespace: str, location: StoreLocation) -> bool:
    """Return whether the location's key can decrypt what it encrypts, which is false only for a public key.

    A missing or invalid key does not count as a public key.
    """
    if location.key is None:
        return True
    secret = await kube.get("Secret", namespace, location.key.name)
    return not isinstance(read_key(secret, location.key.key), PublicKey)


async def missing_prerequisite(kube: Kube, namespace: str, location: StoreLocation, *, deleting: bool = True) -> str:
    """Return a sentence that names a Job's missing prerequisite, or an empty string if none is missing.

    The Pod's own status only reports that its container is being created.
    """
    missing = check_dependencies(await needs(kube, namespace, location, deleting=deleting))
    return missing.message if missing else ""


def read_key(secret: Object | None, entry: str | None) -> Kek | None:
    """Return the key in a Secret, or None if it is missing or invalid. This never runs a key derivation."""
    try:
        return Kek.parse(_value(secret, entry or KEY), origin="")
    except (MatriarchError, KeyError, binascii.Error):
        return None


def desired_claim(place: StoreLocation, namespace: str, labels: dict[str, str]) -> Object | None:
    """Return the manifest of a local store's claim, if the operator creates it.

    The claim has no owner reference, because backups outlive the cluster.
    """
    local: LocalStore | None = place.store.local
    if local is None or local.size is None:
        return None
    volume: Object = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": local.size}}}
    if local.storage_class_name is not None:
        volume["storageClassName"] = local.storage_class_name
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {
            "name": claim_name(place),
            "namespace": namespace,
            "labels": labels,
            "annotations": dict(names.KEPT),
        },
        "spec": volume,
    }


def _is_cluster_secret(secret: Object | None) -> bool:
    """Return whether the Secret is a cluster's own, and so holds a password, a private key or the backup key.

    Such a Secret must not serve as store credentials, which are sent to the store's endpoint regardless of who runs it.
    """
    labels = labels_of(secret)
    return bool(labels.get(names.CLUSTER_LABEL) or labels.get(names.BACKUP_OF_LABEL))


def _entries(secret: Object | None) -> frozenset[str]:
    """Return the keys that have a value."""
    return frozenset(key for key, value in ((secret or {}).get("data") or {}).items() if value)


def _secret(name: str, holds: str, keys: tuple[str, ...], existing: Object | None) -> JobDependency:
    entries = None if existing is None else _entries(existing)
    return JobDependency(kind="Secret", name=name, holds=holds, keys=keys, found=entries)


def _with_key_problem(need: JobDependency, entry: str, secret: Object | None) -> JobDependency:
    if need.found is None or entry not in need.found:
        return need
    try:
        Kek.parse(_value(secret, entry), origin=f"Key {entry} of Secret {need.name}")
    except (MatriarchError, binascii.Error) as error:
        return replace(need, problem=str(error))
    return need


def _value(secret: Object | None, entry: str) -> bytes:
    return base64.b64decode(((secret or {}).get("data") or {})[entry])
