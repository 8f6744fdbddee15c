"""Measure one controller with 10, 100 and 1,000 clusters, and beside clusters whose Pods stay pending.

    python3 bench/scale/many_clusters.py [--clusters 10 100 1000] [--stuck 100]

The controller and the API server are real. Pods and agents are simulated (`fleet.py`), with three instances in a
cluster and ten clusters in a namespace. The controller creates the first namespace, and the others are copies
(`copies.py`). Each measurement starts a new controller, as after a change of leader, so the peak memory includes
the start. The reaction time runs from the request that changes a PostgreSQL parameter until a watch shows the new
`status.observedGeneration`, by which time the ConfigMap has been written. Leases are renewed only once the new
controller has worked off its start, which on two CPUs would otherwise be most of the run.

Progress goes to stderr. Each result is one line of JSON on stdout, and is appended to `bench/results/scale.jsonl`.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.scale.many_clusters")

import argparse
import asyncio
import gc
import itertools
import json
import os
import resource
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from bench.availability.records import percentile
from bench.common.commandline import AbortCatcher, caller_path, positive
from bench.scale.controller import Controller, cpu_seconds, running_controller
from bench.scale.copies import copy_objects, read_namespace, store_objects
from bench.scale.fleet import Fleet, place_of
from dev.clients.kubectl import Kubectl
from dev.host import PROJECT, DevError, say
from dev.kubebox.controlplane import API_SERVER, ETCD
from dev.kubebox.processes import Processes
from dev.servers import apiserver
from matriarch.kube.client import Kube, Object
from matriarch.kube.config import connection

RESULTS = PROJECT / "bench" / "results" / "scale.jsonl"
PER_NAMESPACE = 10
HEALTHY = "healthy"
CHANGE_INTERVAL = 1.0  # seconds between two changes, whether or not the earlier one has been answered
BACKLOG_TIMEOUT = 90.0  # seconds; an overloaded machine is then measured as it is
TIMEOUT = 900.0  # seconds, for one wait
_ACTIVE_SINCE = "active_since_timestamp_seconds"

Place = tuple[str, str]  # a cluster's namespace and name
Figures = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Bench:
    fleet: Fleet
    controller: Callable[[], AbstractAsyncContextManager[Controller]]
    seconds: int
    changes: int
    etcd_url: str
    harness: dict[str, int]  # the IDs of the processes that share the machine with the controller
    templates: dict[str, list[Object]] = field(default_factory=dict)  # the first namespace's objects, by its prefix


@asynccontextmanager
async def _bench(args: argparse.Namespace) -> AsyncIterator[Bench]:
    with tempfile.TemporaryDirectory(prefix="matriarch-scale-") as name, apiserver.running(Path(name)) as server:
        kubectl = Kubectl(server.kubeconfig)
        kubectl.run("apply", "--server-side", "--force-conflicts", "-f", PROJECT / "crds")
        kubectl.run("wait", "--for=condition=Established", "crd", "--all")
        kube = Kube(connection(server.kubeconfig), timeout=60)
        log = Path(name) / "controller.log"
        try:
            async with Fleet(kube) as fleet:
                controller = partial(running_controller, args.operator, server.kubeconfig, log)
                harness = {part: pid for part in (API_SERVER, ETCD) if (pid := Processes(server.folder).pid(part))}
                harness["agents"] = os.getpid()
                yield Bench(fleet, controller, args.seconds, args.changes, server.etcd_url, harness)
        finally:
            await kube.close()


def _places(prefix: str, count: int) -> list[Place]:
    return [(f"{prefix}-{n // PER_NAMESPACE}", f"db{n % PER_NAMESPACE}") for n in range(count)]


async def _grow(bench: Bench, prefix: str, count: int) -> None:
    """Add namespaces until there are `count` clusters with this prefix. Only those of `HEALTHY` get running Pods."""
    fleet = bench.fleet
    places = _places(prefix, count)
    if prefix not in bench.templates:
        say(f"creating the first {prefix} clusters")
        first = places[:PER_NAMESPACE]
        async with bench.controller():
            await asyncio.gather(*(_create(fleet, *place) for place in first))
            if prefix == HEALTHY:
                await asyncio.gather(*(fleet.run_pods(*place) for place in first))
                await fleet.run_agents(await read_namespace(fleet.kube, first[0][0]))
                await _until_ready(fleet)
        bench.templates[prefix] = await read_namespace(fleet.kube, first[0][0])
    fleet.is_paused = True
    for number, (namespace, _) in enumerate(places[::PER_NAMESPACE], 1):
        if await fleet.kube.get("Namespace", None, namespace) is None:
            await fleet.kube.create({"kind": "Namespace", "metadata": {"name": namespace}})
            objects = copy_objects(bench.templates[prefix], namespace, fleet.addresses)
            await store_objects(bench.etcd_url, objects)
            if prefix == HEALTHY:
                await fleet.run_agents(objects)
            if number % 10 == 0:
                say(f"copied {number * PER_NAMESPACE} of {count} {prefix} clusters")


async def _create(fleet: Fleet, namespace: str, name: str) -> float:
    """Create a cluster, and return the seconds until its first status."""
    began = time.monotonic()
    await fleet.create(namespace, name)
    await _observed(fleet.kube, namespace, name, 1)
    return time.monotonic() - began


async def _ready(kube: Kube) -> set[Place]:
    def keep(cluster: Object) -> Object | None:
        is_ready = (cluster.get("status") or {}).get("phase") == "Ready"
        return {"place": place_of(cluster)} if is_ready else None

    return {found["place"] for found in await kube.list("DatabaseCluster", keep=keep)}


async def _until_ready(fleet: Fleet) -> None:
    async with asyncio.timeout(TIMEOUT):
        while waiting := fleet.clusters.keys() - await _ready(fleet.kube):
            say(f"waiting for {len(waiting)} clusters to be ready")
            await asyncio.sleep(2)


async def _until_started(bench: Bench, controller: Controller) -> float:
    """Return the seconds until a new controller has polled every cluster. Wait longer if it still has a backlog."""
    began = time.monotonic()
    clusters = bench.fleet.clusters.values()
    rounds = itertools.count(1)
    while waiting := sum(not c.polls or c.polls[-1] < began for c in clusters):
        if time.monotonic() - began > TIMEOUT:
            raise DevError(f"The controller did not poll {waiting} clusters within {TIMEOUT:.0f} s of its start.")
        if next(rounds) % 30 == 0:
            say(f"{waiting} clusters are not polled yet; the controller has {controller.memory_mib('VmRSS')} MiB")
        await asyncio.sleep(0.5)
    seconds = time.monotonic() - began
    deadline = time.monotonic() + min(seconds, BACKLOG_TIMEOUT)
    while time.monotonic() < deadline and (backlog := (await controller.metrics())["queue_length"]) > 10:
        say(f"{backlog:.0f} keys are still queued; the controller has {controller.memory_mib('VmRSS')} MiB")
        await asyncio.sleep(10)
    bench.fleet.is_paused = False
    await asyncio.sleep(min(15, bench.seconds))
    return round(seconds, 1)


async def _steady_state(bench: Bench, controller: Controller) -> Figures:
    say(f"measuring the steady state for {bench.seconds} s")
    fleet = bench.fleet
    before = await controller.metrics()
    pids = {"controller": controller.pid, **bench.harness}
    began = time.monotonic()
    renewals = fleet.renewals
    used = {name: cpu_seconds(pid) for name, pid in pids.items()}
    await asyncio.sleep(bench.seconds)
    ended = time.monotonic()
    renewals = fleet.renewals - renewals
    cores = {name: round((cpu_seconds(pid) - used[name]) / (ended - began), 3) for name, pid in pids.items()}
    seconds = ended - began
    after = await controller.metrics()
    if before.get(_ACTIVE_SINCE) != after.get(_ACTIVE_SINCE):
        raise DevError("The controller lost its Lease and restarted. Repeat the run on a machine with less load.")
    # The end of the measurement closes the last gap, so that a cluster that is never polled counts too.
    gaps = [
        b - a for c in fleet.clusters.values() for a, b in itertools.pairwise([*c.polls, ended]) if began < b <= ended
    ]
    rates = {name: (count - before.get(name, 0)) / seconds for name, count in after.items() if "_total" in name}
    say(f"the controller uses {cores['controller']} cores and {controller.memory_mib('VmRSS')} MiB")
    return {
        "cpu_cores": cores.pop("controller"),
        "harness_cpu_cores": cores,
        "rss_mib": controller.memory_mib("VmRSS"),
        "health_check_gap_p99_s": round(percentile(gaps, 0.99), 2),
        "lease_renewals_per_s": round(renewals / seconds, 1),
        "per_second": {name.replace("_total", ""): round(rate, 2) for name, rate in rates.items() if rate},
    }


async def _observed(kube: Kube, namespace: str, name: str, generation: int) -> None:
    watch: Any = kube.watch("DatabaseCluster", namespace, name=name)
    async with asyncio.timeout(TIMEOUT), aclosing(watch) as events:
        async for _, cluster in events:
            if (cluster.get("status") or {}).get("observedGeneration", 0) >= generation:
                return


async def _reactions(bench: Bench, places: Sequence[Place], count: int) -> Figures:
    kube = bench.fleet.kube

    async def change(number: int) -> float:
        await asyncio.sleep(number * CHANGE_INTERVAL)
        namespace, name = places[number * 37 % len(places)]  # a prime stride spreads the changes over the namespaces
        spec = {"parameters": {"work_mem": f"{4096 + uuid.uuid4().int % 100_000}kB"}}
        began = time.monotonic()
        changed = await kube.patch("DatabaseCluster", namespace, name, {"spec": spec})
        patching = time.monotonic() - began
        await _observed(kube, namespace, name, changed["metadata"]["generation"])
        if (seconds := time.monotonic() - began) > CHANGE_INTERVAL:
            say(f"change {number} took {seconds:.2f} s, of which the API server needed {patching:.2f} s to accept it")
        return seconds

    say(f"measuring the reaction to {count} changes")
    return _percentiles(await asyncio.gather(*map(change, range(count))))


def _percentiles(seconds: Sequence[float]) -> Figures:
    return {"samples": len(seconds)} | {f"p{n}": round(percentile(seconds, n / 100), 3) for n in (50, 99)}


async def measure_healthy(bench: Bench, count: int) -> Figures:
    await _grow(bench, HEALTHY, count)
    say(f"starting a new controller for {count} clusters")
    async with bench.controller() as controller:
        figures: Figures = {"clusters": count, "start_s": await _until_started(bench, controller)}
        figures |= await _steady_state(bench, controller)
        figures["ready"] = len(await _ready(bench.fleet.kube))
        figures["reaction_s"] = await _reactions(bench, list(bench.fleet.clusters), bench.changes)
        bench.fleet.is_paused = True  # On two CPUs, the API server's work on Leases delays everything else.
        figures["reaction_without_renewals_s"] = await _reactions(bench, list(bench.fleet.clusters), bench.changes)
        return figures | {"peak_rss_mib": controller.memory_mib("VmHWM")}


async def measure_stuck(bench: Bench, count: int) -> Figures:
    """Measure ten healthy clusters beside `count` new ones whose Pods never start."""
    fleet = bench.fleet
    stuck = _places("stuck", count)
    samples = max(1, bench.changes // 10)

    await _grow(bench, HEALTHY, min(PER_NAMESPACE, count))
    await _grow(bench, "stuck", count)
    async with bench.controller() as controller:
        await _until_started(bench, controller)
        figures = {"clusters": len(fleet.clusters), "stuck": count, **await _steady_state(bench, controller)}
        figures["reaction_s"] = await _reactions(bench, list(fleet.clusters), 2 * samples)
        figures["stuck_reaction_s"] = await _reactions(bench, stuck, 2 * samples)
        figures["first_status_s"] = _percentiles([await _create(fleet, *p) for p in _places("new", samples)])
        return figures


def _record(figures: Figures, args: argparse.Namespace) -> None:
    machine = {"at": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", "load": round(os.getloadavg()[0], 1)}
    line = json.dumps(figures | machine | ({"label": args.label} if args.label else {}))
    print(line, flush=True)
    with args.results.open("a") as results:
        results.write(f"{line}\n")


async def _measure(args: argparse.Namespace) -> None:
    if any(args.clusters):
        async with _bench(args) as bench:
            for count in sorted(filter(None, args.clusters)):
                _record(await measure_healthy(bench, count), args)
    if args.stuck:
        async with _bench(args) as bench:
            _record(await measure_stuck(bench, args.stuck), args)


def _clusters(text: str) -> int:
    count = int(text)
    if count < 0 or (count > PER_NAMESPACE and count % PER_NAMESPACE):
        raise argparse.ArgumentTypeError(f"{count} is not from 0 to {PER_NAMESPACE}, or a multiple of {PER_NAMESPACE}")
    return count


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add(
        "--clusters", type=_clusters, nargs="+", default=[10, 100, 1000], help="numbers of healthy clusters; 0 for none"
    )
    add("--stuck", type=_clusters, default=100, help="clusters whose Pods stay pending; 0 skips that scenario")
    add("--seconds", type=positive, default=60, help="the length of the steady state")
    add("--changes", type=positive, default=100, help="the number of changes whose reaction is timed")
    add("--operator", type=caller_path, default=PROJECT / "operator", help="the `operator` folder of another checkout")
    add("--label", help="a note to store with the results")
    add("--results", type=caller_path, default=RESULTS, help="the file to which the results are appended")
    args = parser.parse_args(argv)
    if len(args.clusters) > 1 and 0 < min(args.clusters) < PER_NAMESPACE:
        parser.error(f"fewer than {PER_NAMESPACE} clusters need a run of their own")
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # every agent has its own sockets
    gc.set_threshold(100_000)  # a collection in this process would delay the agents, and count as reaction time
    with AbortCatcher("scale") as ended:
        asyncio.run(_measure(args))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
