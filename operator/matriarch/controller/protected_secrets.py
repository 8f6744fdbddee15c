"""Keep a DatabaseRole, SearchIndex or Import from using the Secrets that give control over a cluster or its backups.

The operator copies a role's password into another Secret, and a search worker sends its credentials to any URL. The
right to create these kinds must not include the superuser's password, a CA's key or a backup key.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.controller.backup.encryption_key import KEY_ID
from matriarch.controller.backup.store import read_key
from matriarch.decide.backup.encryption import default_secret_name
from matriarch.kube.client import Kube, Object
from matriarch.resources import names
from matriarch.resources.online_import import IMPORT_OF
from matriarch.resources.store_secrets import KEY

_SUPERUSER = "the superuser's password"
_BACKUP_KEY = "a backup key"


class SecretGuard:
    """Checks the references of one reconcile. It lists each kind at most once."""

    def __init__(self, kube: Kube, namespace: str) -> None:
        self._kube = kube
        self._namespace = namespace
        self._listed: dict[str, list[Object]] = {}

    async def check(self, field: str, name: str, secret: Object | None, entries: Collection[str]) -> None:
        """Raise Refused if the spec's `field` may not use these entries of the Secret, which need not exist."""
        resources = await self._list("DatabaseCluster")
        clusters = [resource["name"] for resource in resources]
        is_superusers = any(resource["superuser"] == (name, entry) for resource in resources for entry in entries)
        if any(read_key(secret, entry) for entry in entries):  # Only Backups and Restores name the earlier keys.
            resources = [*resources, *await self._list("Backup"), *await self._list("Restore")]
        references = [reference for resource in resources for reference in resource["keys"]]
        key_entries = {entry for secret_name, entry in references if secret_name == name}
        content = _SUPERUSER if is_superusers else protected_content(name, secret, entries, clusters, key_entries)
        if content:
            message = f"{field} cannot name Secret {name}, which is for {content}. Use a Secret of your own."
            raise Refused(message, reason="SecretRefused")

    async def _list(self, kind: str) -> list[Object]:
        if kind not in self._listed:
            self._listed[kind] = await self._kube.list(kind, self._namespace, keep=_summary)
        return self._listed[kind]


def protected_content(
    name: str, secret: Object | None, entries: Collection[str], clusters: Iterable[str], key_entries: set[str]
) -> str | None:
    """Return what makes the Secret unusable, or None. `key_entries` are its entries that serve as backup keys. Pure."""
    metadata = (secret or {}).get("metadata") or {}
    labels = metadata.get("labels") or {}
    if IMPORT_OF in labels:
        return f"the credentials of Import {labels[IMPORT_OF]}"
    former = [labels[label] for label in (names.CLUSTER_LABEL, names.BACKUP_OF_LABEL) if label in labels]
    for cluster in (*clusters, *former):  # A Secret can outlive its cluster.
        contents = {
            **dict.fromkeys(names.both_names(names.superuser_secret(cluster)), _SUPERUSER),
            names.authority(cluster): "the CA's private key",
            default_secret_name(cluster): _BACKUP_KEY,
        }
        if name in contents:
            return f"{contents[name]} of cluster {cluster}"
    if KEY_ID in (metadata.get("annotations") or {}):
        return _BACKUP_KEY
    # A user's Secret can hold unrelated credentials beside a backup key, and those stay usable.
    used = {entry for entry in entries if pki.text(secret, entry)}
    return _BACKUP_KEY if key_entries and (not used or used & key_entries) else None


def _summary(resource: Object) -> Object:
    keys = set(_key_references([resource.get("spec"), resource.get("status")]))
    source = resource.get("spec", {}).get("passwords", {}).get("superuser", {}).get("secretKeyRef", {})
    superuser = (source.get("name"), source.get("key", "password"))
    return {"name": resource["metadata"]["name"], "keys": keys, "superuser": superuser}


def _key_references(value: object) -> Iterator[tuple[str, str]]:
    """Yield the Secret and the entry of every `keySecret` field, at any depth."""
    if isinstance(value, dict):
        if isinstance(reference := value.get("keySecret"), dict):
            yield reference.get("name", ""), reference.get("key") or KEY
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _key_references(item)
