"""Create and identify the encryption keys of a cluster's stores, and detect keys that backups need but are missing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.controller.backup import encryption_key
from matriarch.controller.backup.context import BackupContext, cluster_store_location, ensure_key, store_locations
from matriarch.controller.backup.store import read_key
from matriarch.controller.env import Env
from matriarch.decide.backup import encryption
from matriarch.decide.backup.encryption import StoreKey, check_bucket_key, encryption_conditions
from matriarch.decide.conditions import Condition
from matriarch.decide.verdict import Verdict
from matriarch.repository.crypto.keys import key_warning


@dataclass(frozen=True, slots=True)
class Keys:
    ids: Mapping[str, str]
    """The id of the key for new backups, by store name. Omits stores that are unencrypted or whose key is missing."""
    conditions: tuple[Condition, ...]
    obstacle: Verdict | None
    """Why a bucket cannot get its first backup."""


async def read_store_keys(env: Env, context: BackupContext) -> Keys:
    """Return the key ids of the cluster's stores and the related conditions.

    The key of a volume is generated first, so that the user can save a copy before the first backup.
    """
    await ensure_key(env, context)
    ids = {}
    store_keys = []
    obstacle = None
    for location in store_locations(context):
        store = location.store
        if (ref := location.key) is None:
            store_keys.append(StoreKey(store.name, None))
            continue
        secret = await context.read_secret(env.kube, ref.name)
        if fingerprint := encryption_key.fingerprint(secret, ref.key):
            ids[store.name] = fingerprint

        waits = None
        # The loss of a key that is in use is reported by `missing_key_condition`.
        is_lost = secret is None and encryption_key.find_dependent_backup(ref.name, context.backups) is not None
        if store.local is None and not is_lost:
            waits = check_bucket_key(
                secret, name=ref.name, entry=ref.key, namespace=context.namespace, cluster=context.name
            )
        obstacle = obstacle or waits

        key = read_key(secret, ref.key)
        saved = None if waits else await encryption_key.is_saved(env.kube, secret)
        warning = key_warning(key) if key is not None else None
        store_keys.append(StoreKey(store.name, ref.name, warning, is_bucket=store.local is None, saved=saved))
    return Keys(ids, tuple(encryption_conditions(store_keys)), obstacle)


async def missing_key_condition(
    env: Env, context: BackupContext, keys: Keys, stores: Iterable[Mapping[str, Any]]
) -> Condition | None:
    """Return the condition that reports whether backups need a missing key.

    `stores` holds the entries for `status.backup.stores`, as the maintenance Jobs reported them.
    """
    needed = encryption_key.needs(context.backups)
    secrets = {name: await context.read_secret(env.kube, name) for name in {need.secret for need in needed}}
    existing = encryption_key.usable_secrets(secrets)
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
