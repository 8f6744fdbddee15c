"""The page of `matriarch dashboard`, which uses a kubeconfig with a client certificate."""

from __future__ import annotations

from dataclasses import replace

from playwright.async_api import Browser, expect

from matriarch.reports.insights import Finding
from tests.apiserver.web.laptop import Laptop, laptop
from tests.apiserver.web.routes import QUERY, REPORT
from tests.dashboard.tab import open_tab

__all__ = ["laptop"]

UNCHECKED = Finding("missing-index", "warning", "t", "An index may help", "Create it.", basis="unchecked")


async def test_the_link_opens_the_cluster_with_query_text(browser: Browser, laptop: Laptop) -> None:
    async with laptop.dashboard("orders") as dashboard, open_tab(browser, str(dashboard.link.origin())) as tab:
        page = tab.page
        await page.goto(tab.url)
        await expect(page.get_by_role("heading", name="Open the link from your terminal")).to_be_visible()
        await expect(page.get_by_label("Token")).to_have_count(0)
        await tab.audit("dashboard-without-key")

        await page.goto(str(dashboard.link))
        await expect(page.get_by_role("heading", level=1)).to_contain_text("orders")
        assert dashboard.key not in page.url
        await page.reload()
        await tab.open("queries")
        await expect(page.locator(".query-link")).to_have_text(QUERY)
        await tab.audit("dashboard-queries")

        laptop.monitor.report = replace(REPORT, findings=(UNCHECKED,))
        await page.reload()
        await tab.open("findings")
        await expect(page.locator("summary strong")).to_have_text(UNCHECKED.title)
        await expect(page.locator("details .notice.warning")).to_contain_text("Unchecked")
