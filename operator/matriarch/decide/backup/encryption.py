"""Report which key encrypts each store, and whether the keys of existing backups are still available. Pure.

Deleting a key's Secret has no immediate effect: the next backup waits, and the old ones can no longer be decrypted.
Replacing its content does not even stop the next backup. Both are therefore reported while the user may still have a
copy of the key. Only the store knows which key opens a backup, because after a rotation another key does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass

from matriarch.decide.conditions import Condition

SAVED = "matriarch.dev/saved"
"""Annotation on the operator's key Secret. `true` confirms that a copy is kept outside the Kubernetes cluster."""


@dataclass(frozen=True, slots=True)
class StoreKey:
    """A store and the Secret with the key for its new backups. `secret` is None if they are not encrypted."""

    store: str
    secret: str | None
    warning: str | None = None  # why the key is open to guessing


def encryption_conditions(keys: Iterable[StoreKey], *, made: str, saved: bool) -> list[Condition]:
    """Return the BackupsEncrypted and BackupKeySaved conditions.

    `made` is the Secret that the operator generates. BackupKeySaved covers only that one, because users are responsible
    for keys that they supply.
    """
    keys = tuple(keys)
    if not keys:
        return []
    conditions = [_encrypted(keys)]
    of_ours = [k.store for k in keys if k.secret == made]
    if not of_ours:
        return conditions
    if saved:
        message = "A user confirmed that a copy of the encryption key is kept outside this Kubernetes cluster."
        return [*conditions, Condition("BackupKeySaved", "True", "Saved", message)]
    where = "" if len(of_ours) == len(keys) else f" in {_stores(of_ours)}"
    message = (
        f"Backups{where} can be decrypted only with the key in Secret {made}, which would be lost with this "
        f"Kubernetes cluster. Keep a copy elsewhere, then confirm it: kubectl annotate secret {made} "
        f"{SAVED}=true"
    )
    return [*conditions, Condition("BackupKeySaved", "False", "NotSaved", message)]


def _encrypted(keys: tuple[StoreKey, ...]) -> Condition:
    if plain := [k.store for k in keys if k.secret is None]:
        where = "" if len(plain) == len(keys) else f" in {_stores(plain)}"
        message = (
            f"Backups{where} are not encrypted, as the store's encryption setting requests. Anyone with read "
            "access to the store can read them."
        )
        return Condition("BackupsEncrypted", "False", "Plaintext", message)
    by_secret: dict[str, list[str]] = {}
    for key in keys:
        by_secret.setdefault(key.secret or "", []).append(key.store)
    warnings = "".join(dict.fromkeys(f" Secret {key.secret}: {key.warning}" for key in keys if key.warning))
    if len(by_secret) == 1:
        return Condition(
            "BackupsEncrypted", "True", "Encrypted", f"Backups are encrypted with Secret {keys[0].secret}.{warnings}"
        )
    each = "; ".join(f"in {_stores(stores)} with Secret {secret}" for secret, stores in by_secret.items())
    return Condition("BackupsEncrypted", "True", "Encrypted", f"Backups are encrypted, {each}.{warnings}")


def _stores(names: list[str]) -> str:
    return f"store {names[0]}" if len(names) == 1 else f"stores {', '.join(names)}"


TYPE = "BackupKeysPresent"
_MAX_LISTED = 3  # how many Backups a message names


@dataclass(frozen=True, slots=True)
class KeyDependency:
    """A complete Backup, and the Secret that it was encrypted with."""

    backup: str
    secret: str


def check_key_secrets(needed: Iterable[KeyDependency], present: Set[str]) -> Condition | None:
    """Return a condition if a Backup's key Secret is missing, otherwise None.

    `present` names the Secrets that exist and hold a key.
    """
    missing: dict[str, list[str]] = {}
    for need in needed:
        if need.secret not in present:
            missing.setdefault(need.secret, []).append(need.backup)
    if not missing:
        return None
    texts = []
    for secret, backups in sorted(missing.items()):
        some = sorted(backups)
        more = f" and {len(some) - _MAX_LISTED} more" if len(some) > _MAX_LISTED else ""
        texts.append(f"Secret {secret}, which is needed to decrypt Backup {', '.join(some[:_MAX_LISTED])}{more}")
    message = (
        f"Missing, or without a key: {'; '.join(texts)}. Restore it from your copy (a recovery bundle holds "
        "one), or delete those Backups if you no longer need them."
    )
    return Condition(TYPE, "False", "KeyGone", message)


def check_key_ids(needed: Mapping[str, int], present: Set[str]) -> Condition | None:
    """Return a condition if some backups cannot be decrypted with any available key, otherwise None.

    `needed` maps each key ID to the number of backups that only this key decrypts. `present` holds the IDs of the keys
    in Secrets.
    """
    missing = {key: count for key, count in sorted(needed.items()) if key not in present}
    if not missing:
        return None
    texts = ", ".join(f"{count} with key {key}" for key, count in missing.items())
    message = (
        f"Some backups cannot be decrypted with any available key: {texts}. A Secret's content was replaced, "
        "or another writer created them. Retention does not count them. If you have the old key, `matriarch "
        "keys rotate` makes them readable with the new one (docs/backup/stores.md, Rotate a key). Otherwise, "
        "delete them if you no longer need them."
    )
    return Condition(TYPE, "False", "KeyReplaced", message)
