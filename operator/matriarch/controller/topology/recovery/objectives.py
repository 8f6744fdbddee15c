"""Measure how many seconds of writes a Restore of a whole multi-primary or sharded cluster would lose."""

from __future__ import annotations

from dataclasses import replace

from matriarch.controller.backup.context import BackupContext, gather
from matriarch.controller.backup.objectives import objective_facts
from matriarch.controller.env import Env
from matriarch.decide.backup.objectives import ObjectiveFacts
from matriarch.decide.objects import parse_time, status_of
from matriarch.decide.topology.exposure import sharded_exposure, writers_exposure
from matriarch.resources.members import members


async def parent_facts(context: BackupContext, env: Env) -> ObjectiveFacts:
    cluster = context.cluster_object or {}
    status = status_of(cluster)
    parts = {
        member["cluster"]: objective_facts(await gather(context.namespace, member["cluster"], env))
        for member in members(cluster)
        if member["state"] != "Joining"
    }
    if status.get("topology", {}).get("mode") == "sharded":
        points = status.get("restorePoints") or {}
        times = [b.status.get("restorePoint", {}).get("createdAt") for b in context.own if b.is_good]
        covered = max(filter(None, map(parse_time, [points.get("coveredUntil"), *times])), default=None)
        combined = sharded_exposure(parts, covered, context.now, points.get("message", ""))
    else:
        links = status.get("topology", {}).get("links") or ()
        lags = [link.get("lagMilliseconds", 0) // 1000 if link["up"] else None for link in links]
        behind_since = parse_time(status.get("topology", {}).get("linksBehindSince"))
        combined = writers_exposure(parts, lags, (context.now - behind_since).total_seconds() if behind_since else None)
    return replace(objective_facts(context), of_members=combined)
