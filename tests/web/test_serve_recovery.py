"""`matriarch serve` in an emergency: a recovery script, a failing store, and no store. It runs in this process."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from datetime import timedelta
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient as Client
from aiohttp.test_utils import TestServer as Server

from dev.machine.ports import free_port
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.local.transfer import Transfer
from matriarch.serve import restore, schedule
from matriarch.serve.operations import Operation
from matriarch.serve.server import local_backend
from matriarch.web import api
from matriarch.web.routes import BACKUPS
from tests.sqlite.support import NOTES, application_process, execute, query
from tests.web.support import KEY

RESTORE = {"action": "restore", "backupId": "latest"}


@pytest.fixture(autouse=True)
def database(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BACKUP_ENCRYPTION_KEY", KEY)
    Path("backups").mkdir()
    execute(tmp_path / "dev.db", NOTES)
    return tmp_path / "dev.db"


@asynccontextmanager
async def serve(*, waits=True, **options):
    settings = read_settings(ServeOptions(url="file:dev.db", allow_restore=True, **options))
    async with (
        asyncio.timeout(180),
        local_backend(settings, samples=False) as backend,
        Client(Server(api.application(lambda _: backend, waits_for_restores=waits))) as client,
    ):
        yield client, backend.repository, settings


async def post(client, body, **headers):
    response = await client.post(BACKUPS, json=body, headers=headers)
    assert response.status == 202
    return await response.json()


async def back_up(client):
    return await post(client, {"action": "create"}, Prefer="wait=120")


def delay(monkeypatch, method, wait):
    original = getattr(Transfer, method)

    async def delayed(*arguments, **options):
        await wait()
        return await original(*arguments, **options)

    monkeypatch.setattr(Transfer, method, delayed)


async def test_curl_waits_beyond_the_request_timeout_and_displaces_a_scheduled_backup(database, monkeypatch):
    async with serve(store="backups") as (client, backups, _):
        await back_up(client)
        execute(database, "DELETE FROM note")
        monkeypatch.setattr(api, "REQUEST_TIMEOUT", 3)
        monkeypatch.setattr(restore, "CHOICE_WAIT", 1)
        delay(monkeypatch, "restore_file", lambda: asyncio.sleep(api.REQUEST_TIMEOUT + 1))
        delay(monkeypatch, "back_up_file", asyncio.Event().wait)
        scheduled = backups.start_backup(Operation("Backup", "nightly", is_scheduled=True), {})
        arguments = (str(client.make_url(BACKUPS)), "--noproxy", "*", "-d", json.dumps(RESTORE))
        curl = await asyncio.create_subprocess_exec("curl", *arguments, stdout=asyncio.subprocess.PIPE)
        body = json.loads((await curl.communicate())[0])
        assert query(database, "SELECT count(*) FROM note") == [2]
        assert (body["state"], scheduled.state) == ("Complete", "Failed")
        assert await (await client.get(body["watch"])).json() == body


async def test_the_body_shows_a_failure(database):
    async with serve(store="backups") as (client, _, _):
        await back_up(client)
        with application_process(database, "SELECT * FROM note"):
            assert (await post(client, RESTORE))["state"] == "Failed"


@pytest.mark.parametrize(("waits", "prefer"), [(True, "respond-async"), (True, "wait=1"), (False, "")])
async def test_an_answer_before_the_end_and_a_client_that_leaves(waits, prefer, monkeypatch):
    release = asyncio.Event()
    key = {"Idempotency-Key": "once"}
    delay(monkeypatch, "restore_file", release.wait)
    async with serve(store="backups", waits=waits) as (client, _, _):
        await back_up(client)
        answer = await post(client, RESTORE, Prefer=prefer, **key)
        assert (answer["state"], "watch" in answer["message"]) == ("Running", prefer != "respond-async")
        response = await client.post(BACKUPS, json=RESTORE, headers={"Prefer": "wait=120", **key})
        assert (response.status, "Location" in response.headers) == (202, True)
        response.close()
        release.set()
        assert (await post(client, RESTORE, Prefer="wait=120", **key))["state"] == "Complete"


async def test_an_unreachable_bucket_is_unhealthy_and_the_directory_still_works(monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{free_port('127.0.0.1')}")
    for name in ("BUCKET", "ACCESS_KEY", "SECRET_KEY"):
        monkeypatch.setenv(f"BACKUP_S3_{name}", "offsite")
    async with serve(store="backups") as (client, _, _):
        assert (await back_up(client))["state"] == "Failed"
        health = await client.get(f"{BACKUPS}?action=health")
        assert (health.status, "s3://offsite" in await health.text()) == (503, True)
        assert (await post(client, RESTORE))["state"] == "Complete"


async def test_a_failed_store_is_retried_and_each_run_is_reported(tmp_path, monkeypatch):
    monkeypatch.setenv("BACKUP_STORE", "backups,unmounted")
    monkeypatch.setattr(schedule, "FIRST_RETRY_DELAY", timedelta(seconds=1))
    reports = asyncio.Queue()
    receiver = web.Application()

    async def receive(request):
        (tmp_path / "unmounted").mkdir(exist_ok=True)
        reports.put_nowait((request.path, (await request.json())["failedStores"]))
        return web.Response()

    receiver.router.add_post("/{status}", receive)
    async with Server(receiver) as hook, serve(notify_url=f"{hook.make_url('/')}{{status}}") as running:
        client, backups, settings = running
        task = asyncio.create_task(schedule.run_schedule(backups, settings.backups, "dev"))
        failure = ("/1", [str(tmp_path / "unmounted")])
        assert await reports.get() == failure
        while (report := await reports.get()) == failure:  # A retry may start before the first report has arrived.
            pass
        assert report == ("/0", [])
        task.cancel()
        listed = (await (await client.get(BACKUPS)).json())["backups"]
        assert sum(backup["state"] == "Complete" for backup in listed) == 2  # one in each store
        assert (await client.get(f"{BACKUPS}?action=health")).status == 200


async def test_the_dashboard_needs_no_store():
    async with serve() as (client, _, _):
        for path in ("overview", "backup", "recovery", "events", "insights"):
            assert (await client.get(f"/api/database/{path}")).status == 200
        assert (await (await client.post(BACKUPS, json={"action": "create"})).json())["reason"] == "NoStore"
        assert (await client.get(f"{BACKUPS}?action=health")).status == 503
