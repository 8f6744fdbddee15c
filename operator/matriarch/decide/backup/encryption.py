"""Report which key encrypts each store, and whether the keys of existing backups are still available. Pure.

Deleting a key's Secret has no immediate effect: the next backup waits, and the old ones can no longer be decrypted.
Replacing its content does not even stop the next backup. Both are therefore reported while the user may still have a
copy of the key. Only the store knows which key opens a backup, because after a rotation another key does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import Manifest, annotations_of, condition_of
from matriarch.decide.verdict import Verdict

SAVED = "matriarch.dev/saved"
"""Annotation on the operator's key Secret. `true` confirms that a copy is kept outside the Kubernetes cluster."""
FOR_VOLUMES = "matriarch.dev/for-volumes"
"""Annotation on a key that was generated for a `local` store. Earlier releases also generated keys for buckets."""
KEY_MISSING = "KeyMissing"
NOT_SAVED = "NotSaved"


def default_secret_name(cluster: str) -> str:
    """Return the name of the Secret that holds the cluster's key, unless its spec names another one."""
    return f"{cluster}-backup-key"


def uses_default_key(backup: Manifest) -> bool:
    """Return whether a cluster with this `spec.backup` needs the default Secret for a bucket."""
    buckets = [store for store in backup.get("stores", ()) if "local" not in store]
    return not backup.get("encryption") and any("encryption" not in store for store in buckets)


def key_command(secret: str, entry: str | None = None, namespace: str | None = None) -> str:
    """Return a shell command that creates the Secret and leaves its key in a file.

    It never overwrites that file, which is the only copy of the key after the namespace was lost.
    """
    file = f"{secret.removesuffix('-key')}.key"
    scope = f" -n {namespace}" if namespace else ""
    return (
        f"(umask 077; test -s {file} || openssl rand -base64 32 > {file}) && "
        f"kubectl create secret generic {secret}{scope} --from-file={entry or 'key'}={file}"
    )


def check_bucket_key(
    secret: Manifest | None, *, name: str, entry: str | None, namespace: str, cluster: str
) -> Verdict | None:
    """Return why the cluster may write nothing to a bucket whose key should be in this Secret, or None."""
    if secret is not None:
        problem = volume_key_problem(secret)
        return Verdict.stalled(KEY_MISSING, problem) if problem else None
    message = missing_key_message(name, entry, namespace)
    if name == default_secret_name(cluster):
        return Verdict.stalled(KEY_MISSING, message)
    return Verdict.working("MissingSecret", message)  # A Secret that the user has named often follows in a moment.


def missing_key_message(secret: str, entry: str | None, namespace: str) -> str:
    return (
        f"Secret {secret} must hold the encryption key of the backups, and the operator generates none for a bucket. "
        "If the bucket has earlier backups of this cluster, use their key. Otherwise create one, and keep its file "
        f"outside Kubernetes: {key_command(secret, entry, namespace)}"
    )


def volume_key_problem(secret: Manifest) -> str:
    """Return why this key serves only stores on volumes, or an empty string if a bucket may use it."""
    if FOR_VOLUMES not in annotations_of(secret) or is_marked_saved(secret):
        return ""
    name = secret["metadata"]["name"]
    return (
        f"The key in Secret {name} was generated for a store on a volume, and backups to a bucket need a key that "
        f"you hold. {_saving_advice(name)}"
    )


def is_marked_saved(secret: Manifest) -> bool:
    """Return whether a user has annotated the Secret to confirm that a copy of the key is kept elsewhere."""
    return annotations_of(secret).get(SAVED, "").lower() in ("true", "yes")


def has_only_key(cluster: Manifest | None) -> bool:
    """Return whether the cluster's namespace holds the only key of a bucket, whose backups would be lost with it."""
    return condition_of(cluster, "BackupKeySaved").get("reason") == NOT_SAVED


@dataclass(frozen=True, slots=True)
class StoreKey:
    """A store and the Secret with the key for its new backups. `secret` is None if they are not encrypted."""

    store: str
    secret: str | None
    warning: str | None = None  # why the key is open to guessing
    is_bucket: bool = True
    saved: bool | None = None  # None for a key that the user supplied


def encryption_conditions(keys: Iterable[StoreKey]) -> list[Condition]:
    """Return the BackupsEncrypted and BackupKeySaved conditions. The latter covers only generated keys."""
    keys = tuple(keys)
    if not keys:
        return []
    generated = [key for key in keys if key.saved is not None]
    return [_encrypted(keys), _saved(generated)] if generated else [_encrypted(keys)]


def _saved(generated: list[StoreKey]) -> Condition:
    unsaved = [key for key in generated if not key.saved]
    if not unsaved:
        message = "A user confirmed that a copy of the encryption key is kept outside this Kubernetes cluster."
        return Condition(ConditionType.BACKUP_KEY_SAVED, "True", "Saved", message)
    # A volume is usually lost together with its key, so only a bucket makes this a problem.
    of_buckets = [key for key in unsaved if key.is_bucket]
    secret = (of_buckets or unsaved)[0].secret or ""
    stores = [key.store for key in unsaved if key.secret == secret]
    message = (
        f"Backups in {_stores(stores)} can be decrypted only with the key in Secret {secret}, which would be lost "
        f"with this namespace. {_saving_advice(secret)}"
    )
    return Condition(ConditionType.BACKUP_KEY_SAVED, "False", NOT_SAVED if of_buckets else "VolumeKeyNotSaved", message)


def _saving_advice(secret: str) -> str:
    return (
        f"Keep the output of `kubectl get secret {secret} -o jsonpath='{{.data.key}}' | base64 -d` outside Kubernetes, "
        f"then confirm it: kubectl annotate secret {secret} {SAVED}=true"
    )


def _encrypted(keys: tuple[StoreKey, ...]) -> Condition:
    if plain := [k.store for k in keys if k.secret is None]:
        where = "" if len(plain) == len(keys) else f" in {_stores(plain)}"
        message = (
            f"Backups{where} are not encrypted, as the store's encryption setting requests. Anyone with read "
            "access to the store can read them."
        )
        return Condition(ConditionType.BACKUPS_ENCRYPTED, "False", "Plaintext", message)
    by_secret: dict[str, list[str]] = {}
    for key in keys:
        by_secret.setdefault(key.secret or "", []).append(key.store)
    warnings = "".join(dict.fromkeys(f" Secret {key.secret}: {key.warning}" for key in keys if key.warning))
    if len(by_secret) == 1:
        return Condition(
            ConditionType.BACKUPS_ENCRYPTED,
            "True",
            "Encrypted",
            f"Backups are encrypted with Secret {keys[0].secret}.{warnings}",
        )
    each = "; ".join(f"in {_stores(stores)} with Secret {secret}" for secret, stores in by_secret.items())
    return Condition(ConditionType.BACKUPS_ENCRYPTED, "True", "Encrypted", f"Backups are encrypted, {each}.{warnings}")


def _stores(names: list[str]) -> str:
    return f"store {names[0]}" if len(names) == 1 else f"stores {', '.join(names)}"


TYPE = ConditionType.BACKUP_KEYS_PRESENT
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
