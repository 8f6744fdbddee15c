"""Check for false failovers on a machine saturated by pgbench, backups and CPU burners.

    python3 bench/availability/false_failovers.py --minutes 30

A three-instance cluster serves pgbench from a Pod and an external writer. Logical and physical backups alternate, and
busy loops use the remaining CPU. No fault is injected, so every epoch change is a false failover.

The result has the epoch changes, the longest write gap, lost writes, backup outcomes and CPU utilization. The exit code
is 1 after a failover or a lost write. Progress goes to stderr. The last line of stdout is a JSON object, in which
`error` explains an aborted run and `lost` is omitted if the database could not be read.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a script, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.availability.false_failovers")

import argparse
import contextlib
import json
import os
import subprocess
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from bench.cluster.plain_postgresql import client_pod
from bench.cluster.throughput import CLIENT, Pgbench
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import Matriarch, kubernetes, machine, revision
from bench.common.load import Load
from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, resource
from dev.host import PROJECT, DevError, say

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from bench.common.write_gaps import Figures

LOG = PROJECT / "build" / "steady.log"
PGBENCH_SECONDS = 60  # seconds per pgbench run, so that a broken session is noticed and replaced within a minute
BACKUP_TIMEOUT = 900  # seconds
BURN = "while True: pass"
NICE = 1  # the CPU burners get nearly the same share as other processes


class ClusterWithStore(Matriarch):
    """The same cluster with a store for backups on a volume."""

    def _spec(self) -> dict[str, Any]:
        return {**super()._spec(), "backup": {"stores": [{"name": "volume", "local": {"size": "8Gi"}}]}}


@dataclass(frozen=True, slots=True)
class Leadership:
    """The primary and its epoch."""

    holder: str
    epoch: int


def read_leadership(cluster: Cluster) -> Leadership:
    """Read the primary and epoch from the Lease. Raises DevError if there is no Lease."""
    spec = cluster.kubectl.require("lease", cluster.name, cluster.namespace)["spec"]
    return Leadership(str(spec.get("holderIdentity") or ""), int(spec["leaseTransitions"]))


@dataclass(frozen=True, slots=True)
class Ticks:
    """CPU time of all cores since boot, in clock ticks."""

    busy: int
    total: int


def ticks(text: str) -> Ticks:
    """Parse /proc/stat, counting I/O wait as idle (proc(5))."""
    fields = [int(word) for word in text.splitlines()[0].split()[1:9]]
    idle = fields[3] + fields[4]
    return Ticks(sum(fields) - idle, sum(fields))


def busy(before: Ticks, after: Ticks) -> float:
    """Return the CPU utilization between two samples, from 0 to 1."""
    return (after.busy - before.busy) / max(1, after.total - before.total)


@dataclass(slots=True)
class BackgroundLoad:
    """Background load that runs in threads until `stop` is set. Each step has its own time limit."""

    cluster: Cluster
    pgbench: Pgbench
    stop: threading.Event = field(default_factory=threading.Event)
    tps: list[float] = field(default_factory=list)
    backups: Counter[str] = field(default_factory=Counter)
    messages: list[str] = field(default_factory=list)

    def transactions(self) -> None:
        while not self.stop.is_set():
            try:
                self.tps.append(self.pgbench.measure(PGBENCH_SECONDS))
            except DevError as e:
                self._record_error("pgbench", e)

    def back_up(self) -> None:
        """Take backups in a loop. Report failures, since the overload may have caused them."""
        number = 0
        while not self.stop.is_set():
            method = ("logical", "physical")[number % 2]
            name = f"steady-{int(time.time())}"
            number += 1
            try:
                outcome = self._take_backup(name, method)
            except DevError as e:
                self._record_error(f"backup {name}", e)
                outcome = "unknown"
            self.backups[f"{method} {outcome}"] += 1
            self.stop.wait(1.0)

    def _take_backup(self, name: str, method: str) -> str:
        kubectl = self.cluster.kubectl
        namespace = self.cluster.namespace
        spec = {"cluster": self.cluster.name, "method": method}
        kubectl.apply(resource("Backup", name, spec), namespace=namespace)
        deadline = time.monotonic() + BACKUP_TIMEOUT
        while time.monotonic() < deadline:
            backup = kubectl.get("backup", name, namespace)
            for outcome in ("Complete", "Failed"):
                if has_condition(backup, outcome):
                    if outcome == "Failed":
                        self.messages.append(f"{name}: {condition(backup, outcome).get('message')}")
                    return outcome.lower()
            if self.stop.wait(2.0):
                return "unfinished"
        return "overdue"

    def results(self) -> dict[str, Any]:
        """Return the results so far."""
        return {
            "backups": dict(self.backups),
            "pgbench_tps": [round(tps) for tps in self.tps],
            "said": list(self.messages),
        }

    def _record_error(self, activity: str, error: Exception) -> None:
        message = f"{activity}: {str(error).strip().splitlines()[-1][:300]}"
        self.messages.append(message)
        say(message)
        self.stop.wait(2.0)


@contextlib.contextmanager
def burning(processes: int) -> Iterator[None]:
    """Run busy loops in this many processes."""
    burners = [
        subprocess.Popen([sys.executable, "-c", BURN], preexec_fn=lambda: os.nice(NICE))  # noqa: PLW1509 - no threads yet
        for _ in range(processes)
    ]
    try:
        yield
    finally:
        for process in burners:
            process.kill()
            process.wait(timeout=10)


def parser() -> argparse.ArgumentParser:
    cli = argparse.ArgumentParser(
        prog="bench/availability/false_failovers.py",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    cli.add_argument("--minutes", type=float, default=30.0)
    cli.add_argument("--burn", type=int, default=os.cpu_count() or 2, help="processes that only burn CPU")
    cli.add_argument("--clients", type=positive, default=8, help="pgbench's connections (default: 8)")
    cli.add_argument("--scale", type=positive, default=5, help="pgbench's scale (default: 5)")
    cli.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo if it is up)")
    cli.add_argument("--namespace", default="steady")
    cli.add_argument("--cluster", default="steady", help="a DatabaseCluster; created if missing")
    return cli


def writes(metrics: Figures) -> dict[str, Any]:
    """Return the external writer's metrics, except for lost writes."""
    return {
        "longest_gap_s": round(metrics.gap.seconds, 2),
        "acknowledged": metrics.acknowledged,
        "unknown": metrics.unknown,
        "failed": metrics.failed,
        "errors": metrics.errors,
    }


def leadership_changes(history: Sequence[Leadership]) -> dict[str, Any]:
    """Return the number of failovers and the sequence of primaries."""
    return {"failovers": history[-1].epoch - history[0].epoch, "holders": [leadership.holder for leadership in history]}


def run(args: argparse.Namespace, results: dict[str, Any]) -> None:
    """Run the benchmark. Results go into `results`, so that partial results survive an abort."""
    contender = ClusterWithStore(kubernetes(args.name), args.namespace, args.cluster)
    contender.prepare()
    cluster = contender.cluster
    standby = next(name for name in cluster.instances() if name != cluster.primary)
    pod = client_pod(CLIENT, contender.images["postgres"], cluster.node_of(standby))
    cluster.kubectl.delete("pod", CLIENT, args.namespace, "--grace-period=1")  # left by an earlier run
    cluster.kubectl.apply(pod, namespace=args.namespace)
    wait(
        "the client's pod",
        lambda: has_condition(cluster.kubectl.get("pod", CLIENT, args.namespace), "Ready"),
        timeout=60,
    )
    pgbench = Pgbench(cluster, cluster.database(), args.clients)
    pgbench.prepare(args.scale)
    background = BackgroundLoad(cluster, pgbench)
    threads = [threading.Thread(target=work, daemon=True) for work in (background.transactions, background.back_up)]
    history = [read_leadership(cluster)]
    with burning(args.burn), Load(cluster.database(), LOG) as load:
        load_started = load.flowing()
        before = ticks(Path("/proc/stat").read_text())
        started = time.monotonic()
        for thread in threads:
            thread.start()
        try:
            watch(cluster, load, background, history, until=started + args.minutes * 60)
            results["processors_busy"] = round(busy(before, ticks(Path("/proc/stat").read_text())), 3)
            background.stop.set()
            for thread in threads:
                thread.join(timeout=PGBENCH_SECONDS + 90)
        finally:
            background.stop.set()
            results["minutes"] = min(args.minutes, round((time.monotonic() - started) / 60, 2))
            results.update(leadership_changes(history), **background.results())
            try:
                load.stop()
            finally:
                results.update(writes(load.times(load_started)))
        results["lost"] = len(load.figures(load_started).lost)
        last = wait("the Lease", lambda: read_leadership(cluster), timeout=60)
        if last != history[-1]:
            history.append(last)
        results.update(leadership_changes(history))


def watch(cluster: Cluster, load: Load, background: BackgroundLoad, history: list[Leadership], *, until: float) -> None:
    """Append each leadership change to `history`, and log progress every minute."""
    last_report = time.monotonic()
    while time.monotonic() < until:
        time.sleep(2.0)
        with contextlib.suppress(DevError):  # a later poll still sees an increased epoch
            if (now := read_leadership(cluster)) != history[-1]:
                say(f"a failover: {history[-1]} -> {now}")
                history.append(now)
        if time.monotonic() - last_report > 60:
            last_report = time.monotonic()
            say(
                f"{(until - last_report) / 60:.0f} min left: {load.acknowledged()} writes, "
                f"{dict(background.backups)}, epoch {history[-1].epoch}"
            )


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    args = parser().parse_args(arguments)
    results: dict[str, Any] = {"machine": machine(), "revision": revision()}
    with AbortCatcher("steady") as ended:
        run(args, results)
    print(json.dumps({**results, "load": os.getloadavg()[2], **ended.why}))
    return ended.code or int(bool(results["failovers"] or results["lost"]))


if __name__ == "__main__":
    sys.exit(main())
