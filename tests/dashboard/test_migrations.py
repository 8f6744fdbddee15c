"""The Migrations page, and the link between a backup and its deploy, with the real `matriarch serve`."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from playwright.async_api import Browser, expect

from tests.dashboard.standalone import serve_dashboard
from tests.dashboard.tab import open_tab
from tests.migrations.project import Project
from tests.sqlite.support import NOTES, execute
from tests.support import project as support


async def test_history_backups_and_pending_findings(browser: Browser, tmp_path: Path) -> None:
    project = Project(tmp_path, "sqlite", f"file:{tmp_path}/app.db")
    store = ("--store", str(tmp_path / "store"), "--unencrypted")
    project.add(
        "001_init", "CREATE TABLE guest (id INTEGER PRIMARY KEY, note TEXT); INSERT INTO guest VALUES (1, 'x');"
    )
    await asyncio.to_thread(project.run, "deploy", "--no-backup")
    project.add("002_bio", "ALTER TABLE guest ADD COLUMN bio TEXT;")
    project.add("003_age", "ALTER TABLE guest ADD COLUMN age INTEGER;")
    deploy = await asyncio.to_thread(project.run, "deploy", *store, "-o", "json")
    backup = json.loads(deploy.stdout)["backup"]
    project.add("004_no_note", "ALTER TABLE guest DROP COLUMN note;")
    listing = await asyncio.to_thread(support.Project(tmp_path).attempt, "backups", *store[:2])
    assert "002 and 1 more" in listing.stdout

    with serve_dashboard(tmp_path, project.url) as (link, _):
        async with open_tab(browser, link) as tab:
            await tab.page.goto(link)
            await tab.open("migrations")
            history = tab.page.get_by_role("group", name="History").locator("tbody")
            await expect(history).to_contain_text(["003_age", "002_bio", "001_init"])
            await expect(history.filter(has_text=backup)).to_contain_text(["003_age", "002_bio"])
            await expect(history.filter(has_text=backup)).to_have_count(2)
            pending = tab.page.get_by_role("group", name="Pending").locator("tbody")
            await expect(pending.filter(has_text="004_no_note")).to_contain_text("Destructive")
            await tab.audit("migrations-local")

            await tab.open("backups")
            await expect(tab.card("Backups").locator("tbody").filter(has_text=backup)).to_contain_text("002 and 1 more")
            await tab.audit("backups-before-deploy")


async def test_alembic_is_never_up_to_date(browser: Browser, tmp_path: Path) -> None:
    execute(tmp_path / "app.db", NOTES)
    url = f"file:{tmp_path}/app.db"
    (tmp_path / "alembic/versions").mkdir(parents=True)
    for name in ("alembic.ini", "alembic/env.py", "alembic/versions/ae1027a6acf_bio.py"):
        (tmp_path / name).touch()
    project = support.Project(tmp_path)
    project.write_settings(".env", {"DATABASE_URL": url})

    for folder, tool in (("alembic", "prisma"), ("alembic/versions", "prisma"), ("alembic/versions", "sql")):
        reason = await asyncio.to_thread(project.refusal, "migrate", "status", "--migrations", folder, "--tool", tool)
        assert reason == "BadMigrationSource"

    with project.serve(has_token=False):
        link = (await asyncio.to_thread(project.attempt, "dashboard", "--url", url, "--no-browser")).stdout.strip()
        async with open_tab(browser, link) as tab:
            await tab.page.goto(link)
            await tab.open("migrations")
            await expect(tab.card("Alembic").locator(".badge")).to_have_text(["History unknown"])
            await tab.audit("migrations-alembic")
