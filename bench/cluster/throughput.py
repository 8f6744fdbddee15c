"""Measure the operator's overhead: pgbench throughput against plain PostgreSQL, and idle resource usage.

    python3 bench/cluster/throughput.py --pairs 10 --seconds 20

Plain PostgreSQL has the same image, nodes, requests, volumes and settings, and two standbys of which one must flush
each commit. One client Pod runs pgbench against both, in pairs of alternating order. The result is the median of the
pairs' ratios, because background noise affects both halves of a pair alike. Finally, the PSS and CPU time of
Matriarch's processes in each Pod are measured without load.
Progress goes to stderr. The last line of stdout is one JSON object; `error` in it explains an aborted run.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a script, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.cluster.throughput")

import argparse
import json
import os
import re
import statistics
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from bench.cluster.plain_postgresql import Plain, client_pod
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import Matriarch, kubernetes, machine, revision
from bench.common.processes import Process, pod_processes
from dev.clients.kubectl import condition, wait
from dev.host import DevError, say

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dev.clients.product import Cluster, Database

CLIENT = "bench-client"
MEBIBYTE = 1 << 20


def transactions(output: str) -> float:
    """Parse the TPS, excluding connection time, from pgbench's output. Raises DevError if it is missing."""
    match = re.search(r"^tps = ([0-9.]+)", output, re.MULTILINE)
    if not match:
        raise DevError(f"pgbench reported no tps: {output[-1000:]}")
    return float(match.group(1))


def order(number: int) -> tuple[str, str]:
    """Return the order within a pair. It alternates, so that neither side always gets the warmer machine."""
    return ("ours", "plain") if number % 2 == 0 else ("plain", "ours")


def ratios(pairs: Sequence[tuple[float, float]]) -> list[float]:
    """Ours divided by plain, for each pair of (ours, plain)."""
    return [ours / plain for ours, plain in pairs]


@dataclass(frozen=True, slots=True)
class Usage:
    """A process's PSS in bytes, and its CPU time in seconds."""

    pss: int
    cpu: float


def usage(pid: int, proc: Path = Path("/proc")) -> Usage:
    """Read a process's usage. Raises OSError if it has exited."""
    rollup = (proc / str(pid) / "smaps_rollup").read_text()
    pss = next(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:"))
    fields = (proc / str(pid) / "stat").read_text().rsplit(")", 1)[1].split()
    ticks = int(fields[11]) + int(fields[12])  # utime and stime, counted from the field after the command's name
    return Usage(pss << 10, ticks / os.sysconf("SC_CLK_TCK"))


def operator_processes(processes: Sequence[Process]) -> list[Process]:
    """Return Matriarch's processes in a database Pod: supervisor, heartbeat, agent, archiver and monitor."""
    return [p for p in processes if "matriarch." in p.command and p.name != "postgres"]


def idle(cluster: Cluster, seconds: float) -> dict[str, dict[str, float]]:
    """Measure each instance's PSS in MiB and CPU in percent of one core, over `seconds` without load."""
    found = {
        name: operator_processes(pod_processes(cluster.pod(name)["metadata"]["uid"])) for name in cluster.instances()
    }
    before = {name: sum(usage(p.pid).cpu for p in processes) for name, processes in found.items()}
    started = time.monotonic()
    time.sleep(seconds)
    by_instance = {}
    for name, processes in found.items():
        elapsed = time.monotonic() - started
        now = [usage(p.pid) for p in processes]
        cpu = sum(process_usage.cpu for process_usage in now) - before[name]
        by_instance[name] = {
            "pss_mib": round(sum(process_usage.pss for process_usage in now) / MEBIBYTE, 1),
            "cpu_percent": round(100 * cpu / elapsed, 2),
            "processes": len(processes),
        }
    return by_instance


@dataclass(frozen=True, slots=True)
class Pgbench:
    """pgbench in its pod against one database."""

    cluster: Cluster
    database: Database
    clients: int

    def run(self, *words: object, timeout: float) -> str:
        exec_in_client = ("exec", CLIENT, "-n", self.cluster.namespace, "--")
        return self.cluster.kubectl.run(*exec_in_client, "pgbench", *words, self.database.uri, timeout=timeout)

    def prepare(self, scale: int) -> None:
        """Recreate the tables, with 100,000 rows per unit of `scale`."""
        self.run("-i", "-q", "-s", scale, timeout=300)

    def measure(self, seconds: int) -> float:
        """Transactions per second over so many seconds of TPC-B-like transactions."""
        words = ("-n", "-M", "prepared", "-c", self.clients, "-j", 2, "-T", seconds)
        return transactions(self.run(*words, timeout=seconds + 60))


def parser() -> argparse.ArgumentParser:
    cli = argparse.ArgumentParser(
        prog="bench/cluster/throughput.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    cli.add_argument("--pairs", type=positive, default=10)
    cli.add_argument("--seconds", type=positive, default=20, help="length of one pgbench run (default: 20)")
    cli.add_argument("--clients", type=positive, default=8, help="pgbench's connections (default: 8)")
    cli.add_argument("--scale", type=positive, default=5, help="pgbench's scale (default: 5)")
    cli.add_argument("--idle", type=float, default=60, help="seconds without load at the end (default: 60)")
    cli.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo if it is up)")
    cli.add_argument("--namespace", default="bench")
    cli.add_argument("--cluster", default="failover", help="a DatabaseCluster; created if missing")
    return cli


def run(args: argparse.Namespace, pairs: list[tuple[float, float]]) -> dict[str, dict[str, float]]:
    """Append each (ours, plain) pair to `pairs` as it completes, and return the idle usage."""
    kube_cluster = kubernetes(args.name)
    matriarch = Matriarch(kube_cluster, args.namespace, args.cluster)
    matriarch.prepare()
    cluster = matriarch.cluster
    plain = Plain(cluster)
    say("creating plain PostgreSQL for comparison")
    try:
        plain.create(matriarch.images["postgres"])
        standby = next(name for name in cluster.instances() if name != cluster.primary)
        cluster.kubectl.apply(
            client_pod(CLIENT, matriarch.images["postgres"], cluster.node_of(standby)), namespace=args.namespace
        )

        def is_ready() -> bool | None:
            pod = cluster.kubectl.get("pod", CLIENT, args.namespace)
            return condition(pod, "Ready").get("status") == "True" or None

        wait("the client's pod", is_ready, timeout=60)
        benches = {
            "ours": Pgbench(cluster, cluster.database(), args.clients),
            "plain": Pgbench(cluster, plain.database(), args.clients),
        }
        for bench in benches.values():
            bench.prepare(args.scale)
            bench.measure(5)  # warms caches and connections; not counted
        for number in range(args.pairs):
            tps = {name: benches[name].measure(args.seconds) for name in order(number)}
            pairs.append((tps["ours"], tps["plain"]))
            ratio = tps["ours"] / tps["plain"]
            say(f"pair {number + 1}: ours {tps['ours']:.0f} tps, plain {tps['plain']:.0f} tps, ratio {ratio:.3f}")
    finally:
        plain.remove()
    say(f"idling for {args.idle:.0f} s")
    return idle(cluster, args.idle) if args.idle else {}


def summarize_pairs(pairs: Sequence[tuple[float, float]]) -> dict[str, Any]:
    """Return the medians and ratios, or only the count if there are no pairs."""
    if not pairs:
        return {"pairs": 0}
    pair_ratios = ratios(pairs)
    return {
        "pairs": len(pairs),
        "median_ratio": round(statistics.median(pair_ratios), 4),
        "ratios": [round(ratio, 3) for ratio in pair_ratios],
        "ours_tps": round(statistics.median(tps for tps, _ in pairs), 1),
        "plain_tps": round(statistics.median(tps for _, tps in pairs), 1),
    }


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    args = parser().parse_args(arguments)
    measured = {"machine": machine(), "revision": revision()}
    pairs: list[tuple[float, float]] = []
    idle_usage: dict[str, dict[str, float]] = {}
    with AbortCatcher("throughput") as ended:
        idle_usage = run(args, pairs)
    print(json.dumps({**summarize_pairs(pairs), "idle": idle_usage, **measured, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
