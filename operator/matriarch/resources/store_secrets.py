"""Map a backup store's Secrets to the files that backup Jobs and archiving instances mount."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.api.backup.stores import (
    AzureStore,
    BackupStore,
    EncryptionKeyRef,
    GcsStore,
    S3Ca,
    S3Credentials,
    S3Store,
)

ACCESS_KEY_ID = "ACCESS_KEY_ID"
SECRET_ACCESS_KEY = "SECRET_ACCESS_KEY"  # noqa: S105 - the name of a key
CA = "ca.crt"
KEY = "key"
KEY_JSON, CREDENTIAL = "key.json", "credential"
"""The default keys within the Secrets."""
KEY_FILE = "backup-key"
"""The file name of the encryption key in Jobs and instances. The store's earlier keys are mounted next to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretFiles:
    """A Secret to mount. `files` maps each of its keys to a file name."""

    secret: str
    files: Mapping[str, str]
    optional: bool = False


def projected_volume(name: str, secrets: Iterable[SecretFiles], *, optional: bool = False) -> dict[str, Any]:
    sources = []
    for each in secrets:
        items = [{"key": key, "path": path} for key, path in sorted(each.files.items())]
        flags = {"optional": True} if optional or each.optional else {}
        sources.append({"secret": {"name": each.secret, "items": items, **flags}})
    return {"name": name, "projected": {"defaultMode": 0o440, "sources": sources}}


def key_files(key: EncryptionKeyRef, earlier: Iterable[EncryptionKeyRef] = ()) -> tuple[SecretFiles, ...]:
    """Return the files for the current encryption key and for earlier ones (see `Kek.read_all`).

    Earlier keys decrypt older data. They are optional, because their Secrets may have been deleted.
    """
    others = (
        SecretFiles(secret=old.name, files={old.key or KEY: f"{KEY_FILE}.{number}"}, optional=True)
        for number, old in enumerate(earlier, start=1)
    )
    return (SecretFiles(secret=key.name, files={key.key or KEY: KEY_FILE}), *others)


def files_of(store: BackupStore, *, deleting: bool = False) -> tuple[SecretFiles, ...]:
    """Return the files for the store's credentials and its custom CA, if any. A local store needs none.

    `deleting` selects the credentials with delete permission, if the store has separate ones.
    """
    if store.s3 is not None:
        return _s3_files(store.s3, deleting=deleting)
    if store.azure is not None:
        return _azure_files(store.azure)
    return _gcs_files(store.gcs) if store.gcs is not None else ()


def identity_labels(store: BackupStore) -> dict[str, str]:
    """Return the Pod labels that the store's cloud identity needs. AKS gives a token only to labeled Pods."""
    uses_identity = store.azure is not None and store.azure.credentials is None
    return {"azure.workload.identity/use": "true"} if uses_identity else {}


def _s3_files(s3: S3Store, *, deleting: bool) -> tuple[SecretFiles, ...]:
    of = s3.delete_credentials if deleting and s3.delete_credentials is not None else s3.credentials
    if of is None:
        return _ca(s3.ca)
    access, secret = _keys(of)
    return (SecretFiles(secret=of.secret_name, files={access: "access-key", secret: "secret-key"}), *_ca(s3.ca))


def _gcs_files(gcs: GcsStore) -> tuple[SecretFiles, ...]:
    of = gcs.credentials
    key = () if of is None else (SecretFiles(secret=of.secret_name, files={of.key or KEY_JSON: "key.json"}),)
    return (*key, *_ca(gcs.ca))


def _azure_files(azure: AzureStore) -> tuple[SecretFiles, ...]:
    if (of := azure.credentials) is None:
        return _ca(azure.ca)
    return (SecretFiles(secret=of.secret_name, files={of.key or CREDENTIAL: "azure-credential"}), *_ca(azure.ca))


def _keys(of: S3Credentials) -> tuple[str, str]:
    return of.access_key_id_key or ACCESS_KEY_ID, of.secret_access_key_key or SECRET_ACCESS_KEY


def _ca(ca: S3Ca | None) -> tuple[SecretFiles, ...]:
    return () if ca is None else (SecretFiles(secret=ca.secret_name, files={ca.key or CA: "ca.crt"}),)
