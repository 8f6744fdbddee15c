"""A team's way to `matriarch serve`: a browser, nginx with TLS, and another network namespace."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.async_api import Browser, expect

from matriarch.local.configuration import BackupPolicy, Settings
from matriarch.serve import server
from matriarch.serve.access import Access
from matriarch.serve.discovery import Announcement
from matriarch.serve.listening import Listening
from tests.dashboard.proxied import ENGINES, proxied_site
from tests.dashboard.tab import open_tab
from tests.support.serve import BACKUPS, TOKEN


@pytest.mark.parametrize("engine", ENGINES)
async def test_a_browser_signs_in_and_takes_a_backup(browser: Browser, engine: str) -> None:
    with proxied_site(engine, BACKUP_SCHEDULE="off") as site:
        assert site.sql("SELECT count(*) FROM orders") == ["100"]
        async with open_tab(browser, site.url) as tab:
            await tab.sign_in(TOKEN)
            await tab.open("backups")
            await tab.button("Back up").click()
            await tab.button("Start backup").click()
            await expect(tab.dialog.locator(".notice.good")).to_be_visible(timeout=120_000)
        with site.inside():
            assert len(site.project.run("backups")["backups"]) == 2  # `init` took the first
        assert TOKEN not in site.serve.output


async def test_signing_in_and_out_below_a_path(browser: Browser) -> None:
    with proxied_site("sqlite", prefix="/db", BACKUP_SCHEDULE="off") as site:
        async with open_tab(browser, site.url) as tab:
            page = tab.page
            await page.goto(f"{site.url}/")
            await page.get_by_label("Token").fill("wrong")
            await page.keyboard.press("Enter")
            await expect(page.get_by_role("alert")).not_to_be_empty()
            await tab.audit("proxy-sign-in")
            assert await page.context.cookies() == []

            await tab.sign_in(TOKEN, "/clusters/local/shop/backups")
            await expect(tab.card("Backups")).to_contain_text("Complete")
            await page.context.clear_cookies()  # as useless as after a restart of the server
            await page.reload()
            await expect(tab.card("Backups")).to_contain_text("Complete")

            await tab.button("Sign out").click()
            await page.reload()
            await expect(page.get_by_label("Token")).to_be_visible()


async def every_route(folder: Path) -> list[tuple[str, str]]:
    """Return the methods and paths of the router that `serve` builds."""
    settings = Settings(url=f"file:{folder}/any.db", stores=(), backups=BackupPolicy(None))
    access = Access()
    async with server.local_backend(settings, samples=False) as backend:
        app = server.application(backend, access, Announcement(access), Listening(0))
    return [(route.method, re.sub(r"{\w+}", "size", route.resource.canonical)) for route in app.router.routes()]


async def test_without_the_token_only_the_probe_answers(tmp_path: Path) -> None:
    routes = await every_route(tmp_path)
    assert {("GET", "/"), ("GET", "/static/main.js"), ("GET", "/metrics"), ("POST", "/open"), ("POST", BACKUPS)} < set(
        routes
    )
    with proxied_site("sqlite", "--allow-restore", BACKUP_SCHEDULE="off") as site:

        def answering(token: str | None, **headers: str) -> set[str]:
            paths = set()
            for method, path in [*routes, ("GET", "/unknown"), ("DELETE", BACKUPS)]:
                body = {} if method == "POST" else None
                with site.api.with_token(token).request(method, path, body, **headers) as response:
                    if response.status != 401:
                        paths.add(path)
            return paths

        for token in (None, "wrong", TOKEN[:-1]):
            assert answering(token) == {"/healthz"}
        assert answering(None, Host="localhost") == {"/healthz"}
        with site.api.with_token(None).request("GET", "/healthz") as probe:
            assert (probe.status, probe.read()) == (200, b"ok")
        with site.inside():  # A local user of that machine is no exception.
            assert site.serve.with_token(None).refusal("GET", BACKUPS) == (401, "TokenRequired")

        with site.api.request("GET", "/api/session") as session:
            cookie = session.headers["Set-Cookie"].partition(";")[0]
        files = {path for _, path in routes if path == "/" or path.startswith("/static/")}
        assert answering(None, Cookie=cookie) == {"/healthz", *files}
        assert answering(TOKEN) == {"/unknown", *(path for _, path in routes)}
        refusal = site.api.refusal("POST", BACKUPS, {"action": "create"}, Origin="https://other.example.com")
        assert refusal == (403, "Forbidden")
