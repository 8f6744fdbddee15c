"""Measure what could grow during a soak. Each probe returns values by the series names of `verdict.BOUNDS`."""

from __future__ import annotations

import contextlib
import re
from collections import defaultdict
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

from bench.cluster.throughput import MEBIBYTE, usage
from bench.common.processes import Process, pod_processes
from bench.insights.monitoring_overhead import addresses, scrape
from bench.soak.peaks import PodPeaks
from bench.soak.workload import NAMESPACE, SCHEDULE, SWITCHING, Workload
from dev.clients.kubectl import Object, has_condition
from dev.clusters import install
from dev.clusters.cluster import Nodes
from matriarch.common.units import quantity
from matriarch.controller.event_handlers import OWNED
from matriarch.resources.pod import _DEFAULT_REQUESTS as INSTANCE_REQUESTS

Values = dict[str, float]

JOB_LABEL = "matriarch.dev/job"
PINNED_JOB_MIB = 128
"""A Job that is pinned to a node requests nothing, so that a full node cannot block it. A LimitRange restores this."""
STORE_FOLDERS = ("wal", "open", "physical", "manifests", "tombstones")


class Probes:
    def __init__(self, workload: Workload, nodes: Nodes) -> None:
        self._workload = workload
        self._kubectl = workload.cluster.kubectl
        self._nodes = nodes.cluster.nodes
        self._s3 = nodes.s3().client()
        self._log_sizes: dict[Path, int] = {}
        self._logged: Values = defaultdict(float)
        self.peaks = PodPeaks(nodes.cluster.cgroup)
        self.all = (self.processes, self.objects, self.store, self.api_requests, self.logs, self.monitors)

    def processes(self) -> Values:
        """Return the memory and open files of each program, and the memory of the largest Pod of each kind."""
        values: Values = defaultdict(float)
        # The two instances that swap roles are named by role, because a primary needs more than a replica.
        roles = dict.fromkeys(SWITCHING, "replica") | {self._workload.cluster.status().get("primary", ""): "primary"}
        for pod in (*self._kubectl.list("pod", NAMESPACE), *self._kubectl.list("pod", install.NAMESPACE)):
            name, uid, labels = (pod["metadata"][field] for field in ("name", "uid", "labels"))
            if pod["status"]["phase"] == "Pending":
                continue
            total = 0.0
            for process in () if JOB_LABEL in labels else pod_processes(uid):
                with contextlib.suppress(OSError, StopIteration):  # the process has exited
                    pss = usage(process.pid).pss / MEBIBYTE
                    total += pss
                    if program := _program(process):
                        series = f"{roles.get(name, name)}/{program}"
                        values[f"pss_mib/{series}"] += pss
                        values[f"heap_mib/{series}"] += _anonymous_mib(process.pid)
                        values[f"files/{series}"] += len(list(Path(f"/proc/{process.pid}/fd").iterdir()))
            kind = labels.get(JOB_LABEL) or labels["app.kubernetes.io/component"]
            # The sample overrides only the requests of the instances.
            requests = (
                INSTANCE_REQUESTS if kind == "database" else pod["spec"]["containers"][0]["resources"]["requests"]
            )
            values[f"request_mib/{kind}"] = float(quantity(requests["memory"])) / MEBIBYTE or PINNED_JOB_MIB
            if peak := max(total, self.peaks.mib.get(uid, 0)):
                values[f"pod_mib/{kind}"] = max(values[f"pod_mib/{kind}"], peak)
            values["failures/restarts"] += sum(c["restartCount"] for c in pod["status"].get("containerStatuses", ()))
        return values

    def objects(self) -> Values:
        by_kind = {kind: self._kubectl.list(kind, NAMESPACE) for kind in (*map(str.lower, OWNED), "backup", "event")}
        for kind in ("job", "pod"):
            by_kind[f"drill-{kind}"] = [obj for obj in by_kind[kind] if _is_drill(obj)]
            by_kind[kind] = [obj for obj in by_kind[kind] if not _is_drill(obj)]
        return {
            **{f"objects/{kind}": len(objects) for kind, objects in by_kind.items()},
            "failures/backups": sum(has_condition(backup, "Failed") for backup in by_kind["backup"]),
            "age_minutes/oldest-job": _oldest(job["status"].get("completionTime") for job in by_kind["job"]),
            "age_minutes/oldest-event": _oldest(event.get("lastTimestamp") for event in by_kind["event"]),
            "age_minutes/newest-backup": _oldest([self._workload.status("backupschedule", SCHEDULE)["lastSuccess"]]),
        }

    def store(self) -> Values:
        counts = dict.fromkeys((*STORE_FOLDERS, "other"), 0)
        for page in self._s3.get_paginator("list_objects_v2").paginate(Bucket=self._workload.bucket):
            for entry in page.get("Contents", ()):
                counts[next((folder for folder in STORE_FOLDERS if f"/{folder}/" in entry["Key"]), "other")] += 1
        return {f"store/{folder}": count for folder, count in counts.items()}

    def api_requests(self) -> Values:
        """Count the requests of all clients, including Kubernetes itself and these probes."""
        metrics = self._kubectl.run("get", "--raw", "/metrics")
        counts = re.findall(r"^apiserver_request_total\{.*\} (\S+)$", metrics, re.MULTILINE)
        return {"api_requests": sum(map(float, counts))} if counts else {}

    def logs(self) -> Values:
        for namespace in (NAMESPACE, install.NAMESPACE):
            for node in self._nodes:
                with contextlib.suppress(FileNotFoundError):  # a Pod was deleted; the next sample catches up
                    for file in node.folder.glob(f"podlogs/{namespace}_*/*/*.log"):
                        before = self._log_sizes.get(file, 0)
                        size = file.stat().st_size
                        self._logged[f"log_bytes/{namespace}"] += size - before if size >= before else size  # rotated
                        self._log_sizes[file] = size
        return dict(self._logged)

    def monitors(self) -> Values:
        """Scrape the monitors as Prometheus would, and count the lines of the longest response."""
        lines = []
        for address in addresses(self._workload.cluster).values():
            with contextlib.suppress(OSError):  # a switchover restarts the monitor
                lines.append(scrape(address)[1].count("\n"))
        return {"metric_lines": max(lines)}


def _program(process: Process) -> str | None:
    """Return the name of a long-running program, or None for a helper such as archive_command."""
    if process.name in ("postgres", "pgbouncer"):
        return process.name
    module = re.search(r"-m matriarch\.(\S+)", process.command)
    return module[1] if module else None


def _anonymous_mib(pid: int) -> float:
    """Unlike PSS, this does not change when other processes map the same libraries, so it shows a slow leak."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Anonymous:")) / 1024


def _is_drill(obj: Object) -> bool:
    return bool(obj["metadata"].get("labels", {}).get(JOB_LABEL) == "drill")


def _oldest(times: Iterable[str | None]) -> float:
    """Return the age in minutes of the earliest time."""
    now = datetime.now(UTC)
    return max(((now - datetime.fromisoformat(at)).total_seconds() / 60 for at in times if at), default=0)
