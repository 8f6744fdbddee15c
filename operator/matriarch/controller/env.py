"""The dependencies of every reconciler: the API client, the agent client, the Event recorder, queue and settings."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime

from matriarch.controller.agent_client import AgentClient
from matriarch.controller.cluster.objects.mutated_objects import MutatedObjects
from matriarch.controller.cluster.upgrades import ImageCanary, Upgrades
from matriarch.controller.cluster.view import SettledCluster
from matriarch.controller.concurrency import WorkerSlots
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.settings import Settings
from matriarch.kube.client import Kube
from matriarch.kube.events import Recorder


@dataclass(frozen=True, slots=True)
class Env:
    """The dependencies that all reconcilers of a process share.

    Reconcilers keep only state that they can rebuild, because the next reconcile may run on another replica.
    """

    kube: Kube
    agents: AgentClient
    recorder: Recorder
    queue: WorkQueue
    settings: Settings
    image_canary: ImageCanary = field(default_factory=ImageCanary)
    upgrades: Upgrades = field(default_factory=Upgrades)
    mutated_objects: MutatedObjects = field(default_factory=MutatedObjects)
    worker_slots: WorkerSlots = field(default_factory=WorkerSlots)
    health_checks: WorkQueue = field(default_factory=WorkQueue)
    """Health checks have their own queue and need no worker, so that a slow API server cannot delay them."""
    settled: dict[Key, SettledCluster | None] = field(default_factory=dict)
    """An entry for every cluster. It is None while the cluster needs full reconciles instead of health checks."""
    zones: dict[str, str] = field(default_factory=dict)
    """The zone of each node. It is empty if there is only one zone, or if the operator may not list Nodes."""

    def enqueue(self, kind: str, namespace: str, name: str) -> None:
        """Queue a reconcile of another object, such as the owner of the current one."""
        self.queue.add(Key(kind, namespace, name))

    def now(self) -> datetime:
        """Return the wall-clock time in UTC. A reconciler reads it once, while it gathers facts."""
        return datetime.now(UTC)
