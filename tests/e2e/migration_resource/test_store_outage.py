"""A release keeps the application running while its store refuses writes, and gives it back if the backup stalls."""

import asyncio
import json

import pytest

from dev.clients.kubectl import condition
from tests.e2e.migration_resource.shop import step_names
from tests.e2e.operations import idle_deployment
from tests.plain_logs import with_python_objects

pytestmark = pytest.mark.beside


def test_application_runs_unless_its_backup_advances(make_shop, operator):
    shop = make_shop(instances=1)
    kubectl = shop.kubectl
    kubectl.apply(idle_deployment(1), namespace=shop.namespace)
    files = {"001_init": "CREATE TABLE item (id integer PRIMARY KEY);"}
    shop.deploy("UpToDate", files, backup={"enabled": False})
    stopping = {"applicationSelector": {"matchLabels": {"app": "works"}}}

    def application():
        return kubectl.require("deployment", "works", shop.namespace)

    credentials = dict(kubectl.secret("s3", shop.namespace))
    kubectl.patch("secret", "s3", shop.namespace, {"stringData": {"SECRET_ACCESS_KEY": "outdated"}})
    files["002_note"] = "ALTER TABLE item ADD note text;"
    shop.apply(files, **stopping)
    shop.wait_until("the wait", lambda found: condition(found, "Ready").get("reason") == "WaitingForStore")
    assert application()["metadata"]["generation"] == 1

    kubectl.patch("secret", "s3", shop.namespace, {"stringData": credentials})
    shop.wait_finished("UpToDate")
    assert "note" in shop.columns()

    # A lock keeps the backup from reading the table.
    shop.cluster.patch({"backup": {"stallTimeoutSeconds": 10}})
    files["003_price"] = "ALTER TABLE item ADD price integer;"

    async def deploy_while_locked(connection):
        await connection.execute("BEGIN; LOCK item")
        return await asyncio.to_thread(shop.deploy, "BackupFailed", files, **stopping)

    stalled = shop.cluster.database().run(deploy_while_locked, timeout=180)
    assert step_names(stalled) == ["Check", "StopApplication", "Backup!", "StartApplication"]
    assert application()["spec"]["replicas"] == 1

    shop.cluster.patch({"backup": {"stallTimeoutSeconds": None}})
    shop.annotate("matriarch.dev/retry=1")
    retried = shop.wait_finished("UpToDate", run=stalled["run"]["number"] + 1)
    assert retried["backup"] != stalled["backup"]
    assert "price" in shop.columns()

    log = kubectl.run("logs", operator.active(), "-n", operator.namespace)
    messages = [json.loads(line)["message"] for line in log.splitlines()]
    assert with_python_objects(messages) == []
    of_backup = [line for line in messages if line.startswith(f"Backup {shop.namespace}/{retried['backup']}: ")]
    assert len(of_backup) == 2, "its start and its end"
