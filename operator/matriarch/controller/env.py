"""What every reconciler is given: the API server, the agents, the recorder, the queue and the settings."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime

from matriarch.controller.agent_client import AgentClient
from matriarch.controller.cluster.mutated_objects import MutatedObjects
from matriarch.controller.cluster.upgrades import ImageCanary, Upgrades
from matriarch.controller.concurrency import WorkerSlots
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.settings import Settings
from matriarch.kube.client import Kube
from matriarch.kube.events import Recorder

MANAGER = "matriarch-controller"


@dataclass(frozen=True, slots=True)
class Env:
    """One per process. Reconcilers hold no state of their own: they may be run on another replica next time."""

    kube: Kube
    agents: AgentClient
    recorder: Recorder
    queue: WorkQueue
    settings: Settings
    trials: ImageCanary = field(default_factory=ImageCanary)
    upgrades: Upgrades = field(default_factory=Upgrades)
    rewritten: MutatedObjects = field(default_factory=MutatedObjects)
    places: WorkerSlots = field(default_factory=WorkerSlots)

    def enqueue(self, kind: str, namespace: str, name: str) -> None:
        """Have another object looked at, for example the owner of this one."""
        self.queue.add(Key(kind, namespace, name))

    def now(self) -> datetime:
        """The wall clock, UTC; asked once per reconcile, while gathering."""
        return datetime.now(UTC)
