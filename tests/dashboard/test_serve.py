"""The dashboard of the real `matriarch serve`, on real PostgreSQL and SQLite databases."""

from __future__ import annotations

import asyncio
import re
import shlex
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import asyncpg
import pytest
from playwright.async_api import Browser, expect

from matriarch.postgres.config.pgbouncer import _RESET
from tests.dashboard.standalone import serve_dashboard
from tests.dashboard.tab import MARKUP, open_tab
from tests.insights.workload_server import Postgres
from tests.sqlite.support import NOTES, execute
from tests.sqlite.support import query as read_column
from tests.support.serve import TOKEN, token_option

TABLE = '"' + MARKUP.replace('"', '""') + '"'


async def test_from_a_slow_database_to_the_fix_by_keyboard(
    browser: Browser, postgres: Postgres, tmp_path: Path
) -> None:
    url = f"postgresql://postgres@127.0.0.1:{postgres.port}/postgres?sslmode=disable"
    async with postgres.session("postgres", "postgres") as database:
        await database.execute(
            f"CREATE TABLE {TABLE} AS SELECT n AS id, n % 5000 AS owner FROM generate_series(1, 100000) n"
        )
        await database.execute("ANALYZE")
        await postgres.reset_statements()
        query = f"SELECT id FROM {TABLE} WHERE owner = $1"
        for owner in range(30):
            await database.fetch(query, owner)

    with serve_dashboard(tmp_path, url, "--allow-restore") as (link, _):
        async with open_tab(browser, link) as tab:
            page = tab.page
            keyboard = tab.page.keyboard
            await page.goto(link)  # straight to the only database
            await tab.tab_to(tab.card("Findings").get_by_role("link", name="Missing index"))
            await keyboard.press("Enter")
            finding = page.locator("details[open]")
            await expect(finding.locator(".code").nth(1).locator("code")).to_have_text(query)
            await expect(finding).to_contain_text("Seq Scan")
            await expect(finding.locator(".costs strong")).to_have_count(2)
            await tab.audit("serve-findings")
            await tab.tab_to(finding.get_by_role("button", name="Copy fix"))
            await keyboard.press("Enter")
            await expect(page.locator("#announcements")).not_to_be_empty()
            fix = await page.evaluate("navigator.clipboard.readText()")

            await tab.tab_to(finding.get_by_role("link"))
            await keyboard.press("Enter")
            await expect(page.locator(".expanded .query-link")).to_have_text(query)
            await expect(page.locator(".expanded").get_by_role("cell", name="30", exact=True)).to_be_visible()
            await expect(page.locator(".expanded")).to_contain_text(fix)
            await tab.audit("serve-queries")

            await tab.open("overview")
            await expect(tab.button("Switch over")).to_have_count(0)
            chart = page.get_by_role("slider", name="Storage")
            await expect(chart).not_to_have_attribute("aria-valuemax", "0", timeout=60_000)  # a second sample
            await tab.tab_to(chart)
            await keyboard.press("Home")
            await expect(chart).to_have_attribute("aria-valuenow", "0")
            await expect(chart).to_have_attribute("aria-valuetext", re.compile(r"[\d.]+ MiB$"))
            await tab.audit("serve-overview")
            name = page.locator(".chart .legend span").first
            await expect(name).to_contain_text(str(postgres.port))
            assert await name.evaluate("name => name.offsetHeight < 24 && name.scrollWidth <= name.clientWidth")
            async with page.expect_response(re.compile("seconds=86400")):
                await page.get_by_role("link", name="24h").click()

    async with postgres.session("postgres", "postgres") as database:
        await database.execute(fix)
        assert "Index" in str(await database.fetch(f"EXPLAIN {query}", 1))


async def test_running_statements_tables_and_skipped_checks(
    browser: Browser, postgres: Postgres, tmp_path: Path
) -> None:
    await postgres.execute("GRANT CREATE ON SCHEMA public TO app", "postgres", "postgres")
    await postgres.execute(
        f"CREATE TABLE {TABLE} (id int PRIMARY KEY, token text); CREATE TABLE free (a int)", "postgres"
    )
    url = f"postgresql://app@127.0.0.1:{postgres.port}/postgres?sslmode=disable"
    with serve_dashboard(tmp_path, url, "--allow-cancel") as (link, _):
        async with (
            open_tab(browser, link) as tab,
            postgres.session("postgres", "postgres"),  # hidden from the role app
            postgres.session("postgres") as client,
            postgres.session("postgres") as blocker,
        ):
            await blocker.execute(f"BEGIN; LOCK {TABLE}")
            update = asyncio.create_task(client.execute(f"UPDATE {TABLE} SET token = 'hunter2'"))
            await tab.page.goto(link)
            await tab.open("activity")
            row = tab.page.get_by_role("row").filter(has_text="Lock:relation")
            await expect(row).to_contain_text(str(blocker.get_server_pid()))
            await row.get_by_role("link").click()
            await expect(tab.page.locator(".expanded .code")).to_contain_text("token = $1")
            await expect(tab.card("Not checked")).to_contain_text("pg_monitor")
            await expect(tab.page.get_by_role("button", name="Cancel the statement")).to_have_count(1)
            await tab.audit("serve-activity")

            await tab.open("tables")
            await expect(tab.page.get_by_role("row").filter(has_text="onerror")).to_contain_text("Locked")
            await expect(tab.page.get_by_role("row").filter(has_text="free")).to_contain_text("0 B")
            await tab.audit("serve-tables")
            await tab.page.get_by_role("link", name="Indexes").click()
            await expect(tab.card("Indexes")).to_contain_text("(id)")
            await tab.audit("serve-indexes")
            await tab.open("findings")
            await expect(tab.card("Not checked")).to_contain_text("Skipped")
            await tab.audit("serve-skipped")
            await tab.open("queries")
            async with tab.page.expect_response(re.compile("range=7d")) as response:
                await tab.page.get_by_role("link", name="7d").click()
            assert (await response.value).ok

            await tab.open("activity")
            await row.get_by_role("button").click()
            await tab.audit("serve-cancel")
            await tab.button("Keep it running").click()
            assert not update.done()
            await row.get_by_role("button").click()
            await tab.button("Cancel statement").click()
            await expect(tab.dialog.locator(".notice.good")).to_be_visible()
            with pytest.raises(asyncpg.QueryCanceledError):
                await update


async def test_ddl_is_hidden_a_loop_shows_its_parent_and_a_blocker_can_be_ended(
    browser: Browser, postgres: Postgres, tmp_path: Path
) -> None:
    await postgres.execute("GRANT CREATE ON SCHEMA public TO app", "postgres", "postgres")
    await postgres.reset_statements()
    parent = "SELECT id FROM team ORDER BY id"
    async with postgres.session("postgres") as client:
        await client.execute("CREATE TABLE team (id int PRIMARY KEY); INSERT INTO team SELECT generate_series(1, 120)")
        for (team,) in await client.fetch(parent):
            await client.fetch("SELECT * FROM team WHERE id = $1", team)
        await client.execute(_RESET)
    url = f"postgresql://app@127.0.0.1:{postgres.port}/postgres?sslmode=disable"
    with serve_dashboard(tmp_path, url, "--allow-cancel") as (link, _):
        async with open_tab(browser, link) as tab, postgres.session("postgres") as client:
            await tab.page.goto(link)
            await tab.open("queries")
            queries = tab.page.locator(".query-link")
            await expect(queries).to_have_count(3)
            await tab.audit("serve-queries-without-ddl")
            await tab.page.get_by_role("link", name="With DDL").click()
            await expect(queries).to_have_count(4)
            await expect(queries.filter(has_text="CREATE TABLE")).to_have_count(1)

            await tab.open("findings")
            await expect(tab.page.locator("details[open] .code code").last).to_have_text(parent)
            await tab.audit("serve-n-plus-one")

            blocker = await postgres.connect("postgres")
            await blocker.execute("BEGIN; LOCK team")
            blocked = asyncio.create_task(client.fetch(parent))
            await tab.open("activity")
            await tab.page.get_by_role("row").filter(has_text="Blocks 1 session").get_by_role("button").click()
            await tab.audit("serve-end-session")
            assert not blocked.done()
            await tab.button("End session").click()
            await expect(tab.dialog.locator(".notice.good")).to_be_visible()
            assert len(await asyncio.wait_for(blocked, 30)) == 120
            assert blocker.is_closed()


async def test_sqlite_backup_restore_and_a_server_that_stops(browser: Browser, tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "notes.db")) as database:
        database.executescript("CREATE TABLE notes (text); INSERT INTO notes VALUES ('kept')")
    with serve_dashboard(tmp_path, f"file:{tmp_path}/notes.db", "--allow-restore") as (link, process):
        async with open_tab(browser, link) as tab:
            await tab.page.goto(link)
            await expect(tab.page.locator(".page-header")).to_contain_text("SQLite")
            await expect(tab.page.get_by_role("link", name=re.compile("^(Activity|Queries)$"))).to_have_count(0)
            await tab.open("migrations")
            await expect(tab.page.locator(".empty")).to_be_visible()
            async for name in tab.every_page():
                await expect(tab.page.locator(".failure"), name).to_have_count(0)
            await tab.open("connect")
            await expect(tab.page.locator(".code code")).to_have_text(f"file:{tmp_path}/notes.db")
            await tab.open("tables")
            await expect(tab.card("Tables")).to_contain_text("notes")
            await tab.open("backups")
            await expect(tab.card("Backups")).to_contain_text("Complete")  # the first one is taken at the start
            for action, confirm in (("Back up", "Start backup"), ("Restore", "Start restore")):
                await tab.button(action).click()
                if confirm == "Start restore":
                    await tab.dialog.get_by_label("Name of the copy").fill("copy")
                await tab.button(confirm).click()
                await expect(tab.dialog.locator(".notice.good")).to_be_visible()
                await tab.button("Close").click()
            await expect(tab.card("Backups")).to_contain_text("Verified")

            light = await tab.page.locator("body").evaluate("body => getComputedStyle(body).backgroundColor")
            await tab.button("Theme: system").click()
            await tab.button("Theme: light").click()
            await tab.page.reload()
            await expect(tab.page.locator("body")).not_to_have_css("background-color", light)

            await expect(tab.card("Backups")).to_be_visible()
            process.terminate()
            await expect(tab.page.locator(".liveness")).to_have_text("Stale")
            await expect(tab.card("Backups")).to_contain_text("Verified")

    with closing(sqlite3.connect(tmp_path / "copy.db")) as database:
        assert database.execute("SELECT text FROM notes").fetchall() == [("kept",)]


async def test_one_database_shows_how_to_restore_and_nothing_of_a_cluster(browser: Browser, tmp_path: Path) -> None:
    file = tmp_path / "notes.db"
    execute(file, NOTES)
    with serve_dashboard(tmp_path, f"file:{file}") as (link, _):
        async with open_tab(browser, link) as tab:
            main = tab.page.locator("main")
            await tab.page.goto(link)
            await expect(main).to_contain_text("only on this machine")
            await expect(main).to_contain_text("backups are healthy")
            await expect(main).not_to_contain_text(re.compile("Topology|Conditions|primary"))
            await tab.audit("single-overview")

            await tab.open("backups")
            await expect(tab.card("Backups").locator("[data-label=Rows]")).to_have_text("2")
            await expect(main).not_to_contain_text("Kubernetes")
            command = await tab.card("How to restore").locator(".code code").inner_text()
            await tab.audit("single-backups")

            (tmp_path / "store/owner.json").write_text('{"system_identifier": "7"}')
            await expect(main).to_contain_text("The next backup would fail", timeout=90_000)
            await tab.audit("single-refused")

    file.unlink()
    restore = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "matriarch.cli.main", *shlex.split(command)[1:]
    )
    assert await asyncio.wait_for(restore.wait(), 120) == 0
    assert read_column(file, "SELECT count(*) FROM note") == [2]


@pytest.mark.parametrize("has_token", [False, True])
async def test_the_address_alone_shows_no_data(browser: Browser, tmp_path: Path, has_token: bool) -> None:
    execute(tmp_path / "notes.db", NOTES)
    options = token_option(tmp_path) if has_token else []
    with serve_dashboard(tmp_path, f"file:{tmp_path}/notes.db", *options) as (link, _):
        async with open_tab(browser, link.partition("/#")[0]) as tab:
            await tab.page.goto(tab.url)
            await expect(tab.page.locator("main code")).to_have_text("matriarch dashboard")
            await expect(tab.page.get_by_label("Token")).to_have_count(int(has_token))
            await tab.audit(f"serve-sign-in-{has_token}")
            if has_token:
                await tab.page.get_by_label("Token").fill("wrong")
                await tab.page.keyboard.press("Enter")
                await expect(tab.page.get_by_role("alert")).to_be_visible()
                await tab.sign_in(TOKEN)
            else:
                await tab.page.goto(link)
            await tab.page.reload()
            await expect(tab.page.locator(".page-header")).to_contain_text("SQLite")
            assert "key=" not in tab.page.url
