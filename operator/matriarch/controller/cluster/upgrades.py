"""Roll an operator upgrade out to the clusters, a few at a time.

After an upgrade every cluster is out of date at once. An image with which no Pod has become ready yet is tried by one
cluster first, or a mistyped tag would take down a Pod of each. That cluster has a replica, because a single instance
would stay down until the tag is corrected. This state is in memory only; a new leader tries the image again.

`decide/cluster/upgrade.py` decides which clusters wait. A cluster's status records when its update began, so a new
leader knows the running updates before it starts another. Waiting clusters poll every few seconds and the first one
gets a free slot. None starves, because each needs only one turn.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from matriarch.api.cluster.topology import has_members
from matriarch.controller.cluster.facts import is_ready
from matriarch.controller.images import default_image
from matriarch.controller.maintenance.windows import restarts_held_until
from matriarch.controller.queue import Key
from matriarch.controller.settings import Settings
from matriarch.decide.objects import annotations_of, parse_time, status_of
from matriarch.kube.client import Kube, Object
from matriarch.resources.names import IMAGE
from matriarch.resources.pod import CONTAINER

MAX_SLOT_TIME = timedelta(minutes=30)
"""The longest that one cluster can hold up the others. After this time its update continues, but occupies no slot."""


@dataclass(slots=True)
class ImageCanary:
    _proven: set[str] = field(default_factory=set)
    _first: dict[str, tuple[Key, datetime]] = field(default_factory=dict)

    def seen(self, pods: Iterable[Object], serving: Collection[str] = ()) -> None:
        """Mark the images of ready Pods as proven.

        `serving` names the instances that count as ready even if their probe fails while they catch up.
        """
        for pod in pods:
            if is_ready(status_of(pod)) or pod["metadata"]["name"] in serving:
                asked = annotations_of(pod).get(IMAGE)
                self._proven.add(asked or next(c["image"] for c in pod["spec"]["containers"] if c["name"] == CONTAINER))

    async def choose_successor(self, image: str, now: datetime, kube: Kube, settings: Settings) -> None:
        """Make a Ready cluster with replicas the canary for this image, if one uses it and may restart now.

        This is called before a single-instance cluster would try the image. Raises the errors of `Kube.list`.
        """
        if image in self._proven or image in self._first:
            return

        def able(cluster: Object) -> Object | None:
            spec = cluster["spec"]
            status = status_of(cluster)
            if spec.get("engine") == "sqlite" or has_members(cluster):  # A parent has no Pods.
                return None
            desired = spec.get("image") or default_image(settings, cluster, str(spec["version"]))
            fits = desired == image and spec["instances"] > 1 and status.get("phase") == "Ready"
            return {"metadata": cluster["metadata"]} if fits else None

        for candidate in await kube.list("DatabaseCluster", settings.watch_namespace or None, keep=able):
            first = Key("DatabaseCluster", candidate["metadata"]["namespace"], candidate["metadata"]["name"])
            if await restarts_held_until(kube, first.namespace, first.name, now) is None:
                self._first.setdefault(image, (first, now))
                return

    def tried_by(self, key: Key, image: str, now: datetime) -> str:
        """Return the other cluster that is trying the image, as `namespace/name`, or "" if `key` may use the image."""
        first = self._first.get(image)
        if image in self._proven or first is None or first[0] == key or now - first[1] >= MAX_SLOT_TIME:
            return ""
        return f"{first[0].namespace}/{first[0].name}"

    def begin(self, key: Key, image: str, now: datetime) -> bool:
        """Return whether `key` may start a Pod of this image. If it is unproven, `key` becomes the canary."""
        if self.tried_by(key, image, now):
            return False
        if image not in self._proven and self._first.get(image, (None,))[0] != key:
            self._first[image] = (key, now)
        return True


@dataclass(slots=True)
class Upgrades:
    """The clusters that are being upgraded, as known to this process."""

    _since: dict[Key, datetime] = field(default_factory=dict)
    _recalled: bool = False

    def seen(self, key: Key, since: datetime | None) -> None:
        """Record the update's start time from a cluster's status. None means that it is not updating, or is deleted."""
        if since is None:
            self._since.pop(key, None)
        else:
            self._since[key] = since

    async def recall(self, kube: Kube, namespace: str) -> None:
        """Load the running updates from all cluster statuses, once per process. Raises the errors of `Kube.list`."""
        if self._recalled:
            return
        for cluster in await kube.list("DatabaseCluster", namespace or None):
            metadata = cluster["metadata"]
            rollout = status_of(cluster).get("rollout") or {}
            if since := parse_time(rollout.get("beganAt")):
                self._since.setdefault(Key("DatabaseCluster", metadata["namespace"], metadata["name"]), since)
        self._recalled = True

    def crowded(self, key: Key, now: datetime, at_once: int) -> bool:
        """Return whether `key` must wait for an upgrade slot. A cluster that has started never waits."""
        if key in self._since:
            return False
        return sum(now - since < MAX_SLOT_TIME for since in self._since.values()) >= at_once

    def begin(self, key: Key, now: datetime) -> None:
        """Count the cluster as updating until its status shows otherwise."""
        self._since.setdefault(key, now)
