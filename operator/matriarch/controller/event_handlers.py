"""The event handlers, which turn watch events into keys in the work queue.

Kopf's other handlers are not used, because they keep state in annotations, add finalizers and cause a burst of
patches at every start. Kopf only lists and watches. The level-triggered work is in `reconcile.py`.

Kopf watches the custom resources. The objects that they own are watched directly, because a thousand clusters have over
30,000 of them and renew 100 Leases a second (docs/decisions/health-checks.md).
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from hashlib import sha256
from typing import Any

import kopf

from matriarch.controller import cancel, restored_objects
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.cluster.facts import is_ready
from matriarch.controller.cluster.gather import LISTED
from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.decide.ha.lease_codec import ANNOTATION, text_without_wal_positions
from matriarch.decide.objects import labels_of, status_of
from matriarch.kube.cancel_requests import requests_of
from matriarch.kube.client import Kube
from matriarch.kube.kinds import GROUP, KINDS
from matriarch.kube.watch import follow_objects
from matriarch.resources.names import BACKUP_OF_LABEL, CLUSTER_LABEL, MANAGED_BY, NAME
from matriarch.resources.restored import needs_review

OWNED = (*LISTED, "Lease", "Job")

log = logging.getLogger(__name__)

_PAGE_SIZE = 25  # resources per page of a watch's initial list; a parsed DatabaseCluster takes about 100 KiB
_READ_BY_CLUSTER = ("Database", "MaintenanceSchedule")  # for its preloaded libraries and its restart windows


EVENT_DELAY = 0.75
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
    """Turns watch events into queue keys.

    `put` is called on any thread, with a key and its delay in seconds. The delay is None for an object that was only
    listed, which is routine work because it has probably not changed.
    """

    def __init__(
        self, put: Callable[[Key, float | None], None], roots: Iterable[str], own_lease: tuple[str, str]
    ) -> None:
        self.watched = LeaseWatchState()
        self._put = put
        self.roots = frozenset(roots)
        self._own_lease = own_lease
        # A digest of the relevant metadata of each object whose events are filtered, as of its last event.
        self._seen: dict[tuple[str, str, str], bytes] = {}

    def register(self, registry: kopf.OperatorRegistry, settings: kopf.OperatorSettings) -> None:
        """Register Kopf's watches: on the custom resources, and on the controller's own Lease."""
        settings.watching.chunk_size = _PAGE_SIZE
        for kind in sorted(self.roots):
            _on_event(registry, kind, self._resource)
        row = KINDS["Lease"]
        settings.watching.field_selectors[row.group, row.version, row.plural] = f"metadata.name={self._own_lease[1]}"
        _on_event(registry, "Lease", self._leader_lease)

    async def follow_owned(self, kube: Kube, namespace: str | None) -> None:
        """Watch all objects that carry the operator's label, until cancelled."""

        def handle(event_type: str, body: Mapping[str, Any]) -> None:
            try:
                self.owned(event_type, body)
            except Exception:  # any user can label an object, and its content must not stop the controller
                log.exception("cannot handle an event of %s %s", body["kind"], body["metadata"]["name"])

        label, value = MANAGED_BY.split("=")
        async with asyncio.TaskGroup() as watches:
            for kind in OWNED:
                watches.create_task(follow_objects(kube, kind, namespace, {label: value}, handle))

    async def _resource(self, event: Mapping[str, Any], body: Mapping[str, Any], **_: Any) -> None:
        kind = body["kind"]
        metadata = body["metadata"]
        event_type = event.get("type") or "LISTED"
        METRICS.events[kind] += 1
        if kind == "DatabaseCluster":
            _show(event, body)
        # The controller's own status updates also cause events. They need no reconcile.
        if self._has_changed(
            event_type, body, "generation", "labels", "annotations", "deletionTimestamp", "finalizers"
        ):
            self._put(Key(kind, metadata["namespace"], metadata["name"]), None if event_type == "LISTED" else 0)
            if kind == "DatabaseCluster" and requests_of(body):
                self._put(Key(cancel.KIND, metadata["namespace"], metadata["name"]), 0)
            if kind in _READ_BY_CLUSTER and event_type in ("MODIFIED", "DELETED"):
                self._put(Key("DatabaseCluster", metadata["namespace"], body["spec"]["cluster"]), 0)

    async def _leader_lease(self, body: Mapping[str, Any], **_: Any) -> None:
        if (body["metadata"].get("namespace"), body["metadata"]["name"]) == self._own_lease:
            self.watched.own_renewal = (body.get("spec") or {}).get("renewTime") or ""
            self.watched.seen_at = time.monotonic()

    def owned(self, event_type: str, body: Mapping[str, Any]) -> None:
        """Queue the owners of an object that carries the operator's label."""
        kind = body["kind"]
        metadata = body["metadata"]
        listed = event_type == "LISTED"
        METRICS.events[kind] += 1
        if event_type != "DELETED" and needs_review(body):
            self._put(restored_objects.key_of(body), 0)
        # The holder renews the Lease every few seconds. Only a new epoch or a state change needs a reconcile.
        if kind == "Lease" and not self._has_changed(
            event_type, _without_renewal(body), "annotations", "deletionTimestamp"
        ):
            return
        if kind == "EndpointSlice" and not self._has_changed(event_type, body, "labels", "ownerReferences"):
            return  # the agents manage the endpoints
        if kind == "Pod" and (cluster := (metadata.get("labels") or {}).get(CLUSTER_LABEL)):
            # An election cannot wait for the routine work of a new leader.
            is_routine = listed and is_ready(status_of(body))
            self._put(Key("Election", metadata["namespace"], cluster), None if is_routine else 0)
        if kind == "Pod" and not listed and (backed_up := _cluster_of_finished_backup(body)):
            # The Job shows its Pod's end about two seconds later, and a stopped application may be waiting.
            self._put(Key(OF_CLUSTER, metadata["namespace"], backed_up), 0)
        for key in owners(body, self.roots):
            delay = EVENT_DELAY if kind in ("Lease", "Pod") and key.kind == "DatabaseCluster" else 0
            self._put(key, None if listed else delay)

    def _has_changed(self, event_type: str, body: Mapping[str, Any], *fields: str) -> bool:
        metadata = body["metadata"]
        key = (body["kind"], metadata.get("namespace", ""), metadata["name"])
        if event_type == "DELETED":
            self._seen.pop(key, None)
            return True
        # Store only a digest: any user who can create a Backup can also give it very large annotations.
        content = sha256(repr([metadata.get("uid"), *(metadata.get(f) for f in fields)]).encode()).digest()
        if self._seen.get(key) == content:
            return False
        self._seen[key] = content
        return True


def _cluster_of_finished_backup(pod: Mapping[str, Any]) -> str | None:
    labels = labels_of(pod)
    containers = status_of(pod).get("containerStatuses") or ()
    has_ended = any("terminated" in container.get("state", {}) for container in containers)
    return labels.get(BACKUP_OF_LABEL) if has_ended and labels.get("matriarch.dev/job") == "backup" else None


def _show(event: Mapping[str, Any], body: Mapping[str, Any]) -> None:
    """Update a cluster's metrics. Drop them once its deletion begins, so that they trigger no alerts."""
    place = (body["metadata"]["namespace"], body["metadata"]["name"])
    if event.get("type") == "DELETED" or body["metadata"].get("deletionTimestamp"):
        METRICS.seen.pop(place, None)
    else:
        METRICS.seen[place] = cluster_gauges(body)


def _without_renewal(body: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the Lease without the WAL positions, which the primary updates with every renewal."""
    metadata = body["metadata"]
    annotations = metadata.get("annotations") or {}
    text = text_without_wal_positions(annotations.get(ANNOTATION, ""))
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
    keys = {
        Key(ref["kind"], namespace, ref["name"])
        for ref in metadata.get("ownerReferences") or ()
        if ref.get("kind") in roots
        and str(ref.get("apiVersion", "")).startswith(f"{GROUP}/")
        and NAME.fullmatch(ref["name"])  # Kubernetes does not validate this name, and any user can set it
    }
    cluster = (metadata.get("labels") or {}).get(CLUSTER_LABEL)
    if cluster:
        keys.add(Key("DatabaseCluster", namespace, cluster))
    return keys
