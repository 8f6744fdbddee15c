"""Measure what monitoring costs, and how quickly the dashboard shows a failover.

    python3 bench/insights/monitoring_overhead.py

The benchmark uses one cluster of three instances on the local Kubernetes. pgbench runs in pairs of alternating order,
with `spec.monitoring.enabled` on and off. While it is on, every instance is scraped every 5 seconds. Progress goes to
stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.insights.monitoring_overhead")

import argparse
import asyncio
import contextlib
import json
import os
import statistics
import threading
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

from bench.availability.faults import FAULTS, Victim, inject_fault
from bench.cluster.plain_postgresql import client_pod
from bench.cluster.throughput import CLIENT, MEBIBYTE, Pgbench, usage
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import Matriarch, kubernetes, machine, revision
from bench.common.processes import Process, pod_processes
from dev.clients import dashboard
from dev.clients.browser import chromium
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster
from dev.host import DevError, say
from matriarch.postgres.monitoring import METRICS_PORT, MONITOR_ROLE

SCRAPE_INTERVAL = 5.0
TABLES = 5000
_HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def scrape(address: str, path: str = "/metrics") -> tuple[float, str]:
    """Return the seconds that a request to a monitor took, and the response."""
    started = time.monotonic()
    with _HTTP.open(f"http://{address}:{METRICS_PORT}{path}", timeout=60) as response:
        text = response.read().decode()
    return time.monotonic() - started, text


def addresses(cluster: Cluster) -> dict[str, str]:
    return {instance["name"]: instance["address"] for instance in cluster.status()["instanceStatuses"]}


def set_monitoring(cluster: Cluster, *, enabled: bool) -> None:
    """Switch monitoring, and wait until every instance has followed."""

    def is_up(address: str) -> bool:
        with contextlib.suppress(OSError):
            return "\npg_up 1" in scrape(address)[1]
        return False

    cluster.patch({"monitoring": {"enabled": enabled}})
    every = addresses(cluster).values()
    wait("the monitors", lambda: all(is_up(address) == enabled for address in every), timeout=120, poll=1)


@contextlib.contextmanager
def scraping(cluster: Cluster) -> Iterator[None]:
    stop = threading.Event()
    every = addresses(cluster).values()

    def loop() -> None:
        while not stop.wait(SCRAPE_INTERVAL):
            for address in every:
                scrape(address)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def throughput_ratios(cluster: Cluster, pairs: int, seconds: int) -> list[float]:
    """Return pgbench's throughput with monitoring divided by that without, for each pair."""
    pgbench = Pgbench(cluster, cluster.database(), clients=8)
    pgbench.prepare(5)
    pgbench.measure(5)  # warms the caches
    ratios = []
    for number in range(pairs):
        tps = {}
        for enabled in (True, False) if number % 2 == 0 else (False, True):
            set_monitoring(cluster, enabled=enabled)
            with scraping(cluster) if enabled else contextlib.nullcontext():
                tps[enabled] = pgbench.measure(seconds)
        ratios.append(round(tps[True] / tps[False], 3))
        say(f"pair {number + 1}: {tps[True]:.0f} tps with monitoring, {tps[False]:.0f} without")
    set_monitoring(cluster, enabled=True)
    return ratios


def monitor_memory(cluster: Cluster) -> float:
    """Return the PSS of the primary's monitor and of its PostgreSQL backends, in MiB."""

    def is_monitor(process: Process) -> bool:
        return "matriarch.monitor" in process.command or MONITOR_ROLE in process.command

    processes = pod_processes(cluster.pod(cluster.primary)["metadata"]["uid"])
    return round(sum(usage(process.pid).pss for process in processes if is_monitor(process)) / MEBIBYTE, 1)


def slowest_scrape_with_many_tables(cluster: Cluster) -> float:
    """Scrape the primary for over a minute, so that the cached collectors run too."""
    say(f"creating {TABLES} tables")
    for first in range(0, TABLES, 500):
        statements = (f"CREATE TABLE t{n} (id int PRIMARY KEY);" for n in range(first, first + 500))
        cluster.database().execute("".join(statements), timeout=120)
    address = addresses(cluster)[cluster.primary]
    durations = []
    for _ in range(14):
        durations.append(scrape(address)[0])
        time.sleep(SCRAPE_INTERVAL)
    return round(max(durations), 3)


async def failover_delays(cluster: Cluster, runs: int) -> list[float]:
    """Return the seconds from each kill of the postmaster until the dashboard shows another instance as primary."""
    delays = []
    async with chromium() as browser:
        page = await browser.new_page(ignore_https_errors=True)  # the web process signs its own certificate
        await page.goto(dashboard.url(cluster))
        await page.get_by_label("Token").fill(dashboard.create_token(cluster, "view"))
        await page.get_by_role("button", name="Sign in").click()
        shown = page.locator(".instance.primary strong")
        for _ in range(runs):
            await asyncio.to_thread(cluster.wait_ready)
            await asyncio.sleep(10)  # until the former primary is a voter again
            primary = cluster.primary
            await shown.filter(has_text=primary).wait_for()
            with inject_fault(FAULTS["postmaster-kill"], Victim(cluster, primary, None)) as killed_at:
                async with asyncio.timeout(60):
                    while await shown.all_inner_texts() in ([], [primary]):  # noqa: ASYNC110 - polls the page
                        await asyncio.sleep(0.02)
            delays.append(round((time.monotonic_ns() - killed_at) / 1e9, 2))
            say(f"the dashboard showed the failover after {delays[-1]} s")
    return delays


def run(args: argparse.Namespace, results: dict[str, Any]) -> None:
    """Add each figure to `results` as soon as it is measured."""
    product = Matriarch(kubernetes(args.name), "bench-monitoring", "orders")
    cluster = product.cluster
    kubectl = product.kubectl
    if cluster.get() is not None:
        raise DevError(f"the namespace {cluster.namespace} is left from an earlier run; delete it first")
    try:
        product.prepare()
        pod = client_pod(CLIENT, product.images["postgres"], cluster.node_of(cluster.primary))
        kubectl.apply(pod, namespace=cluster.namespace)
        wait(
            "the client's Pod",
            lambda: has_condition(kubectl.get("pod", CLIENT, cluster.namespace), "Ready"),
            timeout=60,
        )
        results["ratios"] = throughput_ratios(cluster, args.pairs, args.seconds)
        results["median_ratio"] = statistics.median(results["ratios"])
        with scraping(cluster):
            time.sleep(25)
        results["memory_mib"] = monitor_memory(cluster)
        results["dashboard_failover_seconds"] = asyncio.run(failover_delays(cluster, args.pairs))
        cluster.wait_ready()
        results["slowest_scrape_seconds"] = slowest_scrape_with_many_tables(cluster)
        results["memory_mib_with_many_tables"] = monitor_memory(cluster)
    finally:
        kubectl.run("delete", "namespace", cluster.namespace, "--ignore-not-found", "--wait=false")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=positive, default=5, help="pairs of pgbench runs, and failovers (default: 5)")
    parser.add_argument("--seconds", type=positive, default=15, help="length of one pgbench run (default: 15)")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision()}
    with AbortCatcher("monitoring") as ended:
        run(args, results)
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
