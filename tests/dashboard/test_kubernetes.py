"""The dashboard of the real web process, against a real API server with RBAC and real tokens.

There are no nodes. The real controller handles Backups and Restores, and the tests write what agents and Jobs report.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import sys
import time
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from playwright.async_api import Browser, Route, expect

from dev.clients.kubectl import kubectl_command, wait
from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.common.reasons import Reason
from matriarch.controller.cluster import dependants
from matriarch.controller.queue import Key
from matriarch.kube.client import Object
from matriarch.kube.lease import LOCK, WATCHES_LABEL
from matriarch.reports.insights import Report
from matriarch.resources import names
from matriarch.sql.lock_holders import describe_migration_lock
from tests.apiserver import sqlite_world
from tests.apiserver.backup_world import SYSTEM, World, backup_result, failed_result
from tests.apiserver.jobs.restores import FILE, complete_verify_job, create_cluster_with_backup, restore_result
from tests.apiserver.web.replicas import Replicas, seconds_ago, web, write_lease
from tests.dashboard.tab import MARKUP, Tab, open_tab

__all__ = ["web"]

KINDS = "databaseclusters,backups,backupschedules,restores,migrations,events,leases"


@pytest.fixture
async def tab(browser: Browser, web: Replicas) -> AsyncIterator[Tab]:
    async with open_tab(browser, f"https://localhost:{web.ports[0]}") as opened:
        yield opened


def token_for(world: World, name: str, verbs: str = "") -> str:
    """Return the token of a new account that has these verbs in the namespace."""
    kubectl = world.kubectl
    scope = ("-n", world.namespace)
    kubectl.run("create", "serviceaccount", name, *scope)
    if verbs:
        kubectl.run("create", "role", name, f"--verb={verbs}", f"--resource={KINDS}", *scope)
        kubectl.run(
            "create", "rolebinding", name, f"--role={name}", f"--serviceaccount={world.namespace}:{name}", *scope
        )
        check = ("auth", "can-i", "list", "backups", f"--as=system:serviceaccount:{world.namespace}:{name}", *scope)
        wait("the permissions", lambda: "yes" in kubectl.run(*check), timeout=60)
    return kubectl.run("create", "token", name, *scope).strip()


def ago(**age: float) -> str:
    return f"{datetime.now(UTC) - timedelta(**age):%Y-%m-%dT%H:%M:%SZ}"


async def set_status(world: World, kind: str, name: str, **status: object) -> None:
    await world.kube.patch(kind, world.namespace, name, {"status": status}, subresource="status")


async def report_primary(world: World, primary: str, *, lost: str = "", **status: object) -> None:
    """Write the status of `orders` with this primary. The instance `lost` is unreachable."""

    def instance(name: str) -> Object:
        if name == lost:
            return {"name": name, "role": "none", "state": "unreachable", "ready": False, "message": MARKUP}
        role = {"role": "primary"} if name == primary else {"role": "replica", "upstream": primary, "lagBytes": 0}
        return {"name": name, "state": "running", "ready": True, "voter": True, "node": "worker", "timeline": 1, **role}

    def condition(kind: str, holds: bool) -> Object:
        message = "" if holds else f"{lost} is lost. {MARKUP}"
        return {"type": kind, "status": str(holds), "reason": kind, "message": message, "lastTransitionTime": ago()}

    await set_status(
        world,
        "DatabaseCluster",
        "orders",
        primary=primary,
        postgresVersion="17.11",
        readyInstances=2 if lost else 3,
        systemIdentifier=SYSTEM,
        leadership={"mode": "quorum"},
        instanceStatuses=[instance(f"orders-{number}") for number in (1, 2, 3)],
        conditions=[condition("Available", True), condition("ReplicasHealthy", not lost)],
        **status,
    )


async def add_event(world: World, name: str, message: str, time: str) -> None:
    subject = {"kind": "DatabaseCluster", "name": "orders", "namespace": world.namespace}
    event = {
        "involvedObject": subject,
        "type": "Warning",
        "reason": "Failover",
        "message": message,
        "lastTimestamp": time,
    }
    await world.kube.create({"kind": "Event", "metadata": {"name": name, "namespace": world.namespace}, **event})


async def open_orders(tab: Tab, world: World, page: str = "overview", verbs: str = "get,list,create,patch") -> None:
    await tab.sign_in(token_for(world, "user", verbs), f"/clusters/{world.namespace}/orders/{page}")


async def only(world: World, kind: str) -> Object:
    (found,) = await world.kube.list(kind, world.namespace)
    return found


async def run_printed(api_server: ApiServer, printed: str, *more: str) -> str:
    """Run a command as the page shows it, with a kubeconfig whose own namespace has no cluster."""
    program, *arguments = shlex.split(printed)
    start = {"matriarch": [sys.executable, "-m", "matriarch.cli.main"], "kubectl": kubectl_command()}[program]
    environment = os.environ | {"PYTHONPATH": str(PROJECT / "operator"), "KUBECONFIG": str(api_server.kubeconfig)}
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
    process = await asyncio.create_subprocess_exec(*start, *arguments, *more, env=environment, **pipes)
    output, _ = await asyncio.wait_for(process.communicate(), 120)
    assert process.returncode == 0, output.decode()
    return output.decode()


async def test_a_release_shows_its_step_and_what_it_waits_for(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await world.create("Migration", "shop", {"cluster": "orders", "source": {"image": {"name": "shop:2"}}})
    message = describe_migration_lock([(4711, "app", MARKUP, datetime.now(UTC))])
    ready = {"type": "Ready", "status": "False", "reason": "WaitingForLock", "message": message}
    await set_status(
        world,
        "Migration",
        "shop",
        observedGeneration=1,
        phase="Running",
        conditions=[ready | {"lastTransitionTime": ago()}],
        run={"number": 2, "revision": "r", "startedAt": ago(minutes=1), "step": "Check"},
        steps=[{"name": "Check", "state": "running"}],
        history={"appliedCount": 1, "pendingCount": 0},
        deployHistory=[{"name": "0001_init", "run": 1, "deployedAt": ago(days=2), "backup": "orders-migrate-1"}],
    )
    await dependants.reconcile_dependants(Key(dependants.KIND, world.namespace, "orders"), world.env)

    await open_orders(tab, world, verbs="get,list")
    main = tab.page.locator("main")
    await expect(main).to_contain_text("pg_terminate_backend(4711)")
    await expect(main.locator(".notice", has_text="Release.")).to_contain_text("step Check")
    await tab.open("migrations")
    await expect(tab.card("shop").locator(".badge")).to_have_text(["Waiting for lock", "Running"])
    await expect(tab.card("shop").locator(".notice")).to_contain_text("pg_terminate_backend(4711)")
    await expect(tab.page.get_by_role("group", name="History")).to_contain_text("orders-migrate-1")
    await tab.audit("migrations-waiting")


async def test_every_page_is_accessible_and_shows_markup_as_text(world: World, tab: Tab) -> None:
    await create_cluster_with_backup(world)
    await world.create("DatabaseCluster", "notes", sqlite_world.SPEC)
    await world.mark_available("notes", ready=1)
    await report_primary(world, "orders-1", lost="orders-3", endpoints={"write": MARKUP, "secret": "orders-app"})
    file = {"claimName": "notes-1", "mountPath": "/var/lib/matriarch"}
    await set_status(world, "DatabaseCluster", "notes", sqlite=file, endpoints={"secret": "notes-app"})
    await add_event(world, "failover", MARKUP, ago())
    await world.create("BackupSchedule", "nightly", {"cluster": "orders", "cron": "0 2 * * *"})
    drill = {"result": "Passed", "reason": "Passed", "message": MARKUP, "finishedAt": ago(hours=2), "rtoSeconds": 95}
    drill["startedAt"] = ago(hours=2, seconds=95)
    await set_status(world, "BackupSchedule", "nightly", drills=[drill], nextRun=ago(hours=-5))
    await world.create("Migration", "shop", {"cluster": "orders", "source": {"configMap": {"name": "shop"}}})
    history = {"appliedCount": 7, "pendingCount": 1, "latest": "0007_orders", "pending": [MARKUP], "failed": ["0008_x"]}
    harmless = {"name": "0009_slug", "milliseconds": 12, "lock": "ACCESS EXCLUSIVE on orders"}
    lossy = {"name": "0010_merge", "milliseconds": 4200, "lost": ["625 rows of orders"], "changed": ["3 rows of users"]}
    await set_status(
        world,
        "Migration",
        "shop",
        history=history | {"warnings": ["See `matriarch migrate status`."]},
        steps=[{"name": "Backup", "state": "done"}, {"name": "Rehearse", "state": "failed"}],
        findings=[{"migration": "0010_merge", "kind": "Destructive", "message": MARKUP}],
        rehearsal=[harmless, lossy, {"name": "0011_view", "milliseconds": 1, "notCompared": ["remote"]}],
        deployed=[{"name": "0007_orders", "milliseconds": 40}],
    )

    await tab.sign_in(token_for(world, "user", "get,list,create,patch"))
    await expect(tab.card("Clusters").get_by_role("link")).to_have_text(["orders", "notes"])  # the degraded one first
    await expect(tab.card("Clusters")).to_contain_text(MARKUP)
    await tab.page.get_by_role("link", name="orders").click()
    async for name in tab.every_page():
        # No monitor runs here, so the pages that need one show their error state.
        expected = "Retry now" if name in ("findings", "activity", "queries", "tables", "forecasts") else MARKUP
        if name == "reviews":  # This user may not read the reports. The page has tests of its own.
            expected = "Not checked"
        await expect(tab.page.locator("main")).to_contain_text(expected)
        await tab.audit(name)
    await tab.page.get_by_role("link", name="orders").click()
    await tab.open("migrations")
    rehearsed = tab.page.get_by_role("group", name="Rehearsal").locator("tbody")
    await expect(rehearsed).to_contain_text([harmless["lock"], "Lost 625 rows of orders", "Not compared remote"])
    await expect(rehearsed.filter(has_text="Nothing lost")).to_have_count(1)
    await tab.open("backups")
    await expect(tab.card("Restore drills")).to_contain_text("1 min 35 s")

    await tab.open("fleet")
    await tab.page.get_by_label("Filter clusters").fill(" SQLite")
    await expect(tab.card("Clusters").get_by_role("link")).to_have_text(["notes"])
    await tab.page.get_by_role("link", name="notes").click()
    await expect(tab.button("Back up")).to_be_visible()
    await expect(tab.button("Switch over")).to_have_count(0)
    await tab.loaded()
    await tab.audit("sqlite")
    await tab.open("connect")
    await expect(tab.page.locator(".code")).to_contain_text(
        re.compile("name: notes-app.*claimName: notes-1", re.DOTALL)
    )
    await tab.audit("sqlite-connect")


async def test_a_stale_status_shows_the_primary_of_the_lease(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await report_primary(world, "orders-1")
    await write_lease(world, "orders-3", 14)
    await open_orders(tab, world)
    await expect(tab.page.locator(".instance.primary")).to_contain_text("orders-3")
    await expect(tab.page.locator("main")).to_contain_text("Stale")
    await expect(tab.card("Topology")).not_to_contain_text("Ready")


async def test_signing_in_and_out(world: World, tab: Tab) -> None:
    await world.create_cluster()
    page = tab.page
    urls = list[str]()
    page.on("request", lambda request: urls.append(request.url))
    await page.goto(f"{tab.url}/#/clusters/{world.namespace}/orders/events")
    await expect(page.get_by_label("Token")).to_be_focused()
    await page.keyboard.type("expired\n")
    await expect(page.get_by_role("alert")).to_be_visible()
    await tab.audit("sign-in")

    token = token_for(world, "user", "get,list")
    await page.get_by_label("Token").fill(f" Bearer {token[:80]} {token[80:]} ")  # as copied from a narrow terminal
    await page.keyboard.press("Enter")
    await expect(page.locator("h1")).to_have_text("orders: events")
    await page.reload()
    await expect(page.locator(".sidebar")).to_contain_text(f"{world.namespace}/user")
    assert not [url for url in [*urls, page.url] if token[-20:] in url]
    assert await page.evaluate("[localStorage.length, document.cookie]") == [0, ""]

    await tab.button("Sign out").click()
    await expect(page.get_by_label("Token")).to_be_focused()
    assert await page.evaluate("sessionStorage.length") == 0

    await tab.sign_in(token)
    world.kubectl.run("delete", "serviceaccount", "user", "-n", world.namespace)  # this revokes the token
    await expect(page.get_by_role("alert")).to_be_visible()
    await expect(page.get_by_role("link", name="orders")).to_have_count(0)


async def test_permissions_are_the_users_own(world: World, tab: Tab) -> None:
    await create_cluster_with_backup(world)
    await report_primary(world, "orders-1")
    await open_orders(tab, world, verbs="get,list")
    for action in ("Back up", "Switch over", "Restore"):
        await tab.button(action).click()
        await expect(tab.dialog.locator(".notice.warning")).to_be_visible()
        await expect(tab.dialog.get_by_role("button")).to_have_text(["Close"])
        await tab.button("Close").click()

    await tab.button("Sign out").click()
    await tab.sign_in(token_for(world, "stranger"), f"/clusters/{world.namespace}/orders/overview")
    await expect(tab.page.locator(".empty")).to_contain_text("stranger")  # the API server's own explanation
    await expect(tab.page.locator(".instance")).to_have_count(0)
    await tab.audit("forbidden")


async def test_a_failover_shows_within_two_seconds(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await report_primary(world, "orders-1")
    await open_orders(tab, world)
    primary = tab.page.locator(".instance.primary strong")
    await expect(primary).to_have_text("orders-1")
    await report_primary(world, "orders-2", lost="orders-1")
    started = time.monotonic()
    while await primary.all_text_contents() != ["orders-2"]:  # `expect` retries too slowly for this measurement
        assert time.monotonic() - started < 2
        await asyncio.sleep(0.05)
    await expect(tab.page.locator(".page-header .badge")).to_have_text("Degraded")


async def test_an_update_keeps_focus_selection_and_scroll_position(world: World, tab: Tab) -> None:
    await world.create_cluster()
    for number in range(30):
        await add_event(world, f"old-{number}", f"Event number {number}.", ago(minutes=number + 1))
    await open_orders(tab, world, "events")
    page = tab.page
    await page.get_by_role("group", name="Events").focus()
    row = page.get_by_role("row").filter(has_text="number 20.")
    await row.evaluate("row => { row.scrollIntoView(); getSelection().selectAllChildren(row.cells[2]) }")
    before = await row.bounding_box()

    await add_event(world, "new", "The newest event.", ago())
    await expect(page.get_by_role("row").nth(1)).to_contain_text("The newest event.")
    await expect(page.get_by_role("group", name="Events")).to_be_focused()
    assert "number 20." in await page.evaluate("String(getSelection())")
    assert await row.bounding_box() == pytest.approx(before, abs=1)


async def test_polling_pauses_when_hidden_and_backs_off(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await report_primary(world, "orders-1")
    await open_orders(tab, world)
    page = tab.page
    polls = list[float]()
    page.on("request", lambda request: polls.append(time.monotonic()) if "/overview" in request.url else None)
    set_hidden = """hidden => {
        Object.defineProperty(document, "hidden", {value: hidden, configurable: true});
        document.dispatchEvent(new Event("visibilitychange"));
    }"""  # a headless browser never hides a tab
    await page.evaluate(set_hidden, True)
    await asyncio.sleep(0.5)
    polls.clear()
    await asyncio.sleep(2.5)
    assert polls == []

    async def throttle(route: Route) -> None:
        await route.fulfill(
            status=429, headers={"Retry-After": "3"}, json={"reason": "TooManyRequests", "message": "Wait."}
        )

    await page.route(re.compile("/api/database/overview"), throttle)
    await page.evaluate(set_hidden, False)
    await expect(page.locator(".liveness")).to_have_text("Stale")
    await expect(page.locator(".instance")).to_have_count(3)
    await tab.audit("stale")
    async with asyncio.timeout(30):
        while len(polls) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    await page.unroute_all(behavior="wait")
    await expect(page.locator(".liveness")).to_have_text("Live")
    assert polls[1] - polls[0] > 2.5  # Retry-After
    assert polls[2] - polls[1] > 3.5  # doubled


async def test_back_up_by_keyboard(world: World, tab: Tab) -> None:
    await create_cluster_with_backup(world)
    await tab.sign_in(token_for(world, "user", "get,list,create"))
    keyboard = tab.page.keyboard
    await tab.tab_to(tab.page.get_by_role("link", name="orders"))
    await keyboard.press("Enter")
    await expect(tab.page.locator("h1")).to_be_focused()
    await tab.tab_to(tab.button("Back up"))
    await keyboard.press("Enter")
    await tab.audit("backup-dialog")
    await keyboard.press("Escape")
    await expect(tab.button("Back up")).to_be_focused()
    assert len(await world.kube.list("Backup", world.namespace)) == 1

    for succeeds in (False, True):
        before = {item["metadata"]["name"] for item in await world.kube.list("Backup", world.namespace)}
        await keyboard.press("Enter")
        await tab.tab_to(tab.button("Start backup"))
        await keyboard.press("Enter")
        await expect(tab.dialog.get_by_role("status")).to_contain_text("Pending")
        (name,) = {item["metadata"]["name"] for item in await world.kube.list("Backup", world.namespace)} - before
        assert name.startswith("orders-20")
        file = (await world.reconcile("Backup", name))["status"]["backupName"]
        (job,) = [item for item in await world.jobs("backup") if item["metadata"]["ownerReferences"][0]["name"] == name]
        if succeeds:
            await world.complete_job(job, backup_result(file))
        else:
            await world.fail_job(job, failed_result("backup", Reason.STORE_REFUSED, MARKUP))
        await world.reconcile("Backup", name)
        await expect(tab.dialog.locator(".good" if succeeds else ".critical")).to_contain_text(
            name if succeeds else MARKUP
        )
        await expect(tab.button("Close")).to_be_focused()
        await keyboard.press("Enter")
        await expect(tab.button("Back up")).to_be_focused()


async def test_switch_over(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await report_primary(world, "orders-1")
    await open_orders(tab, world)
    await tab.button("Switch over").click()
    await expect(tab.dialog.get_by_role("option")).to_contain_text(["orders-2", "orders-3"])
    await tab.dialog.get_by_label("New primary").select_option("orders-3")
    await tab.audit("switchover-dialog")
    await tab.button("Switch over").click()
    await expect(tab.dialog.get_by_role("status")).to_contain_text("Pending")

    request = (await only(world, "DatabaseCluster"))["metadata"]["annotations"]["matriarch.dev/switchover"]
    assert request.startswith("orders-3@")
    await report_primary(
        world, "orders-3", handled={"switchover": request}, switchover={"to": "orders-3", "state": "done"}
    )
    await expect(tab.dialog.locator(".notice.good")).to_contain_text("orders-3")
    await expect(tab.page.locator(".instance.primary strong")).to_have_text("orders-3")


async def test_restore_to_a_copy_never_replaces_the_cluster(world: World, tab: Tab, api_server: ApiServer) -> None:
    await create_cluster_with_backup(world)
    await open_orders(tab, world, "backups")
    await tab.button("Restore good").click()
    await expect(tab.dialog.locator(".notice.warning")).to_contain_text("cluster=orders")
    for name in (" ", "orders", MARKUP):
        await tab.dialog.get_by_label("Name of the copy").fill(name)
        await expect(tab.dialog.get_by_role("alert")).to_have_count(0)
        await tab.button("Start restore").click()
        await expect(tab.dialog.get_by_role("alert")).to_be_visible()
    assert await world.kube.list("Restore", world.namespace) == []
    await tab.audit("restore-dialog")

    await tab.dialog.get_by_label("Name of the copy").fill(" again ")
    await tab.button("Start restore").dblclick()
    await expect(tab.dialog.get_by_role("status")).to_be_visible()
    restore = await only(world, "Restore")
    assert restore["spec"] == {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}}
    name = restore["metadata"]["name"]
    await complete_verify_job(world, name)
    await expect(tab.dialog.get_by_role("listitem").filter(has_text="Verify")).to_contain_text("Done")
    await tab.audit("restore-progress")
    await world.mark_available("again")
    await world.create_ca_secret("again")
    file = (await world.reconcile("Restore", name))["status"]["backupName"]
    await world.complete_job(*await world.jobs("restore"), restore_result(file))
    await world.reconcile("Restore", name)
    await expect(tab.dialog.locator(".copy")).to_contain_text(f"matriarch psql again -n {world.namespace}")
    remove = await tab.dialog.locator(".code code").last.inner_text()
    await tab.audit("restore-done")
    await tab.dialog.get_by_role("link", name="again").click()
    await expect(tab.page.locator("h1")).to_have_text("again: overview")
    await expect(tab.dialog).to_have_count(0)
    await run_printed(api_server, remove, "--wait=false")
    left = await world.kube.list("DatabaseCluster", world.namespace)
    assert [each["metadata"]["name"] for each in left if "deletionTimestamp" not in each["metadata"]] == ["orders"]


async def test_findings_on_sqlite_ask_for_no_permission(world: World, tab: Tab) -> None:
    await world.create("DatabaseCluster", "orders", sqlite_world.SPEC)
    report = msgspec.to_builtins(Report(time.time(), "sqlite", 0).without_query_text())
    await tab.page.route("**/api/database/insights?*", lambda route: route.fulfill(json=report))  # No monitor runs.
    await open_orders(tab, world, "findings")
    await expect(tab.card("Findings")).to_contain_text("No findings")
    await expect(tab.page.locator("main")).not_to_contain_text("permission")


async def test_restore_to_a_point_in_time(world: World, tab: Tab, api_server: ApiServer) -> None:
    await world.create_cluster()
    await world.create("Backup", "base", {"cluster": "orders", "method": "physical"})
    store = {"name": "offsite", "s3": {"bucket": "backups"}}
    await set_status(
        world,
        "Backup",
        "base",
        phase="Complete",
        backupName=FILE,
        id="abcdef2345",
        store=store,
        finishedAt="2026-03-01T02:00:09Z",
    )
    window = {
        "store": "offsite",
        "place": "s3://backups",
        "since": "2026-03-01T02:00:09Z",
        "until": "2026-03-03T05:00:09Z",
    }
    earlier = {"windows": [{"since": "2026-02-20T00:00:00Z", "until": "2026-02-21T00:00:00Z"}], "checkedAt": ago()}
    stores = [{"name": "offsite", "place": "s3://backups", "wal": earlier}]
    status = {"walArchive": {"store": "offsite"}, "recoveryWindow": window, "backup": {"stores": stores}}
    await set_status(world, "DatabaseCluster", "orders", **status)
    await world.create("Migration", "shop", {"cluster": "orders", "source": {"image": {"name": "shop:2"}}})
    deploy = {"name": "0001_init", "run": 1, "deployedAt": "2026-03-02T14:06:00Z"}
    await set_status(world, "Migration", "shop", deployHistory=[deploy])
    await open_orders(tab, world, "backups")
    await expect(tab.page.locator(".stats")).to_contain_text("3 d 3 h")
    await expect(tab.page.locator(".timeline-gap")).to_have_count(1)
    await expect(tab.page.locator(".timeline-deploy")).to_have_count(1)
    await tab.audit("timeline")
    await tab.button("Restore").click()
    await tab.dialog.get_by_label("Restore from").select_option("point in time")
    await tab.dialog.get_by_label("Time (UTC)").fill("2026-02-27T14:05")
    await expect(tab.dialog).to_contain_text("outside the restorable ranges")
    await tab.dialog.get_by_label("Time (UTC)").fill("2026-03-02T14:05")
    await tab.button("Start restore").click()
    await expect(tab.dialog.get_by_role("status")).to_be_visible()
    assert (await only(world, "Restore"))["spec"] == {
        "source": {"backup": {"name": "base"}},
        "target": {"cluster": "orders-copy"},
        "recoveryTarget": {"time": "2026-03-02T14:05:00Z"},
    }
    await tab.button("Close").click()
    await expect(tab.card("Restores")).to_contain_text("Mar 2, 14:05:00 UTC")

    await tab.button("Pick a time").click()
    await tab.dialog.get_by_label("Restore into").select_option("original")
    await run_printed(api_server, await tab.dialog.locator(".code code").inner_text(), "--yes", "--no-wait")
    (in_place,) = [
        each["spec"] for each in await world.kube.list("Restore", world.namespace) if "inPlace" in each["spec"]
    ]
    assert in_place["target"] == {"cluster": "orders"}
    assert datetime.fromisoformat(in_place["recoveryTarget"]["time"]) == datetime.fromisoformat(window["until"])


async def test_the_overview_lists_the_members_and_a_link_that_is_down(world: World, tab: Tab) -> None:
    await create_cluster_with_backup(world)
    members = [
        {"name": name, "cluster": f"orders-{name}", "role": "writer", "state": "Active", "ready": True, "conflicts": 3}
        for name in ("w1", "w2")
    ]
    links = [
        {"source": "w1", "target": "w2", "up": True, "lagMilliseconds": 12},
        {"source": "w2", "target": "w1", "up": False},
    ]
    topology = {"mode": "multi-primary", "engine": "pglogical", "members": members, "links": links}
    await report_primary(world, "orders-1", topology=topology)
    await set_status(world, "DatabaseCluster", "orders", leadership={"mode": "alone"})
    await open_orders(tab, world)
    await expect(tab.card("Members").get_by_role("link")).to_have_text(["orders-w1", "orders-w2"])
    await expect(tab.page.locator("main")).not_to_contain_text("Single instance")
    await expect(tab.card("Members")).to_contain_text("w2: down")
    await expect(tab.card("Members")).to_contain_text("w1: lag 12 ms")
    await tab.audit("members")


async def test_the_overview_shows_a_running_import(world: World, tab: Tab) -> None:
    cluster = await world.create_cluster()
    message = f"This cluster is the target of Import shop. Copied 40 %. {MARKUP}"
    running = {"type": "ImportHealthy", "status": "True", "reason": "Copying", "message": message}
    conditions = [*cluster["status"]["conditions"], {**running, "lastTransitionTime": ago()}]
    await set_status(world, "DatabaseCluster", "orders", conditions=conditions)
    await open_orders(tab, world)
    await expect(tab.page.locator(".notice.info", has_text="Import.")).to_contain_text(message)


async def test_a_deleted_cluster_is_found_and_restored(world: World, tab: Tab) -> None:
    await create_cluster_with_backup(world)
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"metadata": {"finalizers": None}})
    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    await tab.sign_in(token_for(world, "user", "get,list,create"))
    await tab.audit("fleet-deleted")
    await tab.card("Deleted clusters").get_by_role("link", name="orders").click()
    await expect(tab.page.locator(".page-header .badge")).to_have_text("Deleted")
    await expect(tab.button("Back up")).to_have_count(0)
    await tab.loaded()
    await tab.audit("backups-deleted")
    await tab.button("Restore good").click()
    await tab.button("Start restore").click()
    await expect(tab.dialog.get_by_role("status")).to_contain_text("Pending")
    restore = await only(world, "Restore")
    assert restore["spec"] == {"source": {"backup": {"name": "good"}}, "target": {"cluster": "orders"}}

    await tab.page.goto(f"{tab.url}/#/clusters/{world.namespace}/never/backups")
    await expect(tab.page.locator(".empty")).to_contain_text("Not found")


async def test_a_drill_is_requested_once(world: World, tab: Tab) -> None:
    await create_cluster_with_backup(world)
    for name in ("hourly", "nightly"):
        await world.create("BackupSchedule", name, {"cluster": "orders", "cron": "0 2 * * *"})

    async def requests() -> list[str | None]:
        schedules = await world.kube.list("BackupSchedule", world.namespace)
        return [each["metadata"].get("annotations", {}).get(names.DRILL) for each in schedules]

    async def lose_response(route: Route) -> None:
        await route.fetch()
        await route.abort()

    await open_orders(tab, world, "backups")
    await tab.page.route("**/api/database/drill?*", lose_response, times=1)
    await tab.button("Start a drill").click()
    await tab.dialog.get_by_label("Schedule").select_option("nightly")
    await tab.button("Start drill").click()
    await expect(tab.dialog.get_by_role("alert")).to_be_visible()
    hourly, nightly = await requests()
    assert (hourly, bool(nightly)) == (None, True)
    await tab.button("Start drill").click()
    await tab.button("Close").click()
    assert await requests() == [None, nightly]
    await expect(tab.card("Restore drills").locator(".badge")).to_have_text("Running")


async def test_an_open_switchover_dialog_keeps_its_target(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await report_primary(world, "orders-1")
    await open_orders(tab, world)
    await tab.button("Switch over").click()
    await report_primary(world, "orders-1", lost="orders-2")
    await expect(tab.page.locator(".page-header .badge")).to_have_text("Degraded")
    await expect(tab.dialog.get_by_label("New primary")).to_have_value("orders-2")
    await report_primary(world, "orders-2")
    await expect(tab.dialog.get_by_role("button")).to_have_text(["Close"])


async def test_the_end_of_a_switchover_and_hibernation_are_no_alarm(world: World, tab: Tab) -> None:
    await world.create_cluster()
    await report_primary(world, "orders-1", switchover={"to": "orders-3", "state": "running", "startedAt": ago()})
    await write_lease(world, "orders-3", 14)
    await world.create("DatabaseCluster", "archive", sqlite_world.SPEC)
    asleep = {"type": "Available", "status": "False", "reason": "Hibernated", "lastTransitionTime": ago()}
    await set_status(world, "DatabaseCluster", "archive", phase="Hibernated", conditions=[asleep])
    await tab.sign_in(token_for(world, "user", "get,list"))
    await expect(tab.card("Clusters").locator(".wide .badge")).to_have_text(["Switching over", "Hibernated"])
    await expect(tab.page.locator(".stats .critical")).to_have_count(0)
    await tab.page.get_by_role("link", name="orders").click()
    await expect(tab.page.locator(".assessment")).to_be_visible()
    await expect(tab.page.get_by_role("list", name="Problems")).to_have_count(0)


async def test_the_problems_commands_reach_the_cluster(world: World, tab: Tab, api_server: ApiServer) -> None:
    await create_cluster_with_backup(world)
    faults = {"BackupHealthy": "Overdue", "DatabasesPresent": "DatabaseMissing", "PoolerAvailable": "NoPod"}
    conditions = [
        {"type": kind, "status": "False", "reason": reason, "message": reason, "lastTransitionTime": ago()}
        for kind, reason in faults.items()
    ]
    available = {"type": "Available", "status": "True", "reason": "Serving", "lastTransitionTime": ago()}
    await set_status(world, "DatabaseCluster", "orders", conditions=[available, *conditions])
    await open_orders(tab, world)
    await tab.audit("problems")

    async def follow(reason: str, *more: str) -> str:
        return await run_printed(api_server, await tab.page.locator(f"[data-reason={reason}] code").inner_text(), *more)

    assert "good" in await follow("DatabaseMissing")
    assert world.namespace in await follow("NoPod")  # There are no nodes, so kubectl says where it has looked.
    await follow("Overdue", "--no-wait")
    assert len(await world.kube.list("Backup", world.namespace)) == 2


async def test_the_operator_is_down(world: World, tab: Tab, api_server: ApiServer) -> None:
    await create_cluster_with_backup(world)
    await report_primary(world, "orders-1", reportedAt=ago(minutes=10))
    metadata = {"name": LOCK, "namespace": world.namespace, "labels": {WATCHES_LABEL: world.namespace}}
    spec = {"holderIdentity": "one", "leaseDurationSeconds": 45, "renewTime": seconds_ago(300)}
    await world.kube.create({"kind": "Lease", "metadata": metadata, "spec": spec})
    await open_orders(tab, world)
    await expect(tab.page.locator(".page-header .badge")).to_have_text("Stale")
    await expect(tab.card("Topology")).not_to_contain_text("Ready")
    await tab.audit("operator-down")
    await run_printed(api_server, await tab.page.locator("[data-reason=NoActiveOperator] code").inner_text())
    await tab.open("backups")
    await expect(tab.page.locator("[data-reason=NoActiveOperator]")).to_be_visible()
    await expect(tab.card("Backups")).to_contain_text("good")


@pytest.mark.parametrize("page", ["overview", "backups", "fleet"])
async def test_the_api_server_is_down(world: World, tab: Tab, api_server: ApiServer, page: str) -> None:
    await create_cluster_with_backup(world)
    await report_primary(world, "orders-1")
    await open_orders(tab, world)
    await tab.open(page)
    main = tab.page.locator("main")
    await expect(main).to_contain_text("Healthy")
    api_server.stop()
    try:
        await expect(main.locator(".lost")).to_contain_text("API server", timeout=90_000)
        await expect(main).not_to_contain_text(re.compile("Healthy|are healthy|ecoverable|caught up"))
        await tab.audit(f"api-server-down-{page}")
    finally:
        await asyncio.to_thread(api_server.start)
    await expect(main).to_contain_text("Healthy", timeout=90_000)
