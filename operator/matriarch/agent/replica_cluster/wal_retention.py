"""Keep WAL for the replica clusters that follow this cluster (see `decide/replica_cluster/wal_retention.py`)."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from typing import Any

from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.decide.replica_cluster import wal_retention
from matriarch.postgres.source_conninfo import SOURCE_ROLE

log = logging.getLogger(__name__)


def site_positions(senders: Iterable[WalSender]) -> dict[str, int]:
    """Return the flushed LSN of each connected replica cluster by slot name; the lowest, if it has several streams."""
    positions: dict[str, int] = {}
    for sender in senders:
        slot = wal_retention.slot_for(sender.application_name)
        if slot and sender.role == SOURCE_ROLE and sender.state in ("streaming", "catchup") and sender.flush_lsn:
            positions[slot] = min(sender.flush_lsn, positions.get(slot, sender.flush_lsn))
    return positions


async def maintain_site_slots(
    instance: Instance, positions: Mapping[str, int], following: Mapping[str, Any] | None = None
) -> None:
    """Create, advance and drop this instance's slots. Raises Unavailable.

    `following` is the designated primary's report, if this cluster is a replica cluster itself. A demoted cluster keeps
    its slots until it receives WAL, because its successor may still need the last writes.
    """
    if instance.config is None:
        return
    follows = following is not None and (following.get("streaming") or following.get("replays"))
    hours = 0 if follows else instance.config.replica_cluster_wal_hours
    slots = instance.server.slots
    changes = wal_retention.plan(await slots.site_slots(), positions, hours)
    instance.primary.site_slot_warnings = wal_retention.warnings(changes)
    await slots.change_site_slots(changes)
    for verb, names in (("dropped", changes.drop), ("created", changes.create)):
        if names:
            log.info("%s the slots of replica clusters: %s", verb, ", ".join(names))
