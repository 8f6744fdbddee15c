"""Choose the store settings with which an earlier Backup is read. Pure.

A Backup records its store as it was, but Secrets are renamed and servers move. The Backup determines the bucket and the
prefix. The endpoint and the credentials always come together from one store, so neither is ever used with another's.

Stores are manifests here, because `restore --dry-run` makes the same choice and the command has no Pydantic.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from matriarch.common.store_kinds import BUCKET_KINDS, without_userinfo
from matriarch.decide.objects import Manifest, without_none
from matriarch.decide.verdict import Verdict

_DEFAULT_KEYS = {
    "s3": {"accessKeyIdKey": "ACCESS_KEY_ID", "secretAccessKeyKey": "SECRET_ACCESS_KEY"},
    "gcs": {"key": "key.json"},
    "azure": {"key": "credential"},
}
_TWO_SPELLINGS = tuple(_DEFAULT_KEYS["s3"].values())


class SecretEntry(NamedTuple):
    secret: str
    key: str

    @property
    def spellings(self) -> set[str]:
        return {self.key, f"AWS_{self.key}"} if self.key in _TWO_SPELLINGS else {self.key}


@dataclass(frozen=True, slots=True)
class _Bucket:
    store_name: str
    kind: str
    settings: Manifest

    @property
    def endpoint(self) -> str:
        return without_userinfo(self.settings.get("endpoint", ""))

    @property
    def server(self) -> tuple[str, str, str]:
        """What receives the credentials. Without an endpoint, an Azure account determines the host."""
        return self.kind, self.endpoint.rstrip("/").lower(), self.settings.get("account", "")

    @property
    def name(self) -> tuple[str, ...]:
        return self.kind, *(self.settings[field] for field in BUCKET_KINDS[self.kind].name_fields)

    @property
    def prefix(self) -> str:
        return str(self.settings.get("prefix", "")).strip("/")

    def entries(self, field: str) -> list[SecretEntry]:
        if (reference := self.settings.get(field)) is None:
            return []
        defaults = {"key": "ca.crt"} if field == "ca" else _DEFAULT_KEYS[self.kind]
        return [SecretEntry(reference["secretName"], reference.get(name, key)) for name, key in defaults.items()]

    @property
    def credentials(self) -> set[SecretEntry]:
        """Every entry that may be sent to the server."""
        entries = self.entries("credentials") + self.entries("deleteCredentials")
        return {SecretEntry(entry.secret, key) for entry in entries for key in entry.spellings}


def entries_to_read(store: Manifest) -> list[SecretEntry]:
    """Return the Secret entries that a Job needs to read the store."""
    bucket = _parse(store)
    return bucket.entries("credentials") + bucket.entries("ca") if bucket is not None else []


def choose_store(recorded: Manifest, present: Sequence[Manifest], *, secrets_exist: bool) -> Manifest | Verdict:
    """Return the store through which to read a Backup, or why there is none.

    `recorded` is from the Backup's status, and `present` from its cluster's spec. `secrets_exist` is about `recorded`.
    """
    earlier = _parse(recorded)
    if earlier is None:
        return recorded
    buckets = [bucket for bucket in map(_parse, present) if bucket is not None]
    same_name = [bucket for bucket in buckets if bucket.name == earlier.name]
    # Credentials may be limited to a prefix, so the closest match comes first.
    same_name.sort(key=lambda bucket: (bucket.prefix != earlier.prefix, bucket.store_name != earlier.store_name))
    for bucket in same_name:
        if bucket.server == earlier.server:
            return _with_prefix_of(earlier, bucket)

    # A bucket of the same name on another server may be empty, so the recorded server is used while it can be.
    reassigned = _reassigned_secret(earlier, buckets)
    if secrets_exist and reassigned is None:
        return recorded
    for bucket in same_name:
        if bucket.store_name == earlier.store_name:  # Under another name, it is a second store with its own backups.
            return _with_prefix_of(earlier, bucket)
    if reassigned is None:
        return recorded
    message = (
        f"The Backup is in {earlier.name[-1]} at {earlier.endpoint or 'the default endpoint'}, but the "
        f"cluster now uses Secret {reassigned} only for another server. Add that bucket and its credentials to the "
        "cluster's spec.backup.stores, or restore with source.store."
    )
    return Verdict.working("SecretReassigned", message)


def is_same_bucket_folder(first: Manifest, second: Manifest) -> bool:
    one = _parse(first)
    other = _parse(second)
    if one is None or other is None:
        return False
    return (one.server, one.name, one.prefix) == (other.server, other.name, other.prefix)


def _parse(store: Manifest) -> _Bucket | None:
    """Return None for a local store, which has no credentials."""
    return next((_Bucket(store["name"], kind, store[kind]) for kind in BUCKET_KINDS if kind in store), None)


def _with_prefix_of(earlier: _Bucket, present: _Bucket) -> Manifest:
    settings = without_none({**present.settings, "prefix": earlier.settings.get("prefix")})
    return {"name": present.store_name, present.kind: settings}


def _reassigned_secret(earlier: _Bucket, present: Sequence[_Bucket]) -> str | None:
    """Return a recorded Secret that the cluster now gives only to other servers, and so may hold their credentials."""
    for entry in sorted(earlier.credentials):
        servers = {bucket.server for bucket in present if entry in bucket.credentials}
        if servers and earlier.server not in servers:
            return entry.secret
    return None


def cluster_folder(namespace: str, cluster: str, system_identifier: str) -> str:
    """Return the folder of a cluster's backups, relative to the store's prefix.

    The system identifier lets a cluster that is recreated over its old volumes continue in the same folder, while a
    different cluster of the same name gets its own. The namespace and name let an administrator who has only the store
    identify the cluster.
    """
    return f"{namespace}/{cluster}-{system_identifier}"
