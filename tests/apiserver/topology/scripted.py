"""A cluster with members whose engine is scripted, and its backups."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest

from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.backup.reconcile import reconcile_cluster_backups
from matriarch.controller.queue import Key
from matriarch.controller.topology import reconcile
from matriarch.resources.members import SERVES_LABEL
from matriarch.topology.engine import MemberState, Outcome
from tests.specs.api_manifests import S3

WRITERS = {"mode": "master-master"}


@dataclass
class ScriptedEngine:
    states: dict = field(default_factory=dict)
    problems: tuple = ()
    seen: object = None

    def parameters(self, role):
        return {"shared_preload_libraries": "pglogical", "max_worker_processes": "16", "track_commit_timestamp": "on"}

    async def reconcile(self, members, journal):
        self.seen = members.topology
        states = {m.name: MemberState(state=self.states.get(m.name, "Active")) for m in members.topology.members}
        return Outcome(members=states, problems=self.problems)


@pytest.fixture
def engine(monkeypatch):
    scripted = ScriptedEngine()
    monkeypatch.setattr(reconcile, "load_engine", lambda name: scripted)
    return scripted


async def members(world):
    found = await world.kube.list("DatabaseCluster", world.namespace)
    return {m["metadata"]["name"]: m for m in found if m["metadata"]["name"] != world.name}


async def settle(world, unavailable=()):
    """Reconcile the parent while its members report that they are ready."""
    for _ in range(3):
        await world.reconcile()
        for name, member in (await members(world)).items():
            state = "False" if name in unavailable else "True"
            common = {
                "status": state,
                "reason": "Scripted",
                "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }
            status = {
                "observedGeneration": member["metadata"]["generation"],
                "conditions": [{"type": kind, **common} for kind in ("Ready", "Available")],
                "readyInstances": 3,
                "primary": f"{name}-1",
            }
            await world.kube.patch("DatabaseCluster", world.namespace, name, {"status": status}, subresource="status")
    await world.reconcile()


def serves(member):
    return SERVES_LABEL in member["metadata"]["labels"]


SHARDED = {"mode": "sharded", "sharded": {"engine": "fdw"}}
BUCKET = {"stores": [{"name": "main", "s3": S3}]}
DONE = {"phase": "Complete", "storedBytes": 10}


async def create(world, kind, name, spec):
    await world.kube.create({"kind": kind, "metadata": {"name": name, "namespace": world.namespace}, "spec": spec})


async def back_up(world, name, results=None, **spec):
    """Create a Backup of the parent, give its members' Backups these statuses, and return its own."""
    await create(world, "Backup", name, {"cluster": "orders", **spec})
    key = Key(OF_CLUSTER, world.namespace, "orders")
    await reconcile_cluster_backups(key, world.env)
    for member, status in (results or {}).items():
        await world.kube.patch("Backup", world.namespace, f"{name}-{member}", {"status": status}, subresource="status")
    for _ in range(2):
        await reconcile_cluster_backups(key, world.env)
    return (await world.get("Backup", name))["status"]
