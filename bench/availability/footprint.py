"""Measure what an idle cluster and its operator cost: memory, CPU time and the size of their images."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.cluster.throughput import MEBIBYTE, Usage, usage
from bench.common.contender import Contender
from bench.common.processes import Process, pod_processes, servers
from dev.clients.kubectl import Object
from dev.containers import images
from dev.host import DevError

SETTLE = 10.0  # seconds for the work that follows a cluster's creation


@dataclass(frozen=True, slots=True)
class Part:
    """A Pod's PostgreSQL, or all its other processes. PSS divides a shared page among the processes that map it."""

    name: str
    pss_mib: float
    cpu_seconds_per_minute: float


@dataclass(frozen=True, slots=True)
class Footprint:
    contender: str
    primary: str
    seconds: float
    load: float
    parts: list[Part]
    image_megabytes: dict[str, int]  # of the archives that the nodes imported, which buildah does not compress

    def __str__(self) -> str:
        lines = [f"{self.contender}, idle for {self.seconds:.0f} s, with the primary {self.primary}"]
        lines += [f"{p.pss_mib:7.1f} MiB {p.cpu_seconds_per_minute:5.2f} CPU s/min  {p.name}" for p in self.parts]
        lines += [f"{size:7} MB  {name}" for name, size in self.image_megabytes.items()]
        return "\n".join(lines)


def measure_footprint(contender: str, cluster: Contender, operator_namespace: str | None, seconds: float) -> Footprint:
    """Raises DevError if the Pods run on another machine."""
    time.sleep(SETTLE)
    pods = [cluster.pod(name) for name in cluster.instances()]
    if operator_namespace:
        pods += cluster.kubectl.list("pod", operator_namespace)
    started = time.monotonic()
    before = _sample(pods)
    if not before:
        raise DevError("--footprint needs the local Kubernetes, whose processes this machine can see")
    time.sleep(seconds)
    minutes = (time.monotonic() - started) / 60
    parts = [
        Part(name, round(after.pss / MEBIBYTE, 1), round((after.cpu - before[name].cpu) / minutes, 2))
        for name, after in _sample(pods).items()
        if name in before
    ]
    names = sorted({container["image"] for pod in pods for container in pod["spec"]["containers"]})
    sizes = {name: round(images.archived(name).archive.stat().st_size / 1e6) for name in names}
    return Footprint(contender, cluster.primary, seconds, round(os.getloadavg()[0], 1), parts, sizes)


def _sample(pods: Sequence[Object]) -> dict[str, Usage]:
    usages = {}
    for pod in pods:
        name = pod["metadata"]["name"]
        processes = [process for process in pod_processes(pod["metadata"]["uid"]) if process.name != "pause"]
        if postgresql := servers(processes):
            usages[f"{name}, PostgreSQL"] = total_usage(postgresql)
            usages[f"{name}, other processes"] = total_usage(set(processes) - set(postgresql))
        elif processes:
            usages[name] = total_usage(processes)
    return usages


def total_usage(processes: Iterable[Process]) -> Usage:
    """The CPU time includes children that have exited, such as the programs and the backends of health checks."""
    pss = 0
    cpu = 0.0
    for process in processes:
        with contextlib.suppress(OSError, StopIteration):  # it has just exited
            process_usage = usage(process.pid)
            fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
            children_ticks = int(fields[13]) + int(fields[14])  # cutime and cstime
            pss += process_usage.pss
            cpu += process_usage.cpu + children_ticks / os.sysconf("SC_CLK_TCK")
    return Usage(pss, cpu)
