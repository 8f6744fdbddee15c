"""A stuck Backup blocks other Backups only for a limited time, and a Restore takes priority over queued ones."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from matriarch.controller.backup.reconcile import reconcile_cluster_backups
from matriarch.controller.queue import Key
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import CONTAINER
from tests.unit.support.backups_namespace import SYSTEM, Namespace, backup, cluster, make_resource, store

PLAIN = {"disabled": "i-accept-plaintext-backups"}
KEY = Key("ClusterBackups", "prod", "orders")


def secret(name: str, **data: bytes) -> Object:
    return {**make_resource("Secret", name, {}), "data": {k: base64.b64encode(v).decode() for k, v in data.items()}}


CREDENTIALS = secret("s3", ACCESS_KEY_ID=b"a", SECRET_ACCESS_KEY=b"b")


def started_backup(**status: Any) -> Object:
    """Return a Backup whose Pod has been pending for 15 minutes."""
    name = f"backup-2026-03-10T01:50:00.000Z-{'a' * 10}.sql.gz"
    fields = {
        "phase": "Running",
        "backupName": name,
        "startedAt": "2026-03-10T01:50:00Z",
        "attempt": 1,
        "store": store("near"),
    }
    fields |= {"folder": f"prod/orders-{SYSTEM}", **status}
    return make_resource("Backup", "first", {"cluster": "orders"}, fields, creationTimestamp="2026-03-10T01:50:00Z")


def queued() -> Object:
    return make_resource("Backup", "second", {"cluster": "orders"}, creationTimestamp="2026-03-10T01:55:00Z")


def ready(found: Object) -> Object:
    return next(c for c in found["status"]["conditions"] if c["type"] == "Ready")


@pytest.mark.parametrize(
    ("existing", "reason", "message"),
    [((CREDENTIALS,), "ImagePullBackOff", "ImagePullBackOff"), ((), "ContainerCreating", "Secret s3 does not exist")],
)
async def test_pod_that_never_starts_fails_backup_and_unblocks_queue(
    existing: tuple[Object, ...], reason: str, message: str
) -> None:
    waiting = {"name": CONTAINER, "state": {"waiting": {"reason": reason}}}
    pod = make_resource(
        "Pod", "pod", {}, {"phase": "Pending", "containerStatuses": [waiting]}, creationTimestamp="2026-03-10T01:50:00Z"
    )
    keyless = cluster(encryption=PLAIN)
    namespace = Namespace(keyless, started_backup(), queued(), pod, *existing)
    jobs = set[str]()
    for _ in range(12):
        await reconcile_cluster_backups(KEY, namespace.env())
        jobs |= {name for kind, name in namespace.found if kind == "Job" and "-backup-" in name}
        if namespace.found["Backup", "first"]["status"]["phase"] == "Failed":
            break
    first = namespace.found["Backup", "first"]["status"]
    assert (first["phase"], first.get("error", {}).get("reason")) == ("Failed", "NeverStarted")
    assert message in first["error"]["message"]
    assert len([name for name in jobs if "uidfirst" in name]) == 3
    await reconcile_cluster_backups(KEY, namespace.env())
    assert ready(namespace.found["Backup", "second"])["reason"] != "Queued"


@pytest.mark.parametrize(("phase", "reason"), [("Pending", "RestoreInProgress"), ("Failed", "Starting")])
async def test_queued_backups_do_not_starve_restore(phase: str, reason: str) -> None:
    waiting = {"type": "Ready", "status": "False", "reason": "BackupInProgress", "message": "Waits for Backup first."}
    spec = {"source": {"backup": {"name": "b1"}}, "target": {"cluster": "orders"}, "inPlace": {"confirm": "orders"}}
    restore = make_resource(
        "Restore", "back", spec, {"phase": phase, "conditions": [waiting, {"type": "Waiting", "status": "True"}]}
    )
    namespace = Namespace(cluster(encryption=PLAIN), backup(1), queued(), restore, CREDENTIALS)
    await reconcile_cluster_backups(KEY, namespace.env())
    assert ready(namespace.found["Backup", "second"])["reason"] == reason
