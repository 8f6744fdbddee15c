"""The Kopf event handlers, which turn watch events into keys in the work queue.

Create, update, delete and timer handlers are not used, because they keep state in annotations, add finalizers and cause
a burst of patches at every start. Kopf only lists and watches. The level-triggered work is in `reconcile.py`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from hashlib import sha256
from typing import Any

import kopf

from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.decide.ha.lease_codec import ANNOTATION, decode, encode
from matriarch.kube.kinds import GROUP, KINDS
from matriarch.resources.names import CLUSTER_LABEL, MANAGED_BY, NAME

OWNED = (
    "Pod",
    "PersistentVolumeClaim",
    "Service",
    "Secret",
    "ConfigMap",
    "EndpointSlice",
    "Lease",
    "Job",
    "PodDisruptionBudget",
    "ServiceAccount",
    "Role",
    "RoleBinding",
    "Deployment",
)

_PAGE = 100  # resources per page of a watch's initial list


CLIENTS_FIRST = 0.75
"""Seconds by which a Lease or Pod event delays the reconcile of its cluster.

The agents perform a failover themselves, and it produces many such events within half a second. A reconcile for each
would take CPU time from the processes that restore client access. Election triggers are not delayed.
"""


class LeaseWatchState:
    """The last event for the controller's own Lease, which proves that the watch still delivers events."""

    def __init__(self) -> None:
        self.own_renewal = ""  # spec.renewTime in the last event
        self.seen_at = time.monotonic()


class EventHandlers:
    """Turns watch events into queue keys. `put` is called on Kopf's thread with a key and its delay in seconds."""

    def __init__(self, put: Callable[[Key, float], None], roots: Iterable[str], own_lease: tuple[str, str]) -> None:
        self.watched = LeaseWatchState()
        self._put = put
        self.roots = frozenset(roots)
        self._own_lease = own_lease
        # A digest of the relevant metadata of each object whose events are filtered, as of its last event.
        self._seen: dict[tuple[str, str, str], bytes] = {}

    def register(self, registry: kopf.OperatorRegistry, settings: kopf.OperatorSettings) -> None:
        """Register watches on the custom resources and on all objects that carry the operator's label."""
        settings.watching.chunk_size = _PAGE
        for kind in sorted(self.roots):
            _on_event(registry, kind, self._resource)
        for kind in OWNED:
            row = KINDS[kind]
            settings.watching.label_selectors[row.group, row.version, row.plural] = MANAGED_BY
            _on_event(registry, kind, self._owned)

    async def _resource(self, event: Mapping[str, Any], body: Mapping[str, Any], **_: Any) -> None:
        kind, metadata = body["kind"], body["metadata"]
        METRICS.events[kind] += 1
        if kind == "DatabaseCluster":
            _show(event, body)
        # The controller's own status updates also cause events. They need no reconcile.
        if self._news(event, body, "generation", "labels", "annotations", "deletionTimestamp", "finalizers"):
            self._put(Key(kind, metadata["namespace"], metadata["name"]), 0)

    async def _owned(self, event: Mapping[str, Any], body: Mapping[str, Any], **_: Any) -> None:
        kind, metadata = body["kind"], body["metadata"]
        METRICS.events[kind] += 1
        if kind == "Lease":
            if (metadata.get("namespace"), metadata["name"]) == self._own_lease:
                self.watched.own_renewal = (body.get("spec") or {}).get("renewTime") or ""
                self.watched.seen_at = time.monotonic()
                return
            # The holder renews the Lease every few seconds. Only a new epoch or a state change needs a reconcile.
            if not self._news(event, _without_renewal(body), "annotations", "deletionTimestamp"):
                return
        elif kind == "EndpointSlice" and not self._news(event, body, "labels", "ownerReferences"):
            return  # the agents manage the endpoints
        if kind == "Pod" and (cluster := (metadata.get("labels") or {}).get(CLUSTER_LABEL)):
            self._put(Key("Election", metadata["namespace"], cluster), 0)
        for key in owners(body, self.roots):
            self._put(key, CLIENTS_FIRST if kind in ("Lease", "Pod") and key.kind == "DatabaseCluster" else 0)

    def _news(self, event: Mapping[str, Any], body: Mapping[str, Any], *fields: str) -> bool:
        metadata = body["metadata"]
        key = (body["kind"], metadata.get("namespace", ""), metadata["name"])
        if event.get("type") == "DELETED":
            self._seen.pop(key, None)
            return True
        # Store only a digest: any user who can create a Backup can also give it very large annotations.
        content = sha256(repr([metadata.get("uid"), *(metadata.get(f) for f in fields)]).encode()).digest()
        if self._seen.get(key) == content:
            return False
        self._seen[key] = content
        return True


def _show(event: Mapping[str, Any], body: Mapping[str, Any]) -> None:
    """Update a cluster's metrics. Drop them once its deletion begins, so that they trigger no alerts."""
    place = (body["metadata"]["namespace"], body["metadata"]["name"])
    if event.get("type") == "DELETED" or body["metadata"].get("deletionTimestamp"):
        METRICS.seen.pop(place, None)
    else:
        METRICS.seen[place] = cluster_gauges(body)


def _without_renewal(body: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the Lease without the WAL position, which the primary updates with every renewal in async mode."""
    metadata = body["metadata"]
    annotations = metadata.get("annotations") or {}
    try:
        text = encode(replace(decode(annotations[ANNOTATION]), wal=None))
    except (KeyError, ValueError):
        return body  # an unreadable Lease needs a reconcile
    return {**body, "metadata": {**metadata, "annotations": {**annotations, ANNOTATION: text}}}


def _on_event(registry: kopf.OperatorRegistry, kind: str, fn: Callable[..., Any]) -> None:
    row = KINDS[kind]
    kopf.on.event(row.group, row.version, row.plural, registry=registry, id=f"{row.plural}-to-queue")(fn)


def owners(body: Mapping[str, Any], roots: Iterable[str]) -> set[Key]:
    """Return the keys of an object's owners, from its owner references and its cluster label.

    The label still applies after the owner has been deleted.
    """
    metadata = body["metadata"]
    namespace = metadata.get("namespace", "")
    found = {
        Key(ref["kind"], namespace, ref["name"])
        for ref in metadata.get("ownerReferences") or ()
        if ref.get("kind") in roots
        and str(ref.get("apiVersion", "")).startswith(f"{GROUP}/")
        and NAME.fullmatch(ref["name"])  # Kubernetes does not validate this name, and any user can set it
    }
    cluster = (metadata.get("labels") or {}).get(CLUSTER_LABEL)
    if cluster:
        found.add(Key("DatabaseCluster", namespace, cluster))
    return found
