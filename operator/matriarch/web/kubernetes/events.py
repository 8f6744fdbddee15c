"""Collect the Events of a cluster, its instances, and the resources that refer to it."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.kube.kinds import GROUP, KINDS
from matriarch.resources import names
from matriarch.web import models

_RELATED_KINDS = frozenset(name for name, kind in KINDS.items() if kind.group == GROUP) - {"DatabaseCluster"}
_MAX_INSTANCES = 9


async def list_events(kube: Kube, namespace: str, cluster: str, limit: int) -> models.Events:
    """Return the newest Events. Those of a kind that the caller may not list are left out."""
    subjects = {f"DatabaseCluster/{cluster}"}
    for instance in names.instances(cluster, _MAX_INSTANCES):
        subjects |= {f"Pod/{instance}", f"PersistentVolumeClaim/{instance}"}

    def keep_event(event: Object) -> Object | None:
        summary = _summarize(event)
        is_candidate = summary["object"] in subjects or event["involvedObject"].get("kind") in _RELATED_KINDS
        return {"summary": summary} if is_candidate else None

    def keep_name(kind: str, resource: Object) -> Object | None:
        spec = resource["spec"]["target"] if kind == "Restore" else resource["spec"]
        return {"name": resource["metadata"]["name"]} if spec["cluster"] == cluster else None

    events = [item["summary"] for item in await kube.list("Event", namespace, keep=keep_event)]
    mentioned_kinds = {event["object"].partition("/")[0] for event in events}
    for kind in _RELATED_KINDS & mentioned_kinds:
        with suppress(Forbidden):
            related = await kube.list(kind, namespace, keep=partial(keep_name, kind))
            subjects |= {f"{kind}/{item['name']}" for item in related}
    relevant = [event for event in events if event["object"] in subjects]
    return {"events": sorted(relevant, key=lambda event: event["time"] or "", reverse=True)[:limit]}


def _summarize(event: Object) -> models.Event:
    subject = event["involvedObject"]
    series = event.get("series") or {}
    return {
        "time": series.get("lastObservedTime") or event.get("lastTimestamp") or event["metadata"]["creationTimestamp"],
        "type": event.get("type") or "Normal",
        "reason": event.get("reason") or "",
        "message": event.get("message") or "",
        "object": f"{subject.get('kind')}/{subject.get('name')}",
        "count": series.get("count") or event.get("count") or 1,
    }
