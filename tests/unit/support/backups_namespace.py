"""An in-memory namespace with a cluster, its schedule and its backups, for the backup reconcilers."""

from __future__ import annotations

import base64
import copy
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

from matriarch.controller.cluster.upgrades import Upgrades
from matriarch.controller.queue import WorkQueue
from matriarch.controller.settings import Settings
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import CONTAINER

NOW = datetime(2026, 3, 10, 2, 5, tzinfo=UTC)
SYSTEM = "7412345678901234567"
OFTEN: Object = {"drill": {"cron": "0 12 * * *"}}  # schedule fields for a daily drill


def store(name: str) -> Object:
    return {"name": name, "s3": {"bucket": name, "credentials": {"secretName": "s3"}}}


class Namespace:
    """The subset of the API server that the backup reconcilers use."""

    def __init__(self, *objects: Object) -> None:
        self.found = {(o["kind"], o["metadata"]["name"]): o for o in objects}

    async def get(self, kind: str, _: str, name: str) -> Object | None:
        return copy.deepcopy(self.found.get((kind, name)))

    async def list(self, kind: str, *_: Any, **__: Any) -> list[Object]:
        return [copy.deepcopy(o) for (object_kind, _), o in self.found.items() if object_kind == kind]

    async def create(self, created: Object, *, dry_run: bool = False) -> Object:
        if not dry_run:
            self.found[created["kind"], created["metadata"]["name"]] = created
        return created

    async def patch(self, kind: str, _: str, name: str, change: Object) -> Object:
        """Merge annotations and top-level spec fields. Other changes are ignored."""
        metadata = self.found[kind, name]["metadata"]
        if "metadata" in change:
            metadata["annotations"] = {**(metadata.get("annotations") or {}), **change["metadata"]["annotations"]}
        self.found[kind, name].setdefault("spec", {}).update(change.get("spec") or {})
        return copy.deepcopy(self.found[kind, name])

    async def delete(self, kind: str, _: str, name: str, **__: Any) -> None:
        self.found.pop((kind, name), None)

    async def apply_status(self, obj: Object, **_: Any) -> None:
        self.found[obj["kind"], obj["metadata"]["name"]]["status"] = obj["status"]

    def env(self, *, image_for: str = "17") -> Any:
        """Return a reconciler environment that has a PostgreSQL image only for the major version `image_for`."""

        async def record(*_: Any, **__: Any) -> None: ...

        return SimpleNamespace(
            kube=self,
            recorder=SimpleNamespace(record=record),
            settings=Settings(postgres_images={image_for: "postgres"}),
            now=lambda: NOW,
            enqueue=lambda *_: None,
            queue=WorkQueue(),
            upgrades=Upgrades(),
            settled={},
        )

    def end_job(self, result: Result) -> None:
        """Complete the only Job with the given result."""
        (job,) = (o for (kind, _), o in self.found.items() if kind == "Job")
        job["status"] = {"conditions": [{"type": "Complete", "status": "True"}]}
        container_status = {"name": CONTAINER, "state": {"terminated": {"message": result.to_json()}}}
        pod = {"kind": "Pod", "metadata": {"name": "pod"}, "status": {"containerStatuses": [container_status]}}
        self.found["Pod", "pod"] = pod

    def task(self) -> JobSpec:
        """Return the spec that was passed to the only Job."""
        (job,) = (o for (kind, _), o in self.found.items() if kind == "Job")
        env = job["spec"]["template"]["spec"]["containers"][0]["env"]
        return JobSpec.from_json(next(variable["value"] for variable in env if variable["name"] == "MATRIARCH_JOB"))


def make_resource(kind: str, name: str, spec: Object, status: Object | None = None, **metadata: Any) -> Object:
    return {
        "apiVersion": "matriarch.dev/v1alpha1",
        "kind": kind,
        "metadata": {
            "name": name,
            "namespace": "prod",
            "uid": f"uid-{name}",
            "generation": 1,
            "resourceVersion": "1",
            "creationTimestamp": "2026-01-01T00:00:00Z",
            **metadata,
        },
        "spec": spec,
        "status": status or {},
    }


def cluster(*stores: str, **backup: Any) -> Object:
    """Return a ready DatabaseCluster with the named stores (default: `near`) and further `spec.backup` fields."""
    spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}}
    spec |= {"backup": {"stores": [store(name) for name in stores or ("near",)], **backup}}
    return make_resource("DatabaseCluster", "orders", spec, {"systemIdentifier": SYSTEM, "readyInstances": 1})


def key_secret() -> Object:
    """Return the encryption key that the user created for the cluster's buckets."""
    key = base64.b64encode(b"0" * 64).decode()
    return {"kind": "Secret", "metadata": {"name": "orders-backup-key", "namespace": "prod"}, "data": {"key": key}}


def schedule(**spec: Any) -> Object:
    return make_resource("BackupSchedule", "nightly", {"cluster": "orders", "cron": "0 2 * * *", **spec})


def backup(days_ago: int, *, of: str | None = "nightly", where: str = "near", **status: Any) -> Object:
    """Return a complete Backup with the ID `id<days_ago>aa`, made by the schedule `of` in the store `where`."""
    created_at = NOW - timedelta(days=days_ago)
    backup_id = f"id{days_ago}aa"
    timestamp = f"{created_at:%Y-%m-%dT%H:%M:%SZ}"
    status = {
        "phase": "Complete",
        "id": backup_id,
        "backupName": f"backup-{created_at:%Y-%m-%dT%H:%M:%S}.000Z-{backup_id}.sql.gz",
        "finishedAt": timestamp,
        "store": store(where),
        "folder": f"prod/orders-{SYSTEM}",
        "systemIdentifier": SYSTEM,
        **status,
    }
    labels = {"matriarch.dev/schedule": of} if of else {}
    return make_resource(
        "Backup", f"b{days_ago}", {"cluster": "orders"}, status, labels=labels, creationTimestamp=timestamp
    )
