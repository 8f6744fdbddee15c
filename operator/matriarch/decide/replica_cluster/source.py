"""What a designated primary does about the server that its cluster follows."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.replica_cluster import token as tokens
from matriarch.decide.replica_cluster.site import Site
from matriarch.postgres.timeline import Switch, WalPosition, follows


@dataclass(frozen=True, slots=True)
class SourceStatus:
    """The server's own word. `line` is the line of its timeline, empty on timeline 1."""

    system_identifier: str
    timeline: int
    line: tuple[Switch, ...] = ()


@dataclass(frozen=True, slots=True)
class SourceDecision:
    kind: Literal["attach", "rewind", "wait"]
    why: str = ""


def copied_anew(instances: Iterable[str]) -> str:
    """What helps where nothing leads on from the WAL here, which only a person gives up: the source may be gone. All
    of them at once, for one that is left would take the place of the designated primary and be stuck as well."""
    return f"To copy this cluster anew, delete the volumes and the Pods of all its instances: {', '.join(instances)}"


def other_system(folder: str, system_identifier: str) -> str:
    """Why an archive can't be this database's, by the name of its folder; empty where that says nothing against it."""
    found = re.search(r"-(\d{10,20})$", folder)
    if found is None or found[1] == system_identifier:
        return ""
    return (
        f"the archive {folder} is of database system {found[1]}, and this cluster is {system_identifier}, so it could"
        " never follow it: correct replica.source.archive, or set replica.enabled: false"
    )


def unsaved(position: WalPosition, site: Site | None, timeline: int, line: tuple[Switch, ...]) -> str:
    """Why WAL that ends at `position` must not follow a line although it could: this very cluster acknowledged writes
    as a primary that the line lacks. Whoever of it has less must not lead the others away from them. Empty: nothing of
    the kind; what was copied from the line since is on a later timeline."""
    if site is None or not site.demoted:
        return ""
    end = tokens.decode(site.demoted).position
    if position.timeline > end.timeline or timeline < end.timeline or follows(end, timeline, line):
        return ""
    return _left_out(end)


def _left_out(end: WalPosition) -> str:
    return (
        f"this cluster was primary up to {end}, and the source went on without its last writes, by a forced promotion."
        " Save what is needed from here; then delete this cluster with its data and create it again as a copy"
    )


def verdict(position: WalPosition, lease: LeaseState, source: SourceStatus, system_identifier: str) -> SourceDecision:
    """`position` is the end of the WAL here, `system_identifier` that of the data here.

    A primary sends its WAL here before its own voters have it, so after a failover of the source this copy may hold
    what no one was acknowledged and the new primary lacks. That goes. What this very cluster acknowledged as a
    primary never goes by itself.
    """
    if source.system_identifier != system_identifier:
        return SourceDecision(
            "wait",
            f"the source is database system {source.system_identifier}, and this cluster is a copy of"
            f" {system_identifier}: correct replica.source, or make a new cluster for it",
        )
    if lost := unsaved(position, lease.site, source.timeline, source.line):
        return SourceDecision("wait", lost)
    if follows(position, source.timeline, source.line):
        return SourceDecision("attach")
    if source.timeline < position.timeline:
        return SourceDecision(
            "wait",
            f"the source is on timeline {source.timeline} and this copy on {position.timeline} already: it is an older"
            " server, or not promoted yet",
        )
    demoted = lease.site.demoted if lease.site is not None else ""
    if demoted:
        # What was followed since had this cluster's writes, and the source went back to before them.
        end = tokens.decode(demoted).position
        had = follows(end, lease.timeline, lease.lineage)
        if had and not follows(end, source.timeline, source.line):
            return SourceDecision("wait", _left_out(end))
    return SourceDecision(
        "rewind", f"the source is on timeline {source.timeline}, which left the WAL here before its end"
    )
