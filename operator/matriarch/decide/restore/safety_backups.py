"""Name the Backups that an in-place Restore takes of the data that it replaces. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

_UID_DIGITS = 10  # enough to keep generated names apart


class SafetyBackups(NamedTuple):
    base: str  # taken while clients are served, and only by a physical Restore
    final: str  # has the last acknowledged write


def safety_backups(restore: Mapping[str, Any]) -> SafetyBackups:
    suffix = restore["metadata"]["uid"].replace("-", "")[:_UID_DIGITS]
    final = f"{restore['spec']['target']['cluster']}-before-{suffix}"
    return SafetyBackups(f"{final}-base", final)
