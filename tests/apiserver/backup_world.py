"""A namespace on a real API server in which the backup reconcilers run.

There are no nodes and no Kubernetes controllers. `World` writes the statuses that kubelets, the Job controller and a
cluster's agents would write, in the form that the API server accepts from them.
"""

from __future__ import annotations

import uuid
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl
from dev.servers.apiserver import ApiServer
from matriarch.common import pki, reasons
from matriarch.controller.agent_client import AgentClient
from matriarch.controller.backup import reconcile as backup_reconcile
from matriarch.controller.env import Env
from matriarch.controller.migration import reconcile as migration_reconcile
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.reconcile import RECONCILERS, run_one
from matriarch.controller.restore import reconcile as restore_reconcile
from matriarch.controller.schedule import reconcile as schedule_reconcile
from matriarch.controller.settings import Settings
from matriarch.decide.backup.encryption import default_secret_name, uses_default_key
from matriarch.jobs import result as job_result
from matriarch.jobs import spec as job_spec
from matriarch.kube.client import Kube, Object
from matriarch.kube.events import Recorder

_RECONCILER_MODULES = {
    module.__name__ for module in (backup_reconcile, restore_reconcile, schedule_reconcile, migration_reconcile)
}
RECONCILED_KINDS = {kind for kind, reconciler in RECONCILERS.items() if reconciler.__module__ in _RECONCILER_MODULES}
_BUILT_IN_VERSIONS = {
    "Secret": "v1",
    "PersistentVolumeClaim": "v1",
    "Pod": "v1",
    "Deployment": "apps/v1",
    "StatefulSet": "apps/v1",
}
SYSTEM = "7412345678901234567"
IMAGE = "localhost/matriarch/postgres:test"
KEY_TEXT = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
API = "matriarch.dev/v1alpha1"
SHA = "ab" * 32


@dataclass
class ClockOffset:
    """Mutable, so that a test can advance the clock of a frozen environment."""

    seconds: float = 0.0


@dataclass(frozen=True)
class OffsetClockEnv(Env):
    """An environment whose clock runs ahead of real time."""

    clock_offset: ClockOffset = field(default_factory=ClockOffset)

    def now(self) -> datetime:
        return datetime.fromtimestamp(datetime.now(UTC).timestamp() + self.clock_offset.seconds, UTC)


class ControllerCrash(BaseException):
    """Simulates a crash of the controller process."""


class CrashingKube(Kube):
    """An API client that simulates a controller crash after `crash_before` writes."""

    crash_before: int | None = None
    changes: int = 0

    async def _call(self, method: str, path: str, **more: Any) -> Object:
        if method != "GET" and "/events" not in path and "dryRun" not in (more.get("query") or ()):
            if self.crash_before is not None and self.changes >= self.crash_before:
                raise ControllerCrash
            self.changes += 1
        return await super()._call(method, path, **more)


async def supply_key(kube: Kube, namespace: str, cluster: str, spec: Object) -> None:
    """Act as the user: create the key that a cluster with this spec needs for its buckets, unless it exists."""
    name = default_secret_name(cluster)
    if uses_default_key(spec.get("backup") or {}) and await kube.get("Secret", namespace, name) is None:
        metadata = {"name": name, "namespace": namespace}
        await kube.create({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"key": KEY_TEXT}})


@dataclass
class World:
    kube: CrashingKube
    env: OffsetClockEnv
    namespace: str
    kubectl: Kubectl

    async def run(self) -> None:
        """Run the reconcilers until no queued item is due."""
        queue = self.env.queue
        for _ in range(200):
            if not queue.waiting:
                return
            key = await queue.get()
            if key.kind in RECONCILED_KINDS:
                await run_one(key, self.env)
            else:
                queue.done(key)
        raise AssertionError("the controller's queue did not drain")

    async def reconcile(self, kind: str, name: str) -> Object:
        """Reconcile an object until it stops changing, and return it."""
        before = ""
        for _ in range(12):  # a reconciler may request an immediate requeue
            self.env.queue.add(Key(kind, self.namespace, name))
            await self.run()
            found = await self.kube.get(kind, self.namespace, name)
            assert found is not None
            if found["metadata"]["resourceVersion"] == before:
                return found
            before = found["metadata"]["resourceVersion"]
        raise AssertionError(f"{kind} {name} did not stop changing")

    async def create(self, kind: str, name: str, spec: Object | None = None, **more: Any) -> Object:
        version = _BUILT_IN_VERSIONS.get(kind, API)
        metadata = {"name": name, "namespace": self.namespace, **more.pop("metadata", {})}
        obj = {"apiVersion": version, "kind": kind, "metadata": metadata, **more}
        if spec is not None:
            obj["spec"] = spec
        return await self.kube.create(obj)

    async def create_cluster(self, name: str = "orders", *, stores: list[Object] | None = None, **spec: Any) -> Object:
        """Create a cluster, and write the status of an available one."""
        backup = {"backup": {"stores": stores or [S3]}} if stores != [] else {}
        spec = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}, **backup, **spec}
        await supply_key(self.kube, self.namespace, name, spec)
        created = await self.create("DatabaseCluster", name, spec)
        labels = {"matriarch.dev/cluster": name}
        account = {"metadata": {"name": f"{name}-backup", "namespace": self.namespace, "labels": labels}}
        await self.kube.create({"apiVersion": "v1", "kind": "ServiceAccount", **account})
        return await self.mark_available(created["metadata"]["name"])

    async def mark_available(self, name: str, *, ready: int = 3) -> Object:
        condition = {
            "type": "Available",
            "status": "True" if ready else "False",
            "reason": "PrimaryServes",
            "lastTransitionTime": "2026-03-01T02:00:00Z",
        }
        status = {"readyInstances": ready, "systemIdentifier": SYSTEM, "conditions": [condition]}
        obj = {"kind": "DatabaseCluster", "metadata": {"name": name, "namespace": self.namespace}, "status": status}
        return await self.kube.apply_status(obj, manager="matriarch-controller")

    async def create_ca_secret(self, name: str) -> None:
        """Create the cluster's CA Secret, as its reconciler would."""
        pair = pki.create_ca(name, self.namespace, datetime.now(UTC))
        data = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": pair.certificate}
        await self.create("Secret", f"{name}-ca", stringData=data)

    async def reconcile_backups(self, cluster: str) -> None:
        """Run the cluster-wide backup reconciler."""
        self.env.queue.add(Key("ClusterBackups", self.namespace, cluster))
        await self.run()

    async def create_store_secret(self) -> None:
        await self.create("Secret", "s3", stringData={"ACCESS_KEY_ID": "a", "SECRET_ACCESS_KEY": "b"})

    async def jobs(self, purpose: str | None = None) -> list[Object]:
        labels = {"matriarch.dev/job": purpose} if purpose else None
        found = await self.kube.list("Job", self.namespace, labels)
        return sorted(found, key=lambda job: job["metadata"]["name"])

    async def terminate_pod(
        self, job: Object, result: job_result.Result | None, *, code: int = 0, reason: str = "Error"
    ) -> None:
        """Act as the kubelet: terminate the Job's Pod, with `result`, if any, as its termination message."""
        pod = await self.create(
            "Pod",
            f"{job['metadata']['name'][:50]}-{uuid.uuid4().hex[:5]}",
            job["spec"]["template"]["spec"],  # must pass the restricted Pod Security Standard unchanged
            metadata={"labels": {"batch.kubernetes.io/job-name": job["metadata"]["name"]}},
        )
        ended: Object = {"exitCode": code, "reason": "Completed" if code == 0 else reason}
        if result is not None:
            ended["message"] = result.to_json()
        container = {"name": "backup", "image": IMAGE, "imageID": "", "ready": False, "restartCount": 0}
        status = {
            "phase": "Succeeded" if code == 0 else "Failed",
            "containerStatuses": [{**container, "state": {"terminated": ended}}],
        }
        await self.kube.patch("Pod", self.namespace, pod["metadata"]["name"], {"status": status}, subresource="status")

    async def mark_job_finished(self, job: Object, *, failed: str | None = None) -> None:
        """Act as the Job controller: mark the Job as complete, or as failed with the reason `failed`."""
        now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
        kinds = ("FailureTarget", "Failed") if failed else ("SuccessCriteriaMet", "Complete")
        conditions = [
            {
                "type": kind,
                "status": "True",
                "reason": failed or "CompletionsReached",
                "message": "",
                "lastProbeTime": now,
                "lastTransitionTime": now,
            }
            for kind in kinds
        ]
        status: Object = {"startTime": now, "ready": 0, "terminating": 0, "conditions": conditions}
        status |= {"failed": 1} if failed else {"succeeded": 1, "completionTime": now}
        name = job["metadata"]["name"]
        await self.kube.patch("Job", self.namespace, name, {"status": status}, subresource="status")

    async def complete_job(self, job: Object, result: job_result.Result) -> None:
        """Complete the Job successfully."""
        await self.terminate_pod(job, result)
        await self.mark_job_finished(job)

    async def fail_job(self, job: Object, result: job_result.Result) -> None:
        """Fail the Job with an error that is not retried."""
        await self.terminate_pod(job, result, code=20)
        await self.mark_job_finished(job, failed="PodFailurePolicy")

    def restart_controller(self) -> None:
        """Discard the controller's in-memory state, as a restart would."""
        queue = WorkQueue()
        self.env = OffsetClockEnv(self.kube, self.env.agents, Recorder(self.kube, "test"), queue, self.env.settings)


S3: Object = {
    "name": "offsite",
    "s3": {
        "bucket": "backups",
        "prefix": "here",
        "endpoint": "http://10.0.0.1:7070",
        "credentials": {"secretName": "s3"},
    },
}


async def start_backup(world: World, name: str = "by-hand", **spec: object) -> tuple[Object, Object]:
    """Create and reconcile a Backup, and return it with its Job."""
    await world.create("Backup", name, {"cluster": "orders", **spec})
    backup = await world.reconcile("Backup", name)
    return backup, next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)


def task_of(job: Object) -> job_spec.JobSpec:
    """Return the task that is passed to the Job."""
    env = job["spec"]["template"]["spec"]["containers"][0]["env"]
    return job_spec.JobSpec.from_json(next(e["value"] for e in env if e["name"] == "MATRIARCH_JOB"))


def backup_result(name: str, **more: Any) -> job_result.Result:
    """Return the backup engine's result for a completed or verified backup."""
    backup = job_result.BackupResult(
        id=name.split("Z-")[1].split(".", maxsplit=1)[0],
        name=name,
        sequence=1,
        started="2026-03-01T02:00:00.000Z",
        finished="2026-03-01T02:00:09.000Z",
        size=300_000_000,
        stored_size=90_000_000,
        location=f"s3://backups/here/{name}",
        sha256=SHA,
        manifest="manifests/1.json",
        manifest_sha256=SHA,
        encrypted=True,
        key_id="0123456789abcdef",
        server_version="17.11",
        system_identifier=SYSTEM,
        timeline=1,
        snapshot_lsn="0/3000148",
        source="standby",
        instance="orders-2",
        databases=(job_result.DatabaseResult(name="shop", owner="keeper", size=300_000_000),),
        tables=8,
        rows=214_000,
    )
    fields = {"ok": True, "task": "backup", "reason": reasons.Reason.COMPLETED, "message": "Done.", "backup": backup}
    return job_result.Result(**(fields | more))


def failed_result(task: job_spec.Task, reason: reasons.Reason, message: str) -> job_result.Result:
    return job_result.Result(ok=False, task=task, reason=reason, message=message)


def status_and_reason(obj: Object, kind: str) -> tuple[str, str] | None:
    """Status and reason of one condition."""
    found = next((c for c in obj["status"].get("conditions") or () if c["type"] == kind), None)
    return (found["status"], found["reason"]) if found else None


def event_reasons(found: Iterable[Object]) -> set[str]:
    return {event["reason"] for event in found}


@pytest.fixture
async def world(api_server: ApiServer, kubectl: Kubectl, definitions: None) -> AsyncIterator[World]:
    """A fresh namespace that admits only restricted Pods, with the CRDs installed."""
    kube = CrashingKube.connect(kubeconfig=api_server.kubeconfig)
    assert isinstance(kube, CrashingKube)
    namespace = f"t-{uuid.uuid4().hex[:12]}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    await kube.create({"kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
    await kube.create({"kind": "ServiceAccount", "metadata": {"name": "default", "namespace": namespace}})
    agents = AgentClient()
    settings = Settings(postgres_images={"17": IMAGE})
    env = OffsetClockEnv(kube, agents, Recorder(kube, "test"), WorkQueue(), settings)
    try:
        yield World(kube, env, namespace, kubectl)
    finally:
        await agents.close()
        await kube.close()
