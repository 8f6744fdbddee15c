"""Map a backup store's Secrets to the files that backup Jobs and archiving instances mount."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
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
KEY_JSON = "key.json"
CREDENTIAL = "credential"
"""The default keys within the Secrets."""
KEY_FILE = "backup-key"
"""The file name of the encryption key in Jobs and instances. The store's earlier keys are mounted next to it."""
ALTERNATIVE = ".alternative"
"""The suffix of the file for a key's other spelling. `repository/stores/credentials.py` reads it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretFiles:
    """A Secret to mount. `files` maps each of its keys to a file name."""

    secret: str
    files: Mapping[str, str]
    optional: bool = False

    @property
    def alternatives(self) -> dict[str, str]:
        """The other accepted spelling of each key that has one."""
        return {key: f"AWS_{key}" for key in self.files if key in (ACCESS_KEY_ID, SECRET_ACCESS_KEY)}

    def spellings(self, key: str) -> tuple[str, ...]:
        return (key, self.alternatives[key]) if key in self.alternatives else (key,)

    def spelled_as(self, present: Collection[str]) -> SecretFiles:
        """Return the files for a required mount of a Secret that has the `present` keys."""
        uses_alternatives = any(key in present for key in self.alternatives.values())
        if not uses_alternatives:
            return self
        files = {}
        for key, path in self.files.items():
            spelling = key if key in present else self.alternatives.get(key, key)
            files[spelling] = path
        return replace(self, files=files)

    def in_both_spellings(self) -> SecretFiles:
        """Return the files for an optional mount, whose Secret may appear or change while the Pod runs."""
        extra_files = {spelling: self.files[key] + ALTERNATIVE for key, spelling in self.alternatives.items()}
        return replace(self, files={**extra_files, **self.files})


def projected_volume(name: str, secrets: Iterable[SecretFiles], *, optional: bool = False) -> dict[str, Any]:
    sources = []
    for secret in secrets:
        items = [{"key": key, "path": path} for key, path in sorted(secret.files.items())]
        flags = {"optional": True} if optional or secret.optional else {}
        sources.append({"secret": {"name": secret.secret, "items": items, **flags}})
    return {"name": name, "projected": {"defaultMode": 0o440, "sources": sources}}


def secrets_in(volume: dict[str, Any]) -> tuple[SecretFiles, ...]:
    """Reverse `projected_volume`."""
    return tuple(
        SecretFiles(
            secret=secret["name"],
            files={item["key"]: item["path"] for item in secret["items"]},
            optional=secret.get("optional", False),
        )
        for secret in (source["secret"] for source in volume["projected"]["sources"])
    )


def key_files(key: EncryptionKeyRef, earlier: Iterable[EncryptionKeyRef] = ()) -> tuple[SecretFiles, ...]:
    """Return the files for the current encryption key and for earlier ones (see `Kek.read_all`).

    Earlier keys decrypt older data. They are optional, because their Secrets may have been deleted.
    """
    earlier_files = (
        SecretFiles(secret=old.name, files={old.key or KEY: f"{KEY_FILE}.{number}"}, optional=True)
        for number, old in enumerate(earlier, start=1)
    )
    return (SecretFiles(secret=key.name, files={key.key or KEY: KEY_FILE}), *earlier_files)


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
    credentials = s3.delete_credentials if deleting and s3.delete_credentials is not None else s3.credentials
    if credentials is None:
        return _ca(s3.ca)
    access, secret = _keys(credentials)
    files = {access: "access-key", secret: "secret-key"}
    return (SecretFiles(secret=credentials.secret_name, files=files), *_ca(s3.ca))


def _gcs_files(gcs: GcsStore) -> tuple[SecretFiles, ...]:
    if gcs.credentials is None:
        return _ca(gcs.ca)
    files = {gcs.credentials.key or KEY_JSON: "key.json"}
    return (SecretFiles(secret=gcs.credentials.secret_name, files=files), *_ca(gcs.ca))


def _azure_files(azure: AzureStore) -> tuple[SecretFiles, ...]:
    if azure.credentials is None:
        return _ca(azure.ca)
    files = {azure.credentials.key or CREDENTIAL: "azure-credential"}
    return (SecretFiles(secret=azure.credentials.secret_name, files=files), *_ca(azure.ca))


def _keys(credentials: S3Credentials) -> tuple[str, str]:
    return credentials.access_key_id_key or ACCESS_KEY_ID, credentials.secret_access_key_key or SECRET_ACCESS_KEY


def _ca(ca: S3Ca | None) -> tuple[SecretFiles, ...]:
    return () if ca is None else (SecretFiles(secret=ca.secret_name, files={ca.key or CA: "ca.crt"}),)
