"""Decide how much WAL a source keeps for its replica clusters. Pure.

Every instance of the source has one physical slot for each replica cluster. No WAL sender uses these slots: the agents
advance them to the position that the replica cluster reports to the primary. The slots therefore retain no dead rows,
survive a failover at either site, and need nothing from the replica cluster.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from matriarch.postgres.conninfo import SITE_SLOT_PREFIX

MAX_SLOTS = 8
"""Further replica clusters get no slot, so that `max_replication_slots` has enough left for members and backups."""
MARGIN = 16 << 20
"""Bytes kept before the reported position, because a new designated primary can be behind its predecessor."""

_APPLICATION_NAME = re.compile(r"replica (.+?)(-\d*)?")  # `replica NAMESPACE/INSTANCE`, cut to 63 bytes


@dataclass(frozen=True, slots=True)
class SiteSlot:
    name: str
    lost: bool  # it passed `max_slot_wal_keep_size`
    idle_seconds: float  # since it was last advanced, or since PostgreSQL started


@dataclass(frozen=True, slots=True)
class SlotChanges:
    """What to do, in this order. `lost` and `refused` are only reported."""

    drop: tuple[str, ...]
    create: tuple[str, ...]
    advance: Mapping[str, int]
    lost: tuple[str, ...]
    refused: tuple[str, ...]


def slot_for(application_name: str) -> str | None:
    """Return the slot that all instances of a replica cluster share, or None for any other kind of client."""
    match = _APPLICATION_NAME.fullmatch(application_name)
    if match is None:
        return None
    readable = re.sub(r"[^a-z0-9]", "_", match[1])[:39]
    return f"{SITE_SLOT_PREFIX}{readable}_{zlib.crc32(match[1].encode()):08x}"


def plan(slots: Sequence[SiteSlot], positions: Mapping[str, int], hours: int) -> SlotChanges:
    """Plan one instance's slots. `positions` has the flushed LSN of each connected replica cluster, by slot name.

    The slot of a disconnected replica cluster stays for `hours`, also when it is lost, so that the loss is reported.
    With `hours` at 0, no slot stays.
    """
    connected = positions if hours else {}
    kept = {s.name: s for s in slots if (not s.lost if s.name in connected else s.idle_seconds < hours * 3600)}
    missing = sorted(connected.keys() - kept.keys())
    free = max(0, MAX_SLOTS - len(kept))
    return SlotChanges(
        drop=tuple(s.name for s in slots if s.name not in kept),
        create=tuple(missing[:free]),
        advance={name: max(0, lsn - MARGIN) for name, lsn in connected.items() if name in kept},
        lost=tuple(name for name, slot in kept.items() if slot.lost),
        refused=tuple(missing[free:]),
    )


def warnings(changes: SlotChanges) -> tuple[str, ...]:
    return (
        *(
            f"the slot {name} of a disconnected replica cluster passed max_slot_wal_keep_size and lost its WAL: that "
            "cluster must catch up from the WAL archive or be re-cloned"
            for name in changes.lost
        ),
        *(f"the slot {name} was not created: {MAX_SLOTS} replica clusters have one" for name in changes.refused),
    )
