"""A browser tab that shows the dashboard, and fails its test on any script error or violation of the CSP."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from playwright.async_api import Browser, ConsoleMessage, Locator, Page, expect

from dev.browser import ensure_axe

PAGES = ("overview", "findings", "activity", "queries", "tables", "forecasts", "backups", "migrations", "events")
MARKUP = '<img src="x" onerror="alert(1)"><b>bold</b>'
WIDE, NARROW = (1360, 900), (360, 740)

_RUN_AXE = """async () => (await axe.run({resultTypes: ["violations"], preload: false})).violations.map(
    ({id, nodes}) => `${id}: ${nodes[0].html.slice(0, 200)}: ${nodes[0].failureSummary}`)"""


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
        await expect(self.page.locator(".skeleton")).to_have_count(0)

    async def tab_to(self, target: Locator, key: str = "Tab") -> None:
        """Press `key` until the target has the focus, and check that the focus is visible."""
        for _ in range(60):
            if await target.evaluate("element => element === document.activeElement"):
                await expect(target).to_have_css("outline-style", "solid")
                return
            await self.page.keyboard.press(key)
        raise AssertionError(f"the keyboard does not reach {target}")

    async def audit(self, name: str) -> None:
        """Check accessibility in both themes, that nothing overflows a phone's width, and that no data became markup.

        With DASHBOARD_SCREENSHOTS set to a folder, this also saves what it checks, for a review by eye.
        """
        if not await self.page.evaluate("'axe' in window"):
            await self.page.evaluate(ensure_axe().read_text())
        for scheme, (width, height) in (("dark", NARROW), ("light", WIDE)):
            await self.page.emulate_media(color_scheme=scheme)
            await self.page.set_viewport_size({"width": width, "height": height})
            if folder := os.environ.get("DASHBOARD_SCREENSHOTS"):
                await self.page.screenshot(path=Path(folder) / f"{name}-{scheme}.png", full_page=True)
            assert await self.page.evaluate(_RUN_AXE) == [], f"{name}, {scheme}"
            assert await self.page.evaluate("document.documentElement.scrollWidth") <= width, f"{name}, {scheme}"
        await expect(self.page.locator("main img, main b, dialog img, dialog b")).to_have_count(
            await self.page.locator("main .brand img").count()
        )


@asynccontextmanager
async def open_tab(browser: Browser, url: str) -> AsyncIterator[Tab]:
    context = await browser.new_context(
        viewport={"width": WIDE[0], "height": WIDE[1]},
        ignore_https_errors=True,  # the web process has generated its own certificate
        permissions=["clipboard-read", "clipboard-write"],
    )
    page = await context.new_page()
    errors: list[str] = []

    def record(message: ConsoleMessage) -> None:
        # Chromium logs each failed API call, and the tests cause those on purpose. It also logs violations of the CSP.
        is_api_failure = message.text.startswith("Failed to load resource") and "/api/" in message.location["url"]
        if message.type in ("error", "warning") and not is_api_failure:
            errors.append(message.text)

    page.on("console", record)
    page.on("pageerror", lambda error: errors.append(error.stack or error.message))
    try:
        yield Tab(page, url)
    finally:
        await context.close()
    assert errors == []
