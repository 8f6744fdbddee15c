"""What the dashboard of `matriarch serve` says during an incident, and whether its advice works."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, Locator, Route, expect

from dev.servers import s3
from tests.dashboard.tab import Tab, open_tab
from tests.sqlite.support import NOTES, execute, query
from tests.support.project import Project, bucket_settings
from tests.support.serve import BACKUPS, TOKEN, Serve

VERDICTS = re.compile("Healthy|are healthy|Recoverable|would lose")
SLOW_BACKUPS = """
import asyncio
from matriarch.local.transfer import Transfer
Transfer.back_up_file = lambda *arguments, **options: asyncio.Event().wait()
"""


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    project = Project(tmp_path / "my notes", {"AWS_EC2_METADATA_DISABLED": "true"})
    execute(project.folder / "app.db", NOTES)
    project.write_settings(".env", {"DATABASE_URL": "file:./app.db", "BACKUP_SCHEDULE": "off"})
    yield project
    for serve in project.processes:
        serve.stop()
        print(f"$ matriarch serve\n{serve.output}")


def address(serve: Serve) -> str:
    serve.await_listening()
    return f"http://localhost:{serve.port}"


def problems(tab: Tab) -> Locator:
    return tab.page.get_by_role("list", name="Problems").get_by_role("listitem")


async def follow_advice(tab: Tab, project: Project, reason: str, *answer: str) -> None:
    """Run the first command of this problem's next step. `answer` replaces the question that a terminal would get."""
    step = tab.page.locator(f"[data-reason={reason}] .muted code").first
    await expect(step).to_be_visible(timeout=90_000)
    program, *arguments = shlex.split(await step.inner_text())
    result = await asyncio.to_thread(project.attempt, *arguments, *answer)
    assert (program, result.returncode) == ("matriarch", 0), result.stderr


async def test_a_silent_or_stopped_server_has_no_verdict(browser: Browser, project: Project) -> None:
    assert project.attempt("init").returncode == 0
    serve = project.serve()
    async with open_tab(browser, address(serve)) as tab:
        main = tab.page.locator("main")
        badge = tab.page.locator(".page-header .badge")
        await tab.sign_in(TOKEN)
        await expect(badge).to_have_text("Healthy")
        await tab.audit("serve-sound")
        serve.pause()
        await expect(badge).to_have_text("Unknown")
        await expect(main).not_to_contain_text(VERDICTS)
        serve.resume()
        await expect(badge).to_have_text("Healthy")

        await tab.open("backups")
        serve.kill()
        await expect(main.locator(".lost")).to_contain_text("so have its backups")
        await expect(main).not_to_contain_text(VERDICTS)
        await expect(tab.card("How to restore")).to_contain_text("matriarch restore")
        await tab.audit("serve-stopped")


async def test_one_of_two_stores_is_down(browser: Browser, project: Project, tmp_path: Path) -> None:
    with s3.temporary(tmp_path / "s3") as server:
        server.make_bucket("backups")
        (tmp_path / "store").mkdir()
        stores = {"BACKUP_STORE": f"{tmp_path}/store,s3://backups/shop", "BACKUP_ENCRYPTION_KEY": "5f" * 32}
        project.variables |= bucket_settings(server) | stores
        project.run("backup")
        async with open_tab(browser, address(project.serve("--allow-restore"))) as tab:
            await tab.sign_in(TOKEN)
            await expect(tab.page.locator(".page-header .badge")).to_have_text("Healthy")
            server.stop()
            for name in ("overview", "backups"):
                await tab.open(name)
                await expect(problems(tab)).to_contain_text(["s3://backups/shop"])
                await expect(tab.page.locator("main .notice").first).to_have_class(re.compile("critical"))
                await expect(tab.page.locator(".assessment strong")).to_have_text("Recoverable.")
                await expect(tab.page.locator(".stats div", has_text="Last backup").locator("time")).to_be_visible()
                await expect(tab.page.locator("main")).not_to_contain_text("only on this machine")
                await tab.audit(f"serve-store-down-{name}")
            await tab.button("Restore").click()
            await tab.dialog.get_by_label("Name of the copy").fill("copy.db")
            await tab.button("Start restore").click()
            await expect(tab.dialog.get_by_role("alert")).to_contain_text("lowercase letters")
            await tab.dialog.get_by_label("Name of the copy").fill("copy")
            await tab.button("Start restore").click()
            await expect(tab.dialog.locator(".notice.good")).to_be_visible(timeout=120_000)
    assert query(project.folder / "copy.db", "SELECT count(*) FROM note") == [2]


async def test_a_lost_response_is_repeated_safely(browser: Browser, project: Project) -> None:
    assert project.attempt("init").returncode == 0
    serve = project.serve()

    async def lose_response(route: Route) -> None:
        serve.await_end(await (await route.fetch()).json())
        await route.abort()

    async with open_tab(browser, address(serve)) as tab:
        await tab.sign_in(TOKEN)
        await tab.page.route(re.compile(r"/api/database/backup\?[^&]*&cluster=app$"), lose_response, times=1)
        await tab.button("Back up").click()
        await tab.button("Start backup").click()
        await expect(tab.dialog.get_by_role("alert")).to_contain_text("not known")
        await tab.button("Start backup").click()
        await expect(tab.dialog.locator(".notice.good")).to_be_visible()
        newest, _ = project.run("backups")["backups"]  # `init` took the other
        name = newest["name"].removesuffix(".db.gz.enc")
        await expect(tab.dialog).to_contain_text(f"{name} is stored")
        await tab.button("Close").click()
        await tab.open("backups")
        await expect(tab.card("Backups")).to_contain_text(name)


async def test_a_restart_interrupts_a_backup(browser: Browser, project: Project) -> None:
    assert project.attempt("init").returncode == 0
    serve = project.serve(patch=SLOW_BACKUPS)
    async with open_tab(browser, address(serve)) as tab:
        await tab.sign_in(TOKEN)
        await tab.button("Back up").click()
        await tab.button("Start backup").click()
        await expect(tab.dialog).to_contain_text("The work continues")
        serve.kill()
        await expect(tab.dialog).not_to_contain_text("The work continues")
        serve.start()
        await expect(tab.dialog.get_by_role("status")).to_contain_text("Interrupted", timeout=90_000)


@pytest.mark.parametrize("has_flags", [False, True])
async def test_the_commands_of_the_problems_repair_them(browser: Browser, project: Project, has_flags: bool) -> None:
    file = project.folder / "app.db"
    store = project.folder / "the store"
    store.mkdir()
    if has_flags:
        (project.folder / ".env").unlink()
        (project.folder / "the key").write_text(os.urandom(32).hex())
        (project.folder / "the key").chmod(0o600)
        serve = project.serve("--url", "file:app.db", "--store", store, "--key-file", "the key", BACKUP_SCHEDULE="off")
    else:
        project.variables |= {"BACKUP_STORE": str(store), "BACKUP_ENCRYPTION_KEY": os.urandom(32).hex()}
        serve = project.serve()
    async with open_tab(browser, address(serve)) as tab:
        await tab.sign_in(TOKEN)
        await follow_advice(tab, project, "NoBackup")
        await expect(problems(tab)).to_have_count(0)

        file.unlink()
        await follow_advice(tab, project, "DatabaseNotFound", "--yes")
        await expect(problems(tab)).to_have_count(0, timeout=15_000)
        assert query(file, "SELECT count(*) FROM note") == [2]

        with file.open("r+b") as damaged:
            damaged.seek(4096)
            damaged.write(b"\xff" * 4096)
        await expect(problems(tab).first).to_be_visible(timeout=90_000)
        await tab.audit(f"serve-damaged-{has_flags}")
        await follow_advice(tab, project, "DatabaseCorrupt", "--yes")
        await expect(problems(tab)).to_have_count(0, timeout=15_000)
        assert query(file, "SELECT count(*) FROM note") == [2]

        # A failure stays until a backup succeeds, so it needs its time.
        shutil.move(file, f"{file}.away")
        serve.finish({"action": "create"}, "Failed")
        shutil.move(f"{file}.away", file)
        await expect(problems(tab)).to_have_text([re.compile(r"backup at \d{4}-\S+Z failed")])
        await follow_advice(tab, project, "LastBackupFailed")
        await expect(problems(tab)).to_have_count(0)
    assert serve.call("GET", f"{BACKUPS}?action=health")[0] == 200
