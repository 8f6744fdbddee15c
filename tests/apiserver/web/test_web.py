"""The REST API as installed: two processes with the chart's permissions, real tokens and a real API server."""

from __future__ import annotations

import asyncio
import os
import ssl
import subprocess
import sys
from dataclasses import dataclass

import pytest

from dev.clients.kubectl import wait
from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.common.errors import Refused
from matriarch.kube.client import Object
from matriarch.kube.config import connection
from tests.apiserver.backup_world import World
from tests.apiserver.web.replicas import HOME, Replicas, create_completed_backup, web

__all__ = ["web"]


BACKUPS = "/api/database/backup"


@dataclass(frozen=True)
class Callers:
    """The tokens of an account that can edit Matriarch's resources in the namespace, and of one without permissions."""

    editor: str
    unprivileged: str


@pytest.fixture
async def callers(world: World) -> Callers:
    """Create both accounts, and their tokens with `kubectl create token`."""
    kubectl = world.kubectl
    namespace = world.namespace
    role = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "Role",
        "metadata": {"name": "editor"},
        "rules": [
            {
                "apiGroups": ["matriarch.dev"],
                "resources": ["databaseclusters", "backups", "backupschedules", "restores", "migrations"],
                "verbs": ["get", "list", "create"],
            }
        ],
    }
    kubectl.apply(role, namespace=namespace)
    found = []
    for name in ("editor", "nobody"):
        kubectl.run("create", "serviceaccount", name, "-n", namespace)
        found.append(kubectl.run("create", "token", name, "-n", namespace).strip())
    kubectl.run(
        "create", "rolebinding", "editor", "--role=editor", f"--serviceaccount={namespace}:editor", "-n", namespace
    )
    can_i = ("auth", "can-i", "create", "backups.matriarch.dev", "-n", namespace)
    editor = f"--as=system:serviceaccount:{namespace}:editor"
    wait(  # the API server learns of a new binding asynchronously
        "the editor's permissions", lambda: "yes" in kubectl.run(*can_i, editor) or None, timeout=60
    )
    return Callers(*found)


@pytest.mark.core
async def test_backup_is_created_and_can_be_watched(world: World, web: Replicas, callers: Callers) -> None:
    await world.create_cluster()
    created = await web.request("POST", BACKUPS, callers.editor, {"action": "create", "method": "physical"})
    assert (created.status, created.body["cluster"], created.body["state"]) == (202, "orders", "Pending")
    backup = await world.kube.get("Backup", world.namespace, created.body["name"])
    assert backup is not None
    assert backup["spec"] == {"cluster": "orders", "method": "physical"}
    fetched = await web.request("GET", created.headers["Location"], callers.editor, replica=1)
    assert (fetched.status, fetched.body["name"]) == (200, created.body["name"])
    assert created.body["watch"] == created.headers["Location"]


@pytest.mark.core
async def test_requests_use_the_permissions_of_the_caller(world: World, web: Replicas, callers: Callers) -> None:
    await world.create_cluster()
    for method, path, body in (
        ("GET", f"{BACKUPS}?action=list&cluster=orders", None),
        ("GET", f"{BACKUPS}?action=health&cluster=orders", None),
        ("POST", f"{BACKUPS}?cluster=orders", {"action": "create"}),
        ("POST", f"{BACKUPS}?cluster=orders", {"action": "restore", "backupId": "latest"}),
    ):
        refused = await web.request(method, path, callers.unprivileged, body)
        assert (refused.status, refused.body["reason"]) == (403, "Forbidden")
        assert f"system:serviceaccount:{world.namespace}:nobody" in refused.body["message"]
        for token in (None, "", "made-up", f"{callers.editor}x"):
            unknown = await web.request(method, path, token, body)
            assert (unknown.status, unknown.body["reason"]) == (401, "Unauthorized")
            assert unknown.headers["WWW-Authenticate"].startswith("Bearer")
    in_other_namespace = await web.request("GET", f"{BACKUPS}?namespace={HOME}", callers.editor)
    assert in_other_namespace.status == 403
    assert not await world.kube.list("Backup", world.namespace)


async def test_backups_are_listed_and_their_health_is_reported(world: World, web: Replicas, callers: Callers) -> None:
    await world.create_cluster()
    await create_completed_backup(world, "nightly-1", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    found = await web.request("GET", f"{BACKUPS}?action=list", callers.editor)
    assert (found.status, found.body["total"]) == (200, 1)
    assert found.body["backups"][0]["backupId"] == "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc"
    health = await web.request("GET", f"{BACKUPS}?action=health", callers.editor)
    assert (health.status, health.body["healthy"]) == (503, False)  # not reconciled yet
    await world.create_store_secret()
    await world.reconcile_backups("orders")
    reconciled = await web.request("GET", f"{BACKUPS}?action=health", callers.editor)
    assert "BackupHealthy" in {c["type"] for c in reconciled.body["conditions"]}
    assert reconciled.status == (200 if reconciled.body["healthy"] else 503)


async def test_migration_status_is_up_to_date_only_for_the_current_spec(
    world: World, web: Replicas, callers: Callers
) -> None:
    path = "/api/database/migrations/status"
    await world.create_cluster()
    assert (await web.request("GET", path, callers.unprivileged)).status == 403
    none = await web.request("GET", path, callers.editor)
    assert (none.status, none.body["upToDate"], none.body["migrations"]) == (200, False, [])
    for name, cluster in (("shop", "orders"), ("other", "billing")):
        await world.create("Migration", name, {"cluster": cluster, "source": {"image": {"name": "shop:1"}}})
    ready = {"type": "Ready", "status": "True", "reason": "UpToDate", "lastTransitionTime": "2026-03-01T02:00:00Z"}
    status = {"observedGeneration": 1, "conditions": [ready], "history": {"appliedCount": 3, "latest": "003_c"}}
    target = {"name": "shop", "namespace": world.namespace}
    await world.kube.apply_status({"kind": "Migration", "metadata": target, "status": status}, manager="test")
    found = (await web.request("GET", path, callers.editor)).body
    assert found["upToDate"]
    assert [(m["name"], m["appliedCount"], m["latest"]) for m in found["migrations"]] == [("shop", 3, "003_c")]
    await world.kube.patch("Migration", world.namespace, "shop", {"spec": {"source": {"image": {"name": "shop:2"}}}})
    assert not (await web.request("GET", path, callers.editor)).body["upToDate"]


async def test_in_place_restore_resolves_the_backup_id_and_sets_the_application_selector(
    world: World, web: Replicas, callers: Callers
) -> None:
    await world.create_cluster()
    await create_completed_backup(world, "nightly-1", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    await create_completed_backup(world, "nightly-2", "backup-2024-01-15T12:40:00.000Z-k3aaaaaaaa.sql.gz.enc")
    created = await web.request(
        "POST",
        BACKUPS,
        callers.editor,
        {"action": "restore", "backupId": "backup-2024-01-15-123456", "application": {"app": "shop"}},
    )
    assert (created.status, created.body["backup"], created.body["inPlace"]) == (202, "nightly-1", True)
    assert created.body["message"].startswith("Nothing is restored yet.")
    restore = await world.kube.get("Restore", world.namespace, created.body["name"])
    assert restore is not None
    assert restore["spec"]["inPlace"] == {
        "confirm": "orders",
        "applicationSelector": {"matchLabels": {"app": "shop"}},
    }
    fetched = await web.request("GET", created.headers["Location"], callers.editor)
    assert (fetched.status, fetched.body["state"]) == (200, "Pending")

    ambiguous = await web.request(
        "POST", BACKUPS, callers.editor, {"action": "restore", "backupId": "backup-2024-01-15-12"}
    )
    assert (ambiguous.status, ambiguous.body["reason"]) == (400, "BackupAmbiguous")
    assert "k3vq7m2xw4" in ambiguous.body["message"]
    assert "k3aaaaaaaa" in ambiguous.body["message"]
    none = await web.request("POST", BACKUPS, callers.editor, {"action": "restore", "backupId": "other"})
    assert (none.status, none.body["reason"]) == (404, "BackupNotFound")
    assert len(await world.kube.list("Restore", world.namespace)) == 1


async def test_a_restore_into_a_new_cluster(world: World, web: Replicas, callers: Callers) -> None:
    await world.create_cluster()
    await create_completed_backup(world, "nightly-1", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    request: Object = {"action": "restore", "backupId": "k3vq7m2xw4", "target": "copy", "overrides": {"instances": 1}}
    created = await web.request("POST", BACKUPS, callers.editor, request)
    assert (created.status, created.body["cluster"], created.body["inPlace"]) == (202, "copy", False)
    name_conflict = await web.request("POST", BACKUPS, callers.editor, {**request, "target": "orders"})
    assert (name_conflict.status, name_conflict.body["reason"]) == (409, "TargetExists")
    misspelt = await web.request("POST", BACKUPS, callers.editor, {**request, "overrides": {"instnces": 1}})
    assert misspelt.status == 400
    assert "instnces" in misspelt.body["message"]
    wrong = await web.request("POST", BACKUPS, callers.editor, {**request, "overrides": {"instances": 0}})
    assert (wrong.status, wrong.body["reason"]) == (422, "Invalid")
    assert "greater than or equal to 1" in wrong.body["message"]


async def test_a_repeated_request_makes_no_second_restore(world: World, web: Replicas, callers: Callers) -> None:
    await world.create_cluster()
    await create_completed_backup(world, "nightly-1", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    request = {"action": "restore", "backupId": "latest"}
    both = await asyncio.gather(
        *(
            web.request("POST", BACKUPS, callers.editor, request, replica=index, Idempotency_Key="monday")
            for index in (0, 1)
        )
    )
    await create_completed_backup(world, "nightly-2", "backup-2024-01-16T12:34:56.789Z-zzzzzzzzzz.sql.gz.enc")
    await world.create_cluster("copy")  # as after a restore into a new cluster: the cluster is now ambiguous
    later = await web.request("POST", BACKUPS, callers.editor, request, Idempotency_Key="monday")
    assert [a.status for a in (*both, later)] == [202] * 3
    assert len({a.body["name"] for a in (*both, later)}) == 1
    assert len(await world.kube.list("Restore", world.namespace)) == 1
    reused = await web.request("POST", BACKUPS, callers.editor, {**request, "target": "copy"}, Idempotency_Key="monday")
    assert (reused.status, reused.body["reason"]) == (422, "KeyReused")


async def test_caller_must_name_the_cluster_if_there_are_several(world: World, web: Replicas, callers: Callers) -> None:
    empty = await web.request("POST", BACKUPS, callers.editor, {"action": "create"})
    assert (empty.status, empty.body["reason"]) == (404, "NotFound")
    await world.create_cluster("orders")
    await world.create_cluster("shop")
    ambiguous = await web.request("POST", BACKUPS, callers.editor, {"action": "create"})
    assert (ambiguous.status, ambiguous.body["reason"]) == (400, "ClusterAmbiguous")
    assert "orders, shop" in ambiguous.body["message"]
    assert (await web.request("POST", f"{BACKUPS}?cluster=shop", callers.editor, {"action": "create"})).status == 202
    assert (await web.request("POST", f"{BACKUPS}?cluster=shopp", callers.editor, {"action": "create"})).status == 404


async def test_malformed_requests_get_a_json_error(web: Replicas) -> None:
    for method, path, body, status in (
        ("POST", BACKUPS, b"{", 400),
        ("POST", BACKUPS, b" " * 100_000, 413),
        ("GET", f"{BACKUPS}?action=delete", None, 400),
        ("GET", f"{BACKUPS}?limit=0", None, 400),
        ("GET", f"{BACKUPS}/..%2Fx", None, 404),
        ("DELETE", BACKUPS, None, 405),
        ("GET", "/api/database/tables", None, 404),
    ):
        answer = await web.request(method, path, "any", body)
        assert (answer.status, set(answer.body)) == (status, {"reason", "message"}), (method, path)


async def test_replicas_share_one_certificate_whose_ca_any_account_can_read(
    world: World, web: Replicas, callers: Callers
) -> None:
    fetched = {ssl.get_server_certificate(("127.0.0.1", port)) for port in web.ports}
    assert len(fetched) == 1
    read = ("get", "configmap", "matriarch-web-ca", "-n", HOME, "-o", "jsonpath={.data.ca\\.crt}")
    assert world.kubectl.run(
        *read, f"--as=system:serviceaccount:{world.namespace}:nobody", "--as-group=system:authenticated"
    )
    del callers


async def test_the_log_has_the_request_and_not_the_token(world: World, web: Replicas, callers: Callers) -> None:
    await world.create_cluster()
    await web.request("GET", f"{BACKUPS}?action=list", callers.editor)
    await web.request("GET", f"{BACKUPS}?token={callers.editor}", callers.editor)
    text = web.log.read_text()
    assert f"GET {BACKUPS}: 200" in text
    assert f"GET {BACKUPS}: 400" in text
    assert callers.editor not in text


async def test_command_line_accepts_the_same_backup_ids(world: World, api_server: ApiServer) -> None:
    await world.create_cluster()
    await create_completed_backup(world, "nightly-1", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    arguments = (
        "restore",
        "orders",
        "--backup",
        "backup-2024-01-15-123456",
        "--as",
        "copy",
        "--no-wait",
        "-n",
        world.namespace,
    )
    result = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, "-m", "matriarch.cli.main", *arguments],
        env={**os.environ, "KUBECONFIG": str(api_server.kubeconfig), "PYTHONPATH": str(PROJECT / "operator")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    created = await world.kube.get("Restore", world.namespace, result.stdout.strip())
    assert created is not None
    assert created["spec"]["source"] == {"backup": {"name": "nightly-1"}}


async def test_api_server_outage_returns_502_until_it_ends(
    world: World, web: Replicas, callers: Callers, api_server: ApiServer
) -> None:
    await world.create_cluster()
    api_server.stop()
    try:
        unavailable = await web.request("POST", BACKUPS, callers.editor, {"action": "create"})
        assert (unavailable.status, unavailable.body["reason"]) == (502, "Unavailable")
        assert "Idempotency-Key" in unavailable.body["message"]
    finally:
        api_server.start()
    assert (await web.request("POST", BACKUPS, callers.editor, {"action": "create"})).status == 202


def test_client_certificate_cannot_be_combined_with_a_caller_token(api_server: ApiServer) -> None:
    """An administrator's kubeconfig would make every token an administrator's."""
    with pytest.raises(Refused, match="without one"):
        connection(api_server.kubeconfig).with_token("any")
