"""Measure what an idle primary costs: memory, archived segments and log lines.

    python3 bench/cluster/idle.py --minutes 60

The cluster has three instances on the local Kubernetes, an encrypted S3 archive, and a monitor that is scraped every
30 seconds. It logs connections and disconnections. Memory is the PSS of all Matriarch processes in the primary's Pod,
sampled after a burst of WAL and then throughout the idle period. Progress goes to stderr, and the last line of stdout
is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.cluster.idle")

import argparse
import contextlib
import json
import os
import time
from datetime import datetime
from typing import Any

from bench.cluster.throughput import MEBIBYTE, operator_processes, usage
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import Matriarch, kubernetes, machine, revision
from bench.common.processes import pod_processes
from bench.history.archiving import Archive
from bench.insights.monitoring_overhead import addresses, scrape
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.host import say

SAMPLE_INTERVAL = 30
# About 200 MiB of WAL that does not compress, and leaves no work for autovacuum.
BURST = """
SELECT count(pg_logical_emit_message(true, 'burst', noise)) FROM generate_series(1, 50),
       (SELECT string_agg(sha512(int4send(n)), '') FROM generate_series(1, 65536) n) AS made (noise)
"""


def memory(cluster: Cluster) -> dict[str, float]:
    """Return the PSS in MiB of the primary's processes by module, and their total."""
    found: dict[str, float] = {}
    for process in operator_processes(pod_processes(cluster.pod(cluster.primary)["metadata"]["uid"])):
        module = process.command.partition("matriarch.")[2].split()[0]
        with contextlib.suppress(OSError):  # a short-lived process has exited
            found[module] = found.get(module, 0) + usage(process.pid).pss / MEBIBYTE
    return {name: round(size, 1) for name, size in (found | {"total": sum(found.values())}).items()}


def archive_a_write(cluster: Cluster) -> float:
    """Commit, and return the seconds until the cluster's status states that the store has that commit."""
    database = cluster.database()
    started = time.monotonic()
    written = database.value("SELECT clock_timestamp() FROM pg_logical_emit_message(true, 'write', '')")

    def is_stated() -> bool:
        until = cluster.status().get("recoverableUntil")
        return until is not None and datetime.fromisoformat(until) > written

    wait("the write in the archive", is_stated, timeout=180, poll=1)
    return round(time.monotonic() - started, 1)


def measure(cluster: Cluster, minutes: int, results: dict[str, Any]) -> None:
    """Add each figure to `results` as soon as it is measured."""
    database = cluster.database()
    count = "SELECT archived_count FROM pg_stat_archiver"
    database.value(BURST)
    archive_a_write(cluster)
    time.sleep(5)
    results["pss_mib_after_burst"] = memory(cluster)
    say(f"after the burst: {results['pss_mib_after_burst']}; idle for {minutes} minutes")
    before = database.value(count)
    samples = []
    for _ in range(60 * minutes // SAMPLE_INTERVAL):
        scrape(addresses(cluster)[cluster.primary])
        time.sleep(SAMPLE_INTERVAL)
        samples.append(memory(cluster))
    samples.sort(key=lambda sample: sample["total"])
    results["pss_mib_median"], results["pss_mib_highest"] = samples[len(samples) // 2], samples[-1]
    results["segments_per_hour"] = round((database.value(count) - before) * 60 / minutes, 1)
    log = cluster.kubectl.run("logs", cluster.primary, "-n", cluster.namespace, "-c", "postgres", f"--since={minutes}m")
    results["log_lines_per_minute"] = round(log.count("\n") / minutes)
    results["log_mb_per_day"] = round(len(log) / minutes * 24 * 60 / 1e6)
    results["seconds_to_archive_a_write"] = archive_a_write(cluster)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=positive, default=60, help="length of the idle period (default: 60)")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision(), "minutes": args.minutes}
    with AbortCatcher("idle") as ended:
        product = Matriarch(kubernetes(args.name), "bench-idle", "orders", archive=True)
        product.prepare()
        try:
            product.cluster.patch({"parameters": {"log_connections": "on", "log_disconnections": "on"}})
            assert product.kube_cluster.nodes is not None
            Archive(product.cluster, product.kube_cluster.nodes).begin()
            measure(product.cluster, args.minutes, results)
        finally:
            product.remove()
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
