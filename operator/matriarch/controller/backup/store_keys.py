"""Create and identify the encryption keys of a cluster's stores, and detect keys that backups need but are missing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.controller.backup import encryption_key
from matriarch.controller.backup.context import BackupContext, cluster_store_location, ensure_key
from matriarch.controller.backup.store import StoreLocation, read_key
from matriarch.controller.env import Env
from matriarch.decide.backup import encryption
from matriarch.decide.backup.encryption import StoreKey, encryption_conditions
from matriarch.decide.conditions import Condition
from matriarch.kube.client import Object
from matriarch.repository.crypto.keys import key_warning


@dataclass(frozen=True, slots=True)
class Keys:
    ids: Mapping[str, str]
    """The id of the key for new backups, by store name. Omits stores that are unencrypted or whose key is missing."""
    conditions: tuple[Condition, ...]


async def read_store_keys(env: Env, context: BackupContext) -> Keys:
    """Return the key ids of the cluster's stores and the related conditions.

    The operator's key is generated as soon as any store refers to it, so that the user can save a copy before the first
    backup.
    """
    candidates = (cluster_store_location(context, store.name) for store in context.stores)
    locations = [location for location in candidates if location is not None]
    secrets: dict[str, Object | None] = {}
    for location in locations:
        if location.key is not None and location.key.name not in secrets:
            await ensure_key(env, context, location)
            secrets[location.key.name] = await env.kube.get("Secret", context.namespace, location.key.name)

    ids = {}
    for location in locations:
        if location.key is None:
            continue
        if fingerprint := encryption_key.fingerprint(secrets[location.key.name], location.key.key):
            ids[location.store.name] = fingerprint

    store_keys = [_store_key(location, secrets) for location in locations]
    generated_name = encryption_key.generated_secret_name(context.name)
    is_saved = encryption_key.is_marked_saved(secrets.get(generated_name))
    return Keys(ids, tuple(encryption_conditions(store_keys, made=generated_name, saved=is_saved)))


def _store_key(location: StoreLocation, secrets: Mapping[str, Object | None]) -> StoreKey:
    if location.key is None:
        return StoreKey(location.store.name, None)
    key = read_key(secrets[location.key.name], location.key.key)
    return StoreKey(location.store.name, location.key.name, key_warning(key) if key is not None else None)


async def missing_key_condition(
    env: Env, context: BackupContext, keys: Keys, stores: Iterable[Mapping[str, Any]]
) -> Condition | None:
    """Return the condition that reports whether backups need a missing key.

    `stores` holds the entries for `status.backup.stores`, as the maintenance Jobs reported them.
    """
    needed = encryption_key.needs(context.backups)
    existing = await encryption_key.existing_secrets(env.kube, context.namespace, needed)
    missing_secret = encryption.check_key_secrets(needed, existing)
    backups_by_key = Counter[str]()
    for store in stores:
        backups_by_key.update({key["keyId"]: key["backups"] for key in store.get("otherKeys") or ()})
    if missing_secret is not None or not backups_by_key:
        return missing_secret

    secret_names = {}
    for store_name in keys.ids:
        location = cluster_store_location(context, store_name)
        if location is not None and location.key is not None:
            secret_names[store_name] = location.key.name
    key_ids = await encryption_key.ids(env.kube, context.namespace, context.backups, secret_names)
    return encryption.check_key_ids(backups_by_key, key_ids | set(keys.ids.values()))


def with_key_ids(stores: Iterable[Mapping[str, Any]], keys: Keys) -> list[dict[str, Any]]:
    """Return the entries for `status.backup.stores`, each with the id of the store's current key."""
    entries = [dict(store) for store in stores]
    for entry in entries:
        entry.pop("keyId", None)
        if entry["name"] in keys.ids:
            entry["keyId"] = keys.ids[entry["name"]]
    return entries
