"""Decide whether a designated primary can follow its source server as it is, must be rewound, or has to wait."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.replica_cluster import token as tokens
from matriarch.decide.replica_cluster.site import Site
from matriarch.decide.replica_cluster.unshared_writes import UnsharedWrites
from matriarch.postgres.timeline import Switch, WalPosition, follows


@dataclass(frozen=True, slots=True)
class SourceStatus:
    """What the source server reports about itself. `line` is its timeline history, which is empty on timeline 1."""

    system_identifier: str
    timeline: int
    line: tuple[Switch, ...] = ()


@dataclass(frozen=True, slots=True)
class SourceDecision:
    kind: Literal["attach", "rewind", "wait"]
    why: str = ""
    diverged_end: WalPosition | None = None
    """Where this cluster stopped as a primary, if it waits because the source lacks the WAL up to there."""


def reclone_instructions(instances: Iterable[str]) -> str:
    """Return the instructions to re-clone a cluster that cannot continue from its local WAL.

    Only a user may discard that WAL, because the source may be gone. All instances must be deleted together. One that
    remained would become the designated primary and be stuck in the same way.
    """
    return f"To re-clone this cluster, delete the volumes and the Pods of all its instances: {', '.join(instances)}"


def other_system(folder: str, system_identifier: str) -> str:
    """Return an error if the archive's folder name shows another system identifier, otherwise an empty string."""
    match = re.search(r"-(\d{10,20})$", folder)
    if match is None or match[1] == system_identifier:
        return ""
    return (
        f"the archive {folder} belongs to database system {match[1]}, but this cluster is {system_identifier} "
        "and cannot follow it: correct replica.source.archive, or set replica.enabled: false"
    )


def check_lost_writes(position: WalPosition, site: Site | None, timeline: int, line: tuple[Switch, ...]) -> str:
    """Return why WAL that ends at `position` must not follow the history `line`, or an empty string if it may.

    Following is refused if this cluster acknowledged writes as a primary that the history lacks. That includes an
    instance with less WAL, which could follow but would lead the others away from those writes. An instance that has
    since been cloned from that history is on a later timeline, and is not affected.
    """
    if site is None or not site.demoted:
        return ""
    end = tokens.decode(site.demoted).position
    if position.timeline > end.timeline or timeline < end.timeline or follows(end, timeline, line):
        return ""
    return _left_out(end)


def _left_out(end: WalPosition) -> str:
    return describe_divergence(end, UnsharedWrites.UNKNOWN)


def describe_divergence(end: WalPosition, writes: UnsharedWrites) -> str:
    save = "Save any data that you need from this cluster, and then re-clone it"
    findings = {
        UnsharedWrites.NONE: "The source has all its writes, so nothing is lost. Re-clone it",
        UnsharedWrites.CATALOGS: "The source has all its rows, and lacks only changes to catalogs, such as "
        "statistics, passwords or the schema. Re-clone it",
        UnsharedWrites.UNKNOWN: f"The source may lack its last writes. {save}",
        UnsharedWrites.TABLES: f"The source lacks its last writes. {save}",
    }
    return (
        f"this cluster was primary up to {end}, and cannot follow the source after its forced promotion. "
        f"{findings[writes]}: delete the volumes and the Pods of all its instances together"
    )


def verdict(position: WalPosition, lease: LeaseState, source: SourceStatus, system_identifier: str) -> SourceDecision:
    """Return the designated primary's next action towards the source.

    `position` and `system_identifier` describe the local data. The source can send WAL here before its own voters have
    it. After a failover at the source, this cluster may therefore hold unacknowledged WAL that the new primary lacks,
    and that WAL is rewound. Writes that this cluster acknowledged as a primary are never discarded automatically.
    """
    if source.system_identifier != system_identifier:
        return SourceDecision(
            "wait",
            f"the source is database system {source.system_identifier}, but this cluster is a copy of "
            f"{system_identifier}: correct replica.source, or create a new cluster for that source",
        )
    if lost := check_lost_writes(position, lease.site, source.timeline, source.line):
        assert lease.site is not None
        return SourceDecision("wait", lost, tokens.decode(lease.site.demoted).position)
    if follows(position, source.timeline, source.line):
        return SourceDecision("attach")
    if source.timeline < position.timeline:
        return SourceDecision(
            "wait",
            f"the source is on timeline {source.timeline}, but this cluster is already on "
            f"{position.timeline}: the source is an older server, or is not promoted yet",
        )
    demoted = lease.site.demoted if lease.site is not None else ""
    if demoted:
        # Wait if the history followed so far included this cluster's writes, but the source has since forked before
        # them.
        end = tokens.decode(demoted).position
        is_in_history = follows(end, lease.timeline, lease.lineage)
        if is_in_history and not follows(end, source.timeline, source.line):
            return SourceDecision("wait", _left_out(end), end)
    return SourceDecision(
        "rewind", f"the source is on timeline {source.timeline}, which forked before the end of the local WAL"
    )
