"""The page Reviews, against a real API server and under the real `matriarch serve`."""

import asyncio

from playwright.async_api import expect

from tests.apiserver.web.reviews import create_instance, create_reports
from tests.apiserver.web.routes import api, bind_role
from tests.dashboard.standalone import serve_dashboard
from tests.dashboard.tab import MARKUP, open_tab
from tests.insights.health.cli import json_output

__all__ = ["api"]


async def check_layout(tab, name):
    await tab.audit(name)
    for width in (390, 1360):
        await tab.page.set_viewport_size({"width": width, "height": 900})
        await tab.screenshot(f"{name}-{width}")
        assert await tab.page.evaluate("document.documentElement.scrollWidth") <= width


async def show_audit(tab):
    await tab.page.get_by_role("link", name="Security audit").click()
    await expect(tab.card("Database")).to_be_visible()


async def test_a_reviewer_sees_the_findings_and_a_viewer_sees_what_is_hidden(browser, api):
    world = api.world
    await bind_role(world, {"name": "reader", "namespace": world.namespace}, "Role", "database-reviewer")
    await create_instance(world)
    quarterly, _ = await create_reports(world, role=MARKUP)
    address = f"http://127.0.0.1:{api.client.port}"
    page = f"/clusters/{world.namespace}/orders/reviews"

    async with open_tab(browser, address) as tab:
        await tab.sign_in(api.tokens["reader"], page)
        await tab.card("Last maintenance").locator("summary").click()
        await expect(tab.card("Last maintenance").get_by_text("table_1")).to_be_visible()
        await expect(tab.card("Earlier tasks")).to_contain_text(MARKUP)
        await check_layout(tab, "reviews-maintenance")

        await show_audit(tab)
        await expect(tab.card("Kubernetes objects").locator("summary")).to_contain_text(["NetworkPolicy"])
        await tab.tab_to(tab.card("Database").locator("summary").first)
        await tab.page.keyboard.press("Enter")
        await expect(tab.card("Database").get_by_text("NOSUPERUSER")).to_be_visible()
        await expect(tab.card("Database").locator("time")).to_have_count(1)
        await check_layout(tab, "reviews-audit")

    async with open_tab(browser, address) as tab:
        await tab.sign_in(api.tokens["viewer"], page)
        await expect(tab.card("Not checked")).to_contain_text(quarterly)
        await check_layout(tab, "reviews-viewer-maintenance")
        await show_audit(tab)
        await expect(tab.card("Database")).to_contain_text(quarterly)
        await expect(tab.page.locator("main summary")).to_have_count(0)
        await check_layout(tab, "reviews-viewer-audit")


async def test_serve_shows_the_last_run_of_the_command_and_audits_the_database(browser, postgres, tmp_path):
    url = f"postgresql://postgres@127.0.0.1:{postgres.port}/postgres?sslmode=disable"
    await postgres.execute("CREATE ROLE reporting LOGIN SUPERUSER", "postgres", "postgres")
    environment = {"XDG_STATE_HOME": str(tmp_path)}
    with serve_dashboard(tmp_path, url) as (link, _):
        async with open_tab(browser, link) as tab:
            await tab.page.goto(link)
            await tab.open("reviews")
            await expect(tab.page.locator(".empty")).to_contain_text("matriarch maintain")
            await check_layout(tab, "reviews-serve-empty")

            command = ("maintain", "--url", url, "--task", "all")
            report = await asyncio.to_thread(json_output, *command, expect=1, **environment)
            await tab.page.reload()
            await expect(tab.card("Last maintenance")).to_contain_text(report["summary"])
            await check_layout(tab, "reviews-serve-maintenance")

            audit = await asyncio.to_thread(json_output, "audit", "--url", url, **environment)
            await show_audit(tab)
            titles = [finding["title"] for finding in audit["findings"]]
            await expect(tab.card("Database").locator("summary strong")).to_have_text(titles)
            assert any("reporting" in title for title in titles)
            await check_layout(tab, "reviews-serve-audit")
