"""Manage the Secrets that hold a cluster's backup encryption keys.

The operator generates a key only for stores on volumes, which share the fate of its Secret; see `bucket_key.py` for the
others. That key is kept when the cluster is deleted. If it disappears while backups depend on it, the operator does not
generate a replacement. Unreadable backups are data loss that an administrator must see, and a new key would hide it.
"""

from __future__ import annotations

import base64
import logging
from collections.abc import Iterable, Mapping
from dataclasses import replace

from matriarch.api.cluster.defaults import backup_key
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.backup.store import StoreLocation, read_key
from matriarch.decide.backup.encryption import (
    FOR_VOLUMES,
    KEY_MISSING,
    KeyDependency,
    default_secret_name,
    is_marked_saved,
    missing_key_message,
)
from matriarch.decide.jobs import JobDependency, Phase
from matriarch.decide.objects import labels_of, secret_data, status_of
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import ApiError, Conflict, Forbidden, Invalid, WebhookUnavailable
from matriarch.repository.crypto.keys import PASSPHRASE, Kek, PassphraseKey
from matriarch.resources.jobs.job import labels
from matriarch.resources.names import BACKUP_OF_LABEL, KEPT
from matriarch.resources.store_secrets import KEY

KEY_ID = "matriarch.dev/key-id"

log = logging.getLogger(__name__)


def find_dependent_backup(secret: str, backups: Iterable[Object]) -> str | None:
    """Return the name of a Backup that was started with the key in this Secret, if there is one."""
    for backup in backups:
        status = status_of(backup)
        if (status.get("keySecret") or {}).get("name") == secret and status.get("backupName"):
            return str(backup["metadata"]["name"])
    return None


def needs(backups: Iterable[Object]) -> list[KeyDependency]:
    """Return the Secret that each complete, encrypted Backup depends on."""
    dependencies = []
    for backup in backups:
        status = status_of(backup)
        secret = (status.get("keySecret") or {}).get("name")
        if secret and status.get("phase") == Phase.COMPLETE:
            dependencies.append(KeyDependency(backup["metadata"]["name"], secret))
    return dependencies


def usable_secrets(secrets: Mapping[str, Object | None]) -> frozenset[str]:
    """Return the names of the Secrets that exist, are not empty and are not being deleted."""
    existing = set()
    for name, secret in secrets.items():
        if secret is not None and secret.get("data") and not secret["metadata"].get("deletionTimestamp"):
            existing.add(name)
    return frozenset(existing)


async def ids(kube: Kube, namespace: str, backups: Iterable[Object], current: Mapping[str, str]) -> frozenset[str]:
    """Return the ids of the keys in those Secrets that the Backups refer to and that still exist.

    `current` names each store's key Secret. Only a Job can match a passphrase with a backup, because the salt is in the
    store, and Jobs test only the current key. An earlier Secret with a passphrase is assumed to be unchanged.
    """
    labels_by_entry: dict[tuple[str, str], str | None] = {}
    key_ids = set()
    for backup in backups:
        status = status_of(backup)
        ref = status.get("keySecret") or {}
        if not ref.get("name"):
            continue
        entry = (ref["name"], ref.get("key") or KEY)
        if entry not in labels_by_entry:
            labels_by_entry[entry] = fingerprint(await kube.get("Secret", namespace, entry[0]), entry[1])
        if labels_by_entry[entry] != PASSPHRASE:
            key_ids.add(labels_by_entry[entry])
        elif current.get((status.get("store") or {}).get("name", "")) != ref["name"]:
            key_ids.add(status.get("keyId"))
    return frozenset(key for key in key_ids if key is not None)


async def ensure(
    kube: Kube, namespace: str, cluster: str, locations: Iterable[StoreLocation], backups: Iterable[Object]
) -> None:
    """Generate the cluster's default key if only volumes use it, and no Backup depends on an earlier one."""
    name = default_secret_name(cluster)
    stores = [place.store for place in locations if place.key and (place.key.name, place.key.key) == (name, KEY)]
    if not stores:
        return
    if (existing := await kube.get("Secret", namespace, name)) is not None:
        await protect_from_pruning(kube, existing, labels(cluster, "key"))
        return
    if any(store.local is None for store in stores) or find_dependent_backup(name, backups):
        return
    key = Kek.generate()
    metadata = {
        "name": name,
        "namespace": namespace,
        "labels": labels(cluster, "key"),
        "annotations": {KEY_ID: key.id, FOR_VOLUMES: "true", **KEPT},
    }
    data = secret_data({KEY: base64.b64encode(key.secret).decode()})
    try:
        await kube.create({"kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data})
    except Conflict:
        return  # another controller replica created the key first
    log.info("generated encryption key %s for the backups of %s/%s", key.id, namespace, cluster)


async def inherit(kube: Kube, copy: Object, source: DatabaseCluster | None, restored: StoreLocation | None) -> None:
    """Name the source's key in the manifest of a Restore's new cluster, unless that has a key of its own."""
    settings = copy["spec"].get("backup") or {}
    if settings.get("encryption") or all("encryption" in store for store in settings.get("stores", ())):
        return
    key = restored.key if restored is not None else None
    if source is not None and source.spec.backup is not None:
        shared = [store for store in source.spec.backup.stores if store.encryption is None]
        key = backup_key(source.name, source.spec.backup, shared[0]) if shared else key
    own = default_secret_name(copy["metadata"]["name"])
    if key is not None and await kube.get("Secret", copy["metadata"]["namespace"], own) is None:
        encryption = {"keySecret": key.model_dump(by_alias=True, exclude_none=True)}
        copy["spec"]["backup"] = {**settings, "encryption": encryption}


async def protect_from_pruning(kube: Kube, existing: Object, ours: Mapping[str, str]) -> ApiError | None:
    """Add the annotations that prevent pruning to an object that an earlier operator version created without them.

    `ours` holds the labels that identify the object as the operator's. If a policy or a webhook rejects the patch, the
    error is returned instead of raised, because nothing depends on the patch.
    """
    metadata = existing["metadata"]
    annotations = (metadata.get("annotations") or {}).items()
    if (metadata.get("labels") or {}).items() >= ours.items() and not annotations >= KEPT.items():
        change = {"metadata": {"annotations": KEPT}}
        try:
            await kube.patch(existing["kind"], metadata["namespace"], metadata["name"], change)
        except (Forbidden, Invalid, WebhookUnavailable) as e:
            return e
    return None


def explain_missing_key(
    needs: tuple[JobDependency, ...], location: StoreLocation, namespace: str, backups: Iterable[Object]
) -> tuple[JobDependency, ...]:
    """Say how to provide the default key, if it is missing. That is `KeyLost` if backups depend on it."""
    key = location.key
    if key is None or key.name != default_secret_name(location.cluster):
        return needs
    if (holder := find_dependent_backup(key.name, backups)) is not None:
        reason = "KeyLost"
        problem = (
            f"Secret {key.name} is missing, and backups such as Backup {holder} cannot be decrypted without "
            "its key. Restore the Secret from your copy. Without a copy, those backups are lost: delete their "
            "Backup resources to start again with a new key."
        )
    else:
        reason = KEY_MISSING
        problem = missing_key_message(key.name, key.key, namespace)
    return tuple(
        replace(need, found=frozenset(need.keys), problem=problem, reason=reason)
        if need.name == key.name and need.found is None
        else need
        for need in needs
    )


def fingerprint(secret: Object | None, entry: str | None) -> str | None:
    """Return the key's public id, or `passphrase` for a passphrase, which has none."""
    if (key := read_key(secret, entry)) is None:
        return None
    return PASSPHRASE if isinstance(key, PassphraseKey) else key.id


async def is_saved(kube: Kube, secret: Object | None) -> bool | None:
    """Return whether a user holds a generated key: it is marked as saved, or its cluster's spec names it.

    Return None for any other key. The spec of a copy or a member does not count, because the operator wrote it.
    """
    if secret is None or (cluster := labels_of(secret).get(BACKUP_OF_LABEL)) is None:
        return None
    if is_marked_saved(secret):
        return True
    metadata = secret["metadata"]
    owner = await kube.get("DatabaseCluster", metadata["namespace"], cluster)
    settings = (owner or {}).get("spec", {}).get("backup", {})
    named = [part.get("encryption", {}).get("keySecret", {}) for part in (settings, *settings.get("stores", ()))]
    return None if any(key.get("name") == metadata["name"] for key in named) else False
