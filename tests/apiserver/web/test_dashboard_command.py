"""`matriarch dashboard` against a real API server with RBAC, whose `pods/proxy` leads to a mock monitor."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from aiohttp import web

from matriarch.cli.terminal import Exit
from matriarch.postgres.monitoring import TOKEN_HEADER
from matriarch.web.routes import BACKUPS, ROUTES
from tests.apiserver.web.laptop import Laptop, laptop, own_address
from tests.apiserver.web.routes import (
    INSIGHTS,
    PATH_VALUES,
    QUERY,
    make_callers,
)
from tests.insights.health.cli import matriarch

__all__ = ["laptop"]


METRICS = "/api/database/metrics"
OVERVIEW = "/api/database/overview"


async def test_a_client_certificate_shows_query_text_and_starts_a_backup(laptop: Laptop) -> None:
    async with laptop.dashboard("orders") as dashboard:
        assert (dashboard.link.scheme, dashboard.link.host) == ("http", "127.0.0.1")
        assert dashboard.link.fragment.startswith(f"/clusters/{laptop.world.namespace}/orders/overview?")
        assert (await dashboard.call("/api/session"))[1]["user"] == "admin"
        assert (await dashboard.call(INSIGHTS))[1]["queries"][0]["query"] == QUERY
        assert (await dashboard.call(METRICS))[1]["points"][0]["connections"] == 3
        assert (await dashboard.call(BACKUPS, {"action": "create"}))[0] == 202
    assert len(await laptop.world.kube.list("Backup", laptop.world.namespace)) == 1
    assert [sent[TOKEN_HEADER] for sent in laptop.monitor.requests if sent["scheme"] == "https"] == ["for-query-text"]
    assert dashboard.key not in str(laptop.monitor.requests)


async def test_every_route_needs_the_key_of_this_run_and_a_local_caller(laptop: Laptop) -> None:
    async with laptop.dashboard() as earlier:
        pass
    async with laptop.dashboard("--port", str(earlier.link.port)) as dashboard:
        for route in ROUTES:
            path = route.path.format(**PATH_VALUES)
            body = {"action": "create"} if route.method == "POST" else None
            for key in ("", earlier.key, dashboard.key[:-1]):
                status, problem = await dashboard.call(path, body, key=key)
                assert (status, problem["reason"]) == (401, "KeyRequired"), path
            for headers in ({"Host": "example.com"}, {"Origin": "http://example.com"}):
                assert (await dashboard.call(path, body, **headers))[0] == 403, path
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(await own_address(), dashboard.link.port)
        busy = ("dashboard", "--port", dashboard.link.port, *laptop.options())
        assert "[PortUnavailable]" in await asyncio.to_thread(matriarch, *busy, expect=Exit.DEGRADED)
    assert await laptop.world.kube.list("Backup", laptop.world.namespace) == []
    assert laptop.monitor.requests == []


async def test_it_has_only_the_users_permissions(laptop: Laptop) -> None:
    tokens = await make_callers(laptop.world)
    async with laptop.dashboard("orders", user={"token": tokens["viewer"]}) as dashboard:
        assert (await dashboard.call(OVERVIEW))[0] == 200
        assert (await dashboard.call(BACKUPS, {"action": "create"}))[0] == 403
        assert (await dashboard.call(f"{OVERVIEW}?namespace=default&cluster=orders"))[0] == 403
        status, problem = await dashboard.call(INSIGHTS)
        assert (status, "pods/proxy" in problem["message"], laptop.monitor.requests) == (403, True, [])
        await laptop.allow_proxy("viewer")
        status, report = await dashboard.call(INSIGHTS)
        assert (status, report["hasQueryText"], QUERY in str(report)) == (200, False, False)
    assert not any(token in str(laptop.monitor.requests) for token in tokens.values())

    # The administrator's certificate grants nothing while it impersonates another user.
    administrator = json.loads(laptop.api_server.kubeconfig.read_text())["users"][0]["user"]
    reader = {**administrator, "as": f"system:serviceaccount:{laptop.world.namespace}:reader"}
    async with laptop.dashboard(user=reader) as dashboard:
        assert (await dashboard.call(INSIGHTS))[0] == 403
        await laptop.allow_proxy("reader")
        assert QUERY in str(await dashboard.call(INSIGHTS))
        assert (await dashboard.call(BACKUPS, {"action": "create"}))[0] == 403


async def test_the_audit_reads_failed_logins_through_the_api_server(laptop: Laptop) -> None:
    labels = {"matriarch.dev/cluster": "orders", "app.kubernetes.io/component": "database"}
    await laptop.world.kube.patch("Pod", laptop.world.namespace, "orders-1", {"metadata": {"labels": labels}})
    laptop.monitor.override = web.Response(text='matriarch_connection_failures_total{reason="authentication"} 3\n')
    async with laptop.dashboard("orders") as dashboard:
        _, audit = await dashboard.call("/api/database/audit")
    assert {"failedLogins": 3} in [finding["evidence"] for finding in audit["parts"][0]["findings"]]


async def test_a_credential_plugin_runs_again_only_when_its_token_is_rejected(laptop: Laptop) -> None:
    world = laptop.world
    credential = laptop.folder / "credential"
    runs = laptop.folder / "runs"
    version = "client.authentication.k8s.io/v1"

    def log_in(token: str) -> None:
        credential.write_text(json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}}))

    tokens = await make_callers(world)
    await laptop.allow_proxy("reader")
    log_in(tokens["reader"])
    script = f"echo >> {runs}; cat {credential}"
    plugin = {"apiVersion": version, "command": "sh", "args": ["-c", script], "interactiveMode": "Never"}
    async with laptop.dashboard("orders", user={"exec": plugin}) as dashboard:
        assert QUERY in str(await dashboard.call(INSIGHTS))
        assert len(runs.read_text()) == 1

        log_in(tokens["viewer"])
        world.kubectl.run("delete", "serviceaccount", "reader", "-n", world.namespace)
        async with asyncio.timeout(60):  # The API server remembers a valid token for some seconds.
            while True:
                results = await asyncio.gather(*(dashboard.call("/api/session") for _ in range(10)))
                assert {status for status, _ in results} == {200}
                if all(session["user"].endswith(":viewer") for _, session in results):
                    break
                await asyncio.sleep(0.5)
        assert len(runs.read_text()) == 2


@pytest.mark.parametrize(
    ("name", "user", "code"), [("missing", None, Exit.NOT_FOUND), ("orders", {"token": "expired"}, Exit.DEGRADED)]
)
def test_it_does_not_start_with_a_wrong_name_or_token(
    laptop: Laptop, name: str, user: dict[str, Any] | None, code: Exit
) -> None:
    assert "http://" not in matriarch("dashboard", name, *laptop.options(user), expect=code)


async def test_the_browser_gets_a_link_that_works_once(laptop: Laptop) -> None:
    browser = laptop.folder / "browser"
    opened = laptop.folder / "opened"
    browser.write_text(f'#!/bin/sh\necho "$1" >> {opened}\n')
    browser.chmod(0o700)
    opened.touch()
    async with laptop.dashboard("--no-browser", BROWSER=str(browser)), laptop.dashboard(BROWSER=str(browser)) as second:
        async with asyncio.timeout(60):
            while not opened.read_text():  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        (link,) = opened.read_text().split()
        assert second.key not in link
        for url, expected in (
            (link[:-1], (403, None)),
            (link, (303, f"/#{second.link.fragment}")),
            (link, (403, None)),
        ):
            async with second.session.get(url, allow_redirects=False) as response:
                assert (response.status, response.headers.get("Location")) == expected
