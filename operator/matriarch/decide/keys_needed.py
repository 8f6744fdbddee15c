"""Whether the keys of live backups are still there. Pure.

A Secret that is deleted takes nothing away at once: the next backup waits, and the old ones are noise from then on. One
whose content is replaced does not even stop the next backup. So it is said while somebody may still have a copy. Which
key opens what only the store knows: after a rotation another one opens the same backups.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass

from matriarch.decide.conditions import Condition

TYPE = "BackupKeysPresent"
_SHOWN = 3  # Backups that a message names


@dataclass(frozen=True, slots=True)
class KeyDependency:
    """A complete Backup, and the Secret that it was encrypted with."""

    backup: str
    secret: str


def keys_present(needed: Iterable[KeyDependency], present: Set[str]) -> Condition | None:
    """`present`: the Secrets that are there and hold a key. None while none is missing."""
    missing: dict[str, list[str]] = {}
    for need in needed:
        if need.secret not in present:
            missing.setdefault(need.secret, []).append(need.backup)
    if not missing:
        return None
    texts = []
    for secret, backups in sorted(missing.items()):
        some = sorted(backups)
        more = f" and {len(some) - _SHOWN} more" if len(some) > _SHOWN else ""
        texts.append(f"Secret {secret}, which Backup {', '.join(some[:_SHOWN])}{more} can be read with alone")
    message = (
        f"Gone, or without a key: {'; '.join(texts)}. Put your copy back (a recovery bundle holds one), or delete "
        "those Backups if they are given up."
    )
    return Condition(TYPE, "False", "KeyGone", message)


def keys_open(needed: Mapping[str, int], present: Set[str]) -> Condition | None:
    """`needed`: ids of keys, and how many backups open with it alone; `present`: ids of those in Secrets."""
    missing = {key: count for key, count in sorted(needed.items()) if key not in present}
    if not missing:
        return None
    texts = ", ".join(f"{count} with key {key}" for key, count in missing.items())
    message = (
        f"Backups that open with no key here: {texts}. The content of a Secret was replaced, or somebody else wrote "
        "them. Retention does not count them. With a copy of the old key `matriarch keys rotate` lets the new one open "
        "them (docs/backup.md, A new key); delete them if they are given up."
    )
    return Condition(TYPE, "False", "KeyReplaced", message)
