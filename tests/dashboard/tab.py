"""A browser tab with the dashboard. It fails its test on any script error, status 500 or violation of the CSP."""

from __future__ import annotations

import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from playwright.async_api import Browser, ConsoleMessage, Locator, Page, expect

from dev.clients.browser import chromium, ensure_axe

MARKUP = '<img src="x" onerror="alert(1)"><b>bold</b>'
WIDE = (1280, 900)
NARROW = (360, 740)

_RUN_AXE = """async () => (await axe.run({resultTypes: ["violations"], preload: false})).violations.map(
    ({id, nodes}) => `${id}: ${nodes[0].html.slice(0, 200)}: ${nodes[0].failureSummary}`)"""
_OVERFLOWING = "tables => tables.filter(each => each.scrollWidth > each.clientWidth).map(each => each.ariaLabel)"

expect.set_options(timeout=30_000)


@dataclass(frozen=True)
class Tab:
    page: Page
    url: str

    @property
    def dialog(self) -> Locator:
        return self.page.get_by_role("dialog")

    def button(self, name: str) -> Locator:
        """Return a button of the open dialog or else of the page, which is inert behind a dialog."""
        return self.page.locator("dialog[open], body:not(:has(dialog[open]))").get_by_role(
            "button", name=name, exact=True
        )

    def card(self, title: str) -> Locator:
        return self.page.locator(".card").filter(has=self.page.get_by_role("heading", name=title, exact=True))

    async def sign_in(self, token: str, fragment: str = "/") -> None:
        await self.page.goto(f"{self.url}/#{fragment}")
        await self.page.get_by_label("Token").fill(token)
        await self.page.keyboard.press("Enter")
        await expect(self.button("Sign out")).to_be_visible()
        await self.loaded()

    async def open(self, name: str) -> None:
        link = self.page.get_by_role("navigation", name="Pages").get_by_role("link", name=name)
        await link.click()
        await expect(link).to_have_attribute("aria-current", "page")
        await self.loaded()

    async def loaded(self) -> None:
        await expect(self.page.locator(".skeleton")).to_have_count(0, timeout=65_000)

    async def every_page(self) -> AsyncIterator[str]:
        """Open each page in a cluster's navigation, and yield its name. The fleet comes last."""
        links = self.page.get_by_role("navigation", name="Pages").get_by_role("link")
        await expect(links.filter(has_text="Overview")).to_be_visible()
        names = [text.rstrip("0123456789").lower() for text in await links.all_text_contents()]
        for name in sorted(names, key=lambda name: name == "fleet"):
            await self.open(name)
            yield name

    async def screenshot(self, name: str) -> None:
        """Save the page for a review by eye, if DASHBOARD_SCREENSHOTS names a folder."""
        if folder := os.environ.get("DASHBOARD_SCREENSHOTS"):
            await self.page.screenshot(path=Path(folder) / f"{name}.png", full_page=True)

    async def tab_to(self, target: Locator, key: str = "Tab") -> None:
        """Press `key` until the target has the focus, and check that the focus is visible."""
        for _ in range(60):
            if await target.evaluate("element => element === document.activeElement"):
                await expect(target).to_have_css("outline-style", "solid")
                return
            await self.page.keyboard.press(key)
        raise AssertionError(f"the keyboard does not reach {target}")

    async def audit(self, name: str) -> None:
        """Check accessibility in both themes, that nothing overflows, and that no data became markup."""
        if not await self.page.evaluate("'axe' in window"):
            await self.page.evaluate(ensure_axe().read_text())
        for scheme, (width, height) in (("dark", NARROW), ("light", WIDE)):
            await self.page.emulate_media(color_scheme=scheme)
            await self.page.set_viewport_size({"width": width, "height": height})
            await self.screenshot(f"{name}-{scheme}")
            violations = await self.page.evaluate(_RUN_AXE)
            assert violations == [], f"{name}, {scheme}: {violations}"
            assert await self.page.evaluate("document.documentElement.scrollWidth") <= width, f"{name}, {scheme}"
        assert await self.page.locator(".table-scroll").evaluate_all(_OVERFLOWING) == [], name
        await expect(self.page.locator("main")).not_to_contain_text("`")
        await expect(self.page.locator("main img, main b, dialog img, dialog b")).to_have_count(
            await self.page.locator("main .brand img").count()
        )


@asynccontextmanager
async def open_tab(browser: Browser, url: str, *, time_zone: str | None = None) -> AsyncIterator[Tab]:
    context = await browser.new_context(
        viewport={"width": WIDE[0], "height": WIDE[1]},
        ignore_https_errors=True,  # the web process has generated its own certificate
        timezone_id=time_zone,
        permissions=["clipboard-read", "clipboard-write"],
    )
    page = await context.new_page()
    errors: list[str] = []

    def record(message: ConsoleMessage) -> None:
        # Chromium logs each failed API call, and the tests cause those on purpose. It also logs violations of the CSP.
        is_api_failure = message.text.startswith("Failed to load resource") and "/api/" in message.location["url"]
        is_sign_in = "status of 401" in message.text and message.location["url"].partition("#")[0].endswith("/")
        if message.type in ("error", "warning") and not (is_api_failure or is_sign_in):
            errors.append(message.text)

    page.on("console", record)
    page.on("response", lambda response: errors.append(f"500: {response.url}") if response.status == 500 else None)
    page.on("pageerror", lambda error: errors.append(error.stack or error.message))
    try:
        yield Tab(page, url)
    finally:
        await context.close()
    assert errors == []


async def visit_every_page(link: str, token: str, label: str, *, timeout: float = 90) -> dict[str, str]:
    """Sign in at a cluster's link in a new browser, and return the text of each page.

    Fails if a part of a page still shows an error after `timeout` seconds of the page's own retries.
    """
    url, _, fragment = link.partition("/#")
    texts = {}
    async with chromium() as browser, open_tab(browser, url) as tab:
        await tab.sign_in(token, fragment)
        async for name in tab.every_page():
            try:
                await expect(tab.page.locator(".failure"), name).to_have_text([], timeout=timeout * 1000)
            finally:
                await tab.screenshot(f"{label}-{name}")
            texts[name] = await tab.page.locator("main").inner_text()
            assert not re.search(r"\bundefined\b|\bNaN\b|\[object ", texts[name]), texts[name]
    return texts
