"""Notice changes to a store's settings, credentials and keys, so that the store is checked again.

Secrets are polled, and compared by their resourceVersion. A digest of their values would let a reader of the cluster's
status test guesses of a password or a passphrase.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from matriarch.api.backup.spec import Backup
from matriarch.common.digests import short_digest
from matriarch.controller.backup import encryption_key
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.store import StoreLocation, store_files
from matriarch.controller.env import Env
from matriarch.decide.objects import rfc3339


async def with_changes(
    env: Env, context: BackupContext, location: StoreLocation, entry: dict[str, Any], backups: Iterable[Backup]
) -> dict[str, Any]:
    """Return the store's status entry with its present `revision`, and with `changedAt` if that needs a check."""
    secrets = {name: await context.read_secret(env.kube, name) for name in _secret_names(location, backups)}
    inputs = {
        "store": location.store.model_dump(mode="json", by_alias=True, exclude_none=True),
        "key": location.key.model_dump(exclude_none=True) if location.key is not None else None,
        "secrets": {name: secret["metadata"].get("resourceVersion") for name, secret in secrets.items() if secret},
    }
    revision = short_digest(json.dumps(inputs, sort_keys=True))
    updated = entry | {"revision": revision}
    # An earlier operator recorded no revision. If that counted as a change, an upgrade would check every store at once.
    if entry.get("revision") in (None, revision):
        return updated

    # Further changes do not postpone the check, or a Secret that is rewritten often would prevent it. Only a new key
    # does, because its rotation needs the whole delay.
    key = location.key
    has_new_key = key is not None and encryption_key.fingerprint(secrets[key.name], key.key) != entry.get("keyId")
    if has_new_key or "changedAt" not in entry:
        updated["changedAt"] = rfc3339(context.now)
    return updated


def _secret_names(location: StoreLocation, backups: Iterable[Backup]) -> set[str]:
    mounts = (*store_files(location), *store_files(location, deleting=True))
    keys = (location.key, *(backup.status.key_secret for backup in backups))
    return {files.secret for files in mounts} | {key.name for key in keys if key is not None}
