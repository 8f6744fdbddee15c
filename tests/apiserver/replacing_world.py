"""A three-instance cluster on a real API server, for tests of in-place restores.

The cluster and Restore reconcilers work on the same objects. Agents, the kubelet and Jobs are simulated.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from matriarch import __version__
from matriarch.common.errors import Unavailable
from matriarch.controller.agent_client import AgentClient, AgentCredentials
from matriarch.controller.cluster.reconcile import reconcile_cluster
from matriarch.controller.queue import Key
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.config import KEY
from tests.apiserver.backup_world import KEY_TEXT, S3, SYSTEM, OffsetClockEnv, World

INSTANCES = ("orders-1", "orders-2", "orders-3")
GIB = 1 << 30
RUNNING: Object = {
    "phase": "Running",
    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-03-01T02:00:00Z"}],
    "containerStatuses": [
        {
            "name": "postgres",
            "image": "i",
            "imageID": "",
            "ready": True,
            "restartCount": 0,
            "state": {"running": {"startedAt": "2026-03-01T02:00:00Z"}},
        }
    ],
}


class FakeAgents(AgentClient):
    """An agent client that returns the responses that a test has set."""

    def __init__(self) -> None:
        super().__init__()
        self.answers: dict[str, Object] = {}
        self.elections: list[str] = []
        """The instances that were asked to start an election."""
        self.segment: Object | None = None
        """The primary's response to a request to switch WAL segments."""

    async def status(self, credentials: AgentCredentials, instance: str, ip: str, *, limit: float) -> dict[str, Any]:
        if instance not in self.answers:
            raise Unavailable(f"{instance} did not answer")
        return self.answers[instance]

    poll = status

    async def end_segment(
        self, credentials: AgentCredentials, instance: str, ip: str, *, limit: float = 5.0
    ) -> dict[str, Any]:
        if self.segment is None:
            raise Unavailable(f"{instance} did not answer")
        return self.segment

    async def elect(
        self, credentials: AgentCredentials, instance: str, ip: str, reason: str, *, limit: float = 1.0
    ) -> None:
        self.elections.append(instance)


@dataclass
class Orders:
    """The cluster `orders`. `restarted` counts incarnations."""

    world: World
    agents: FakeAgents
    restarted: int = 0
    gone: list[str] = field(default_factory=list)
    """The names of deleted Pods, in order of deletion."""

    async def reconcile(self, times: int = 1) -> None:
        """Reconcile the DatabaseCluster, and record which Pods are deleted."""
        for _ in range(times):
            before = await self.pods()
            await reconcile_cluster(Key("DatabaseCluster", self.world.namespace, "orders"), self.world.env)
            self.gone += sorted(set(before) - set(await self.pods()))
        await apply_gate_config(self.world)

    async def pods(self) -> list[str]:
        found = await self.world.kube.list("Pod", self.world.namespace, names.selector("orders"))
        return sorted(p["metadata"]["name"] for p in found if names.INSTANCE_LABEL in p["metadata"]["labels"])

    async def lease_object(self) -> Object:
        lease = await self.world.kube.get("Lease", self.world.namespace, "orders")
        assert lease is not None
        return lease

    async def lease(self) -> LeaseState:
        return lease_codec.from_manifest(await self.lease_object()).state

    async def swap(self, derive: Callable[[LeaseState], LeaseState]) -> None:
        """Update the Lease state, as an agent would."""
        found = await self.lease_object()
        before = lease_codec.from_manifest(found).state
        text = lease_codec.encode(lease_changes.revised(before, derive(before)))
        found["metadata"]["annotations"][lease_codec.ANNOTATION] = text
        await self.world.kube.replace(found)

    async def condition(self, kind: str) -> tuple[str, str, str] | None:
        cluster = await self.world.kube.get("DatabaseCluster", self.world.namespace, "orders")
        assert cluster is not None
        conditions = (cluster.get("status") or {}).get("conditions") or ()
        condition = next((c for c in conditions if c["type"] == kind), None)
        return (condition["status"], condition["reason"], condition["message"]) if condition is not None else None

    async def policies(self) -> dict[str, str | None]:
        """Return the deletion policy of each volume and of the Lease."""
        claims = await self.world.kube.list("PersistentVolumeClaim", self.world.namespace, names.selector("orders"))
        found = {}
        for obj in (*claims, await self.lease_object()):
            annotations = obj["metadata"].get("annotations") or {}
            found[f"{obj['kind']} {obj['metadata']['name']}"] = annotations.get(names.DELETION_POLICY)
        return found

    async def start(self) -> None:
        """Act as the kubelet: report every existing Pod as running."""
        for number, name in enumerate(await self.pods(), 1):
            status = {**RUNNING, "podIP": f"10.0.0.{number}", "podIPs": [{"ip": f"10.0.0.{number}"}]}
            await self.world.kube.patch("Pod", self.world.namespace, name, {"status": status}, subresource="status")

    async def bootstrap(self, system: str) -> None:
        """Make the bootstrap instance the primary and the other instances voters, as their agents would."""
        self.restarted += 1
        state = await self.lease()
        primary, *others = (
            Member(name, f"{self.restarted}-{name}")
            for name in sorted(INSTANCES, key=lambda i: (i != state.bootstrap, i))
        )
        await self.swap(lambda s: lease_changes.bootstrapped(s, primary, system, "n", promises=[s.epoch + 1]))
        await self.swap(lambda s: lease_changes.set_voters(lease_changes.mark_opened(s), "quorum", others, 1))

    async def answer(self, *, free: int = 10 * GIB, kept: tuple[str, ...] = ()) -> None:
        """Make the agents report a healthy cluster."""
        state = await self.lease()
        assert state.holder is not None
        streams = [
            {"instance": v.instance, "incarnation": v.incarnation, "state": "streaming", "lag_bytes": 0}
            for v in state.voters
        ]
        common: Object = {
            "release": __version__,
            "state": "running",
            "ready": True,
            "door": "open",
            "config_generation": 99,
            "kept_data": [],
            "disk": {"total_bytes": 20 * GIB, "free_bytes": free},
        }
        self.agents.answers = {
            v.instance: {**common, "role": "replica", "incarnation": v.incarnation, "voter": True} for v in state.voters
        }
        holder = {"role": "primary", "incarnation": state.holder.incarnation, "streams": streams}
        self.agents.answers[state.holder.instance] = {**common, **holder, "kept_data": list(kept)}
        await apply_gate_config(self.world)


async def apply_gate_config(world: World) -> None:
    """Make the agents open or close their connection gates according to the ConfigMap."""
    found = await world.kube.get("ConfigMap", world.namespace, names.config("orders"))
    document = json.loads(found["data"][KEY]) if found is not None else {}
    assert isinstance(world.env.agents, FakeAgents)
    for answer in world.env.agents.answers.values():
        answer["closed_by"] = answer["told_closed_by"] = document.get("closed_by", "")
        answer["lets_in"] = not answer["closed_by"]


async def create_orders_cluster(world: World, **spec: Any) -> Orders:
    """Create a cluster with a backup store and key, and reconcile it until it is available."""
    agents = FakeAgents()
    world.env = OffsetClockEnv(world.kube, agents, world.env.recorder, world.env.queue, world.env.settings)
    await world.create_store_secret()
    await world.create("Secret", "orders-backup-key", stringData={"key": KEY_TEXT})
    cluster_spec: Object = {
        "version": "17",
        "instances": 3,
        "storage": {"size": "20Gi"},
        "backup": {"stores": [S3]},
        "bootstrap": {"fromStore": "Never"},  # No node runs the Job that searches the stores.
        **spec,
    }
    cluster_spec = {key: value for key, value in cluster_spec.items() if value is not None}
    await world.create("DatabaseCluster", "orders", cluster_spec)
    orders = Orders(world, agents)
    await orders.reconcile(2)
    await orders.bootstrap(SYSTEM)
    await orders.start()
    await orders.answer()
    await orders.reconcile(2)
    assert await orders.condition("Available") is not None
    return orders
