"""Take the manual's screenshots of the dashboard, from a real cluster under load.

    python -m dev.screenshots [--name KUBERNETES] [--output FOLDER] [--all]

The run takes about five minutes. It installs the operator on a local Kubernetes, loads CodePal with two of its indexes
dropped, and runs a workload. It then takes two backups, one through the dashboard itself, and runs a drill.
The namespace `codepal-prod` is replaced, and deleted at the end.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import asyncpg
from playwright.async_api import Page, expect

from bench.common.client import Resolver
from dev.clients.browser import chromium
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import cluster, install
from dev.clusters.ownership import own_namespace
from dev.codepal import data, schema
from dev.host import PROJECT, DevError, say

NAMESPACE = "codepal-prod"
BUCKET = "screenshots"
LOAD_SECONDS = 180
PAGES = ("overview", "findings", "queries", "tables", "forecasts", "backups", "migrations", "events", "activity")
PUBLISHED = {
    "overview": "light",
    "findings": "dark",
    "queries": "light",
    "tables": "light",
    "backups": "dark",
    "activity": "light",
}
HEIGHTS = {"overview": 1360, "findings": 1120}

# Each statement has a weight, and takes the ID of a user or of a project.
WORKLOAD = (
    (30, "User", 'SELECT "id", "name", "email", "role" FROM "User" WHERE "id" = $1'),
    (15, "User", 'SELECT "id", "name" FROM "Project" WHERE "ownerId" = $1 ORDER BY "updatedAt" DESC LIMIT 20'),
    (10, "Project", 'SELECT "userId", "role" FROM "ProjectMember" WHERE "projectId" = $1'),
    (8, "Project", 'UPDATE "Project" SET "updatedAt" = now() WHERE "id" = $1'),
    (5, "User", 'UPDATE "User" SET "updatedAt" = now() WHERE "id" = $1'),
    (1, "Project", 'SELECT "id", "path", "size" FROM "ProjectFile" WHERE "projectId" = $1 ORDER BY "path"'),
)
# A transaction that was left open, and the statements that queue behind it.
BLOCKING_CHAIN = (
    """BEGIN; UPDATE "ProjectFile" SET "size" = 0 WHERE "id" = 'none'""",
    'ALTER TABLE "ProjectFile" ADD COLUMN "archivedAt" timestamp',
)


@contextlib.contextmanager
def sample_cluster(kube_cluster: cluster.KubeCluster) -> Iterator[Cluster]:
    """Create the cluster `orders` with CodePal's rows, a backup schedule and a Migration."""
    kubectl = Kubectl(kube_cluster.kubeconfig)
    s3 = kube_cluster.s3()
    install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
    say("creating the cluster")
    own_namespace(kubectl, NAMESPACE, empty=True)
    try:
        s3.make_bucket(BUCKET)
        keys = {"ACCESS_KEY_ID": s3.access_key, "SECRET_ACCESS_KEY": s3.secret_key}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
        kubectl.apply(secret, namespace=NAMESPACE)
        orders = Cluster(kubectl, NAMESPACE, "orders")
        orders.apply(backup={"stores": [s3_store("offsite", BUCKET, s3.endpoint, "s3", prefix=f"{time.time():.0f}")]})
        orders.wait_ready(timeout=240)
        say("loading CodePal")
        orders.database().run(load_codepal, timeout=180)
        nightly = {"cluster": "orders", "cron": "0 2 * * *", "immediate": False, "method": "physical"}
        files = {f"{file.name}.sql": file.sql for file in schema.migrations()}
        kubectl.apply(
            resource("BackupSchedule", "nightly", nightly),
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "codepal"}, "data": files},
            resource("Migration", "codepal", {"cluster": "orders", "source": {"configMap": {"name": "codepal"}}}),
            namespace=NAMESPACE,
        )
        yield orders
    finally:
        kubectl.run("delete", "namespace", NAMESPACE, "--wait=false")


async def load_codepal(connection: asyncpg.Connection[asyncpg.Record]) -> None:
    await schema.deploy(connection)
    await data.load(connection, 1, data.Scale(0.4))
    await connection.execute('DROP INDEX "idx_project_file_project", "idx_project_file_path"; ANALYZE')


async def run_client(uri: str) -> None:
    """Send the workload until cancelled, and reconnect after a failover."""
    while True:
        with contextlib.suppress(asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError):
            connection = await asyncpg.connect(uri, timeout=5)
            try:
                ids = {
                    name: await connection.fetch(f'SELECT "id" FROM "{name}" LIMIT 500') for name in ("User", "Project")
                }
                while True:
                    ((_, table, sql),) = random.choices(WORKLOAD, [weight for weight, _, _ in WORKLOAD])
                    await connection.fetch(sql, random.choice(ids[table])["id"])
                    await asyncio.sleep(0.02)
            finally:
                connection.terminate()
        await asyncio.sleep(0.5)


async def block_a_table(uri: str, stack: contextlib.AsyncExitStack) -> None:
    for sql in BLOCKING_CHAIN:
        connection = await asyncpg.connect(uri, timeout=30)
        stack.callback(connection.terminate)
        stack.callback(asyncio.create_task(connection.execute(sql)).cancel)
        await asyncio.sleep(4)


def back_up_and_start_drill(kubectl: Kubectl) -> None:
    say("physical backup")
    backup = resource("Backup", "orders-base", {"cluster": "orders", "method": "physical"})
    backup["metadata"]["labels"] = {"matriarch.dev/schedule": "nightly"}
    one_shot(kubectl, backup, NAMESPACE, timeout=180)
    kubectl.run("annotate", "backupschedule", "nightly", "matriarch.dev/drill=1", "-n", NAMESPACE)


def wait_for_drill(kubectl: Kubectl) -> None:
    wait(
        "the drill",
        lambda: kubectl.require("bks", "nightly", NAMESPACE)["status"].get("lastDrill"),
        timeout=180,
        poll=2,
    )


def create_token(kubectl: Kubectl) -> str:
    kubectl.run("create", "serviceaccount", "oncall", "-n", NAMESPACE)
    account = f"--serviceaccount={NAMESPACE}:oncall"
    kubectl.run("create", "rolebinding", "oncall", "--clusterrole=admin", account, "-n", NAMESPACE)
    return kubectl.run("create", "token", "oncall", "-n", NAMESPACE).strip()


async def back_up_in_dashboard(page: Page) -> None:
    say("logical backup")
    await page.get_by_role("button", name="Back up").click()
    await page.get_by_role("button", name="Start backup").click()
    await expect(page.locator("dialog .notice.good")).to_be_visible(timeout=180_000)
    await page.get_by_role("button", name="Close").click()


async def capture(page: Page, name: str, output: Path) -> None:
    await page.get_by_role("navigation", name="Pages").get_by_role("link", name=name).click()
    await expect(page.locator("h1")).to_contain_text(name)
    await expect(page.locator(".skeleton")).to_have_count(0, timeout=30_000)
    await expect(page.locator(".liveness")).to_have_text("Live", timeout=60_000)
    await page.mouse.move(0, 0)
    await page.set_viewport_size({"width": 1440, "height": HEIGHTS.get(name, 800)})
    await page.emulate_media(color_scheme="dark" if PUBLISHED.get(name) == "dark" else "light")
    await page.screenshot(path=output / f"dashboard-{name}.png")
    say(f"saved dashboard-{name}.png")


async def tour(orders: Cluster, uri: str, output: Path, *, everything: bool) -> None:
    address = orders.kubectl.require("service", "matriarch-web", install.NAMESPACE)["spec"]["clusterIP"]
    load_ends = time.monotonic() + LOAD_SECONDS
    async with chromium() as browser, asyncio.TaskGroup() as tasks:
        clients = [tasks.create_task(run_client(uri)) for _ in range(6)]
        # The certificate is the one that the API generated for itself, for its Service's name.
        page = await browser.new_page(ignore_https_errors=True)
        await page.goto(f"https://{address}/#/clusters/{NAMESPACE}/orders/overview")
        await page.get_by_label("Token").fill(create_token(orders.kubectl))
        await page.get_by_role("button", name="Sign in").click()
        await asyncio.to_thread(back_up_and_start_drill, orders.kubectl)
        await back_up_in_dashboard(page)
        await asyncio.to_thread(wait_for_drill, orders.kubectl)
        await asyncio.to_thread(orders.wait_ready)
        await asyncio.sleep(max(10, load_ends - time.monotonic()))
        for name in PAGES if everything else PUBLISHED:
            async with contextlib.AsyncExitStack() as stack:
                if name == "activity":
                    await block_a_table(uri, stack)
                await capture(page, name, output)
        for client in clients:
            client.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", default="dev", help="the local Kubernetes, which stays up (default: dev)")
    parser.add_argument("--output", type=Path, default=PROJECT / "docs" / "images")
    parser.add_argument("--all", action="store_true", help="also the pages that the manual does not show")
    args = parser.parse_args()
    try:
        with sample_cluster(cluster.up(args.name)) as orders:
            database = orders.database()
            with asyncio.Runner(loop_factory=lambda: Resolver(database.names)) as runner:
                runner.run(tour(orders, database.uri, args.output, everything=args.all))
    except DevError as error:
        sys.exit(f"screenshots: {error}")
