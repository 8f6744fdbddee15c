"""Record in the store where a check of a chain of change sets has failed.

The record of the chain `pages/<backup id>/<chain id>` is `checks/pages/<backup id>/<chain id>.json`. One short listing
thus finds the damage in all chains, and 0.7 ignores it. Like a backup's record in `failed_checks.py`, it is not
authenticated, holds no error message, and is cleared by overwriting it.
"""

from __future__ import annotations

import json
import logging
from dataclasses import replace
from datetime import UTC, datetime

from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.sqlite.pages import Chain, Damage, damage_after_check
from matriarch.repository import names
from matriarch.repository.crypto.format import canonical
from matriarch.repository.stores.base import Store, delete_all

log = logging.getLogger(__name__)

_CHECKS = "checks"


def _key(folder: str) -> str:
    return f"{_CHECKS}/{folder}.json"


def read_damage(store: Store, folder: str) -> Damage | None:
    """An unreadable record counts as absent, because it names no change set. The next check replaces it."""
    try:
        if (raw := store.get(_key(folder))) is None:
            return None
        record = json.loads(raw)
        if record["passed"] is True or int(record["sequence"]) < 1:
            return None
        return Damage(int(record["sequence"]), Depth(record["depth"]))
    except (Corrupt, ValueError, KeyError, TypeError, OverflowError, RecursionError):
        return None


def record_check(store: Store, chain: Chain, depth: Depth, passed: int, *, has_failed: bool) -> Chain:
    """Record that a check has passed that many change sets, and return the chain as it is now known.

    Only news is written. A store that cannot be written causes only a warning.
    """
    damage = damage_after_check(chain.damage, depth, passed, has_failed=has_failed)
    if damage != chain.damage:
        record: dict[str, object] = {"format": 1, "passed": damage is None, "time": names.timestamp(datetime.now(UTC))}
        if damage is not None:
            record |= {"sequence": damage.sequence, "depth": str(damage.depth)}
        try:
            store.put(_key(chain.folder), canonical(record))
        except MatriarchError as problem:
            # The command configures no logging, so it prints only this text.
            log.warning("warning: The store cannot record the result of checking %s: %s", chain.folder, problem)
    return replace(chain, damage=damage)


def checked_folders(store: Store, prefix: str) -> list[str]:
    """Return the folders below `prefix` of the chains that have a record, which may be cleared."""
    keys = (entry.key for entry in store.list(f"{_CHECKS}/{prefix}"))
    return [key.removeprefix(f"{_CHECKS}/").removesuffix(".json") for key in keys if key.endswith(".json")]


def delete_records(store: Store, prefix: str) -> None:
    delete_all(store, map(_key, checked_folders(store, prefix)))
