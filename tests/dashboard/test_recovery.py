"""A team recovers from the dashboard of `matriarch serve`, through a proxy and for both engines."""

from __future__ import annotations

import asyncio
import re
import shlex
import subprocess
from datetime import UTC, datetime

import pytest
from playwright.async_api import Browser, Locator, expect

from dev.clients.kubectl import wait
from tests.dashboard.proxied import ENGINES, Site, proxied_site
from tests.dashboard.tab import Tab, open_tab
from tests.support.serve import BACKUPS, PATIENCE, TOKEN

SETTINGS = {"BACKUP_SCHEDULE": "off", "REPLICATION_SYNC_INTERVAL": "1000"}
COUNT = "SELECT count(*) FROM orders"
LONG = PATIENCE * 1000


def await_restorable(site: Site, time: datetime | None = None) -> None:
    def is_restorable() -> bool:
        windows = site.api.get("/api/database/recovery")["windows"]
        return bool(windows) and (time is None or datetime.fromisoformat(windows[-1]["end"]) >= time)

    wait("a restorable range", is_restorable, timeout=PATIENCE, poll=1, show=site.serve.log.read_text)


async def delete_by_mistake(site: Site) -> datetime:
    """Add an order that no backup has, and then delete most. Return a whole second in between."""
    await_restorable(site)
    site.sql("INSERT INTO orders VALUES (101)")
    await_restorable(site, datetime.now(UTC))
    await asyncio.sleep(2)
    before = datetime.now(UTC).replace(microsecond=0)
    await asyncio.sleep(1)
    site.sql("DELETE FROM orders WHERE id > 40")
    await_restorable(site, before)
    return before


async def pick(tab: Tab, time: datetime) -> None:
    await tab.card("Restorable range").locator("svg.pickable").click()
    await tab.dialog.get_by_label("Time (UTC)").fill(f"{time:%Y-%m-%dT%H:%M:%S}".removesuffix(":00"))


async def command_in(part: Locator, name: str) -> list[str]:
    return shlex.split(await part.locator(".code", has_text=f"{name} command").locator("code").inner_text())


def run(site: Site, command: list[str], typed: str = "") -> str:
    """Run a printed command in the project."""
    with site.inside():
        if command[0] == "matriarch":
            result = site.project.attempt(*command[1:])
        else:
            options = {"cwd": site.project.folder, "env": site.project.environment, "timeout": PATIENCE}
            result = subprocess.run(command, input=typed, capture_output=True, text=True, check=False, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.parametrize("engine", ENGINES)
async def test_a_time_before_a_wrong_delete_brings_the_rows_back(browser: Browser, engine: str) -> None:
    with proxied_site(engine, "--continuous", "--allow-restore", **SETTINGS) as site:
        before = await delete_by_mistake(site)
        async with open_tab(browser, site.url, time_zone="Asia/Kolkata") as tab:
            await tab.sign_in(TOKEN)
            await tab.open("backups")
            await pick(tab, before)
            await tab.audit(f"recovery-{engine}-dialog")
            await tab.button("Start restore").click()
            await expect(tab.dialog.get_by_role("status")).to_contain_text(re.compile("Done|Failed"), timeout=LONG)
            await expect(tab.dialog.get_by_role("status")).to_contain_text("Done")
            orders = tab.dialog.get_by_role("row").filter(has_text="orders").get_by_role("cell")
            await expect(orders).to_have_text(["orders", "101", "40"], timeout=LONG)
            await tab.audit(f"recovery-{engine}-copy")
            assert (site.sql(COUNT, "shop-copy"), site.sql(COUNT)) == (["101"], ["40"])
            await tab.button("Close").click()

            restores = tab.card("Restores")
            await expect(restores).to_contain_text(f"{before:%H:%M:%S} UTC")
            await restores.get_by_role("link", name="shop-copy").click()
            assert "101" in run(site, await command_in(restores, "connect"), f"{COUNT};")
            await tab.audit(f"recovery-{engine}-backups")
            taken = {"action": "restore", "backupId": "latest", "target": "shop-copy"}
            assert site.api.refusal("POST", BACKUPS, taken) == (409, "TargetExists")
            run(site, await command_in(restores, "remove"))
            await expect(restores.get_by_role("link", name="shop-copy")).to_have_count(0)

            await pick(tab, before)
            await tab.dialog.get_by_label("Restore into").select_option("original")
            await expect(tab.button("Start restore")).to_have_count(0)
            await tab.audit(f"recovery-{engine}-command")
            run(site, [*await command_in(tab.dialog, "restore"), "--yes"])
            assert site.sql(COUNT) == ["101"]
            await tab.button("Close").click()

            # The restored database is protected again.
            site.sql("INSERT INTO orders VALUES (102)")
            await tab.button("Back up").click()
            await tab.button("Start backup").click()
            await expect(tab.dialog.locator(".notice.good")).to_be_visible(timeout=LONG)
            await tab.button("Close").click()
            await expect(tab.page.get_by_role("list", name="Problems")).to_have_count(0, timeout=LONG)
        site.api.finish({"action": "restore", "backupId": "latest", "target": "again"}, Prefer="respond-async")
        assert site.sql(COUNT, "again") == ["102"]


@pytest.mark.parametrize("engine", ENGINES)
async def test_without_allow_restore_the_page_drills_and_prints_commands(browser: Browser, engine: str) -> None:
    with proxied_site(engine, "--continuous", **SETTINGS) as site:
        await_restorable(site)
        request = {"action": "restore", "backupId": "latest", "target": "copy"}
        assert site.api.refusal("POST", BACKUPS, request) == (403, "RestoreDisabled")
        async with open_tab(browser, site.url) as tab:
            await tab.sign_in(TOKEN)
            await tab.open("backups")
            await tab.button("Start a drill").click()
            await tab.button("Start drill").click()
            await tab.button("Close").click()
            drills = tab.card("Restore drills")
            await expect(drills.get_by_role("cell", name=re.compile("^(Passed|Failed)$"))).to_be_visible(timeout=LONG)
            await expect(drills).to_contain_text("Passed")
            await expect(tab.page.locator(".assessment")).to_contain_text("last proved")

            # PostgreSQL's newest row is a base backup.
            site.sql("DELETE FROM orders WHERE id > 40")
            button = tab.card("Backups").get_by_role("button").first
            name = (await button.get_attribute("aria-label")).removeprefix("Restore ")
            await button.click()
            await expect(tab.dialog).to_contain_text("--allow-restore")
            await expect(tab.dialog.get_by_role("button")).to_have_text(["Close"])
            await tab.dialog.get_by_label("Restore into").select_option("original")
            command = await command_in(tab.dialog, "restore")
        assert name in command
        assert name in run(site, ["matriarch", "backups"])
        run(site, [*command, "--yes"])
        assert site.sql(COUNT) == ["100"]


async def test_a_script_replaces_the_database_with_an_earlier_time() -> None:
    with proxied_site("sqlite", "--continuous", "--allow-restore", **SETTINGS) as site:
        before = await delete_by_mistake(site)
        request = {"action": "restore", "backupId": "latest"}
        for time, reason in (("2001-01-01T00:00:00Z", "TargetTooEarly"), ("2999-01-01T00:00:00Z", "TargetTooLate")):
            assert site.api.refusal("POST", BACKUPS, request | {"recoveryTarget": {"time": time}}) == (400, reason)
        site.api.finish(request | {"recoveryTarget": {"time": before.isoformat()}}, Prefer="respond-async")
        assert site.sql(COUNT) == ["101"]
