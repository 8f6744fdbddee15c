"""Build what instances need to archive WAL, and to read another site's archive.

The store's location goes into the agents' configuration, and its credentials and encryption key are mounted as files.
The mounts are optional, so that a missing Secret stops only archiving, which reports the error, and not PostgreSQL.
"""

from __future__ import annotations

from matriarch.api.backup.stores import BackupStore, EncryptionKeyRef
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.store_secrets import (
    CA,
    KEY_FILE,
    files_of,
    identity_labels,
    key_files,
    projected_volume,
)

STORE_PATH = "/etc/matriarch/archive-store"
KEY_PATH = "/etc/matriarch/archive-key"
SOURCE_STORE_PATH = "/etc/matriarch/source-store"
SOURCE_KEY_PATH = "/etc/matriarch/source-key"
KEYS_KEPT = 4
"""The number of encryption keys kept for an archive, including the current one."""


def keys(blueprint: Blueprint) -> tuple[EncryptionKeyRef, ...]:
    """Return the archive's current key, followed by the earlier keys needed to compare and replay older WAL.

    The status stores the list. It is read before Pods are created and written afterwards, so a controller that crashes
    in between computes the same list again.
    """
    desired = blueprint.defaults.wal_archive
    previous = tuple(blueprint.cluster.status.archive_keys or ())
    key = blueprint.defaults.backup_keys[desired.name] if desired is not None else None
    if key is None:
        return previous
    earlier = [old for old in previous if old != key]
    return (key, *earlier)[:KEYS_KEPT]


def document(blueprint: Blueprint) -> Object | None:
    """Return the archive section of the agents' `cluster.json`, or None if archiving is not active."""
    desired = blueprint.defaults.wal_archive
    if desired is None or desired.waits:
        return None
    section = {
        "name": desired.name,
        **_store_document(desired.store),
        "keys": [KEY_FILE] if blueprint.defaults.backup_keys[desired.name] is not None else [],
        "max_rate": desired.max_rate,
    }
    if desired.conditional_writes_optional:
        section["conditional_writes_optional"] = True
    return section


def source_document(blueprint: Blueprint) -> Object | None:
    """Return the same section for the archive that a replica cluster follows.

    `prefix` includes the source cluster's own directory in the store.
    """
    archive = blueprint.defaults.replica.archive if blueprint.defaults.replica is not None else None
    if archive is None:
        return None
    store = _store_document(archive.store)
    store["prefix"] = "/".join(part for part in (store["prefix"], archive.folder) if part)
    return {**store, "keys": [KEY_FILE] if archive.key_secret is not None else []}


def _credentials(store: BackupStore) -> list[Object]:
    """List the files that the archiver must find, so that it can name a missing key."""
    return [
        {"file": file, "secret": mount.secret, "keys": list(mount.spellings(key))}
        for mount in files_of(store)
        for key, file in mount.files.items()
        if file != CA
    ]


def _store_document(store: BackupStore) -> Object:
    bucket = store.bucket
    assert bucket is not None  # guaranteed by the resource's validation rules
    return bucket.to_document() | {"credentials": _credentials(store)}


def pod_labels(blueprint: Blueprint) -> dict[str, str]:
    """Return the labels for the cloud identity of both archives."""
    archives = (
        blueprint.defaults.wal_archive,
        blueprint.defaults.replica.archive if blueprint.defaults.replica is not None else None,
    )
    labels: dict[str, str] = {}
    for archive in archives:
        if archive is not None:
            labels |= identity_labels(archive.store)
    return labels


def mounts(blueprint: Blueprint) -> list[Object]:
    paths = {
        "archive-store": STORE_PATH,
        "archive-key": KEY_PATH,
        "source-store": SOURCE_STORE_PATH,
        "source-key": SOURCE_KEY_PATH,
    }
    return [
        {"name": volume["name"], "mountPath": paths[volume["name"]], "readOnly": True} for volume in volumes(blueprint)
    ]


def volumes(blueprint: Blueprint) -> list[Object]:
    defaults = blueprint.defaults
    result = []
    if defaults.wal_archive is not None:
        archive_keys = keys(blueprint) if defaults.backup_keys[defaults.wal_archive.name] is not None else ()
        result += _secret_volumes("archive", defaults.wal_archive.store, archive_keys)
    if defaults.replica is not None and (source := defaults.replica.archive) is not None:
        secret = source.key_secret
        source_keys = () if secret is None else (EncryptionKeyRef(name=secret, key=source.key),)
        result += _secret_volumes("source", source.store, source_keys)
    return result


def is_mounted(blueprint: Blueprint, pod: Object) -> bool:
    """Return whether an existing Pod has the Secrets with which the cluster archives now."""
    mounted = {volume["name"]: volume.get("projected") for volume in pod["spec"].get("volumes") or ()}
    desired = [volume for volume in volumes(blueprint) if volume["name"].startswith("archive-")]
    return all(mounted.get(volume["name"]) == volume["projected"] for volume in desired)


def _secret_volumes(name: str, store: BackupStore, encryption_keys: tuple[EncryptionKeyRef, ...]) -> list[Object]:
    files = [secret.in_both_spellings() for secret in files_of(store)]
    result = [projected_volume(f"{name}-store", files, optional=True)] if files else []
    if encryption_keys:
        current, *earlier = encryption_keys
        result.append(projected_volume(f"{name}-key", key_files(current, earlier), optional=True))
    return result
