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
    without_alternatives,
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
    return previous if key is None else (key, *(old for old in previous if old != key))[:KEYS_KEPT]


def document(blueprint: Blueprint) -> Object | None:
    """Return the archive section of the agents' `cluster.json`, or None if archiving is not active."""
    desired = blueprint.defaults.wal_archive
    if desired is None or desired.waits:
        return None
    return {
        "name": desired.name,
        **_place(desired.store),
        "keys": [KEY_FILE] if blueprint.defaults.backup_keys[desired.name] is not None else [],
        "max_rate": desired.max_rate,
    }


def source_document(blueprint: Blueprint) -> Object | None:
    """Return the same section for the archive that a replica cluster follows.

    `prefix` includes the source cluster's own directory in the store.
    """
    archive = blueprint.defaults.replica.archive if blueprint.defaults.replica is not None else None
    if archive is None:
        return None
    place = _place(archive.store)
    place["prefix"] = "/".join(part for part in (place["prefix"], archive.folder) if part)
    return {**place, "keys": [KEY_FILE] if archive.key_secret is not None else []}


def _credentials(store: BackupStore) -> list[Object]:
    """List the files that the archiver must find, so that it can name a missing key."""
    return [
        {"file": file, "secret": each.secret, "keys": list(each.spellings(key))}
        for each in files_of(store)
        for key, file in each.files.items()
        if file != CA
    ]


def _place(store: BackupStore) -> Object:
    bucket = store.bucket
    assert bucket is not None  # guaranteed by the resource's validation rules
    return bucket.to_document() | {"credentials": _credentials(store)}


def pod_labels(blueprint: Blueprint) -> dict[str, str]:
    """Return the labels for the cloud identity of both archives."""
    archives = (
        blueprint.defaults.wal_archive,
        blueprint.defaults.replica.archive if blueprint.defaults.replica is not None else None,
    )
    return {key: value for each in archives if each is not None for key, value in identity_labels(each.store).items()}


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
        keyed = keys(blueprint) if defaults.backup_keys[defaults.wal_archive.name] is not None else ()
        result += _of("archive", defaults.wal_archive.store, keyed)
    if defaults.replica is not None and (source := defaults.replica.archive) is not None:
        secret = source.key_secret
        result += _of(
            "source", source.store, () if secret is None else (EncryptionKeyRef(name=secret, key=source.key),)
        )
    return result


def is_mounted(blueprint: Blueprint, pod: Object) -> bool:
    """Return whether an existing Pod has the Secrets with which the cluster archives now."""
    mounted = {each["name"]: without_alternatives(each).get("projected") for each in pod["spec"].get("volumes") or ()}
    desired = [without_alternatives(each) for each in volumes(blueprint) if each["name"].startswith("archive-")]
    return all(mounted.get(each["name"]) == each["projected"] for each in desired)


def _of(name: str, store: BackupStore, keyed: tuple[EncryptionKeyRef, ...]) -> list[Object]:
    files = [each.in_both_spellings() for each in files_of(store)]
    result = [projected_volume(f"{name}-store", files, optional=True)] if files else []
    if keyed:
        present, *earlier = keyed
        result.append(projected_volume(f"{name}-key", key_files(present, earlier), optional=True))
    return result
