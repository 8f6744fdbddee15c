"""Manage the backup encryption key that the operator generates for a cluster.

The key is generated once, and is kept when the cluster is deleted. If it disappears while backups depend on it, the
operator does not generate a replacement. Unreadable backups are data loss that an administrator must see, and a new key
would hide it.
"""

from __future__ import annotations

import base64
import logging
from collections.abc import Iterable, Mapping
from dataclasses import replace

from matriarch.controller.backup.store import StoreLocation, read_key
from matriarch.decide.backup.encryption import SAVED, KeyDependency
from matriarch.decide.jobs import JobDependency, Phase
from matriarch.decide.objects import annotations_of, secret_data, status_of
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import ApiError, Conflict, Forbidden, Invalid, WebhookUnavailable
from matriarch.repository.crypto.keys import PASSPHRASE, Kek, PassphraseKey
from matriarch.resources.jobs.job import labels
from matriarch.resources.names import KEPT
from matriarch.resources.store_secrets import KEY

KEY_ID = "matriarch.dev/key-id"

log = logging.getLogger(__name__)


def generated_secret_name(cluster: str) -> str:
    """Return the name of the Secret that holds the cluster's generated key."""
    return f"{cluster}-backup-key"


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


async def existing_secrets(kube: Kube, namespace: str, needed: Iterable[KeyDependency]) -> frozenset[str]:
    """Return the names of the needed Secrets that exist, are not empty and are not being deleted."""
    existing = set()
    for name in {need.secret for need in needed}:
        secret = await kube.get("Secret", namespace, name)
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


async def ensure(kube: Kube, namespace: str, cluster: str, location: StoreLocation, backups: Iterable[Object]) -> None:
    """Generate the key if the operator manages it and no Backup depends on an earlier one.

    A Secret with a user-chosen name must be created by the user.
    """
    if location.key is None or location.key.name != generated_secret_name(cluster) or (location.key.key or KEY) != KEY:
        return
    existing = await kube.get("Secret", namespace, location.key.name)
    if existing is not None:
        await protect_from_pruning(kube, existing, labels(cluster, "key"))
    if existing is not None or find_dependent_backup(location.key.name, backups):
        return
    key = Kek.generate()
    metadata = {
        "name": location.key.name,
        "namespace": namespace,
        "labels": labels(cluster, "key"),
        "annotations": {KEY_ID: key.id, **KEPT},
    }
    data = secret_data({KEY: base64.b64encode(key.secret).decode()})
    try:
        await kube.create({"kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data})
    except Conflict:
        return  # another controller replica created the key first
    log.info("generated encryption key %s for the backups of %s/%s", key.id, namespace, cluster)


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


def report_lost_key(
    needs: tuple[JobDependency, ...], location: StoreLocation, cluster: str, backups: Iterable[Object]
) -> tuple[JobDependency, ...]:
    """Report a missing generated key as `KeyLost` if backups depend on it, with a message that explains the risk."""
    if location.key is None or location.key.name != generated_secret_name(cluster):
        return needs
    holder = find_dependent_backup(location.key.name, backups)
    if holder is None:
        return needs
    lost = (
        f"Secret {location.key.name} is missing, and backups such as Backup {holder} cannot be decrypted without "
        "its key. Restore the Secret from your copy. Without a copy, those backups are lost: delete their "
        "Backup resources, and a new key is generated."
    )
    return tuple(
        replace(need, found=frozenset(need.keys), problem=lost, reason="KeyLost")
        if need.name == location.key.name and need.found is None
        else need
        for need in needs
    )


def fingerprint(secret: Object | None, entry: str | None) -> str | None:
    """Return the key's public id, or `passphrase` for a passphrase, which has none."""
    if (key := read_key(secret, entry)) is None:
        return None
    return PASSPHRASE if isinstance(key, PassphraseKey) else key.id


def is_marked_saved(secret: Object | None) -> bool:
    """Return whether a user has annotated the Secret to confirm that a copy of the key is kept elsewhere."""
    return annotations_of(secret).get(SAVED, "").lower() in ("true", "yes")
