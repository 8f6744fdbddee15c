"""Stream the logs of a cluster's instances and poolers from the API server into the log reviews.

The database Pods do no work for this. The controller holds one chunk of each log at a time, and the bounded counts.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.maintenance.log_entries import LogParser, LogTally
from matriarch.decide.maintenance.log_review import Coverage, new_tally, review_log, skipped_log
from matriarch.decide.maintenance.report import TaskResult
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.resources import names
from matriarch.resources.pod import CONTAINER

TIMEOUT = 30.0  # seconds for all logs, within one reconcile
_LINES_PER_TURN = 200  # Other reconciles run in between.


async def review_logs(kube: Kube, cluster: Object, periods: Mapping[str, str], now: datetime) -> list[TaskResult]:
    """Return the log's part of each task in `periods`. A log that cannot be read is reported in the results."""
    if not periods:
        return []
    if cause := _skip_cause(cluster["spec"]):
        return [skipped_log(task, cause) for task in periods]
    namespace = cluster["metadata"]["namespace"]
    name = cluster["metadata"]["name"]
    tallies = {task: new_tally(task, period, now) for task, period in periods.items()}
    parser = LogParser(("postgres", (cluster["spec"].get("bootstrap") or {}).get("owner") or "app"))
    reader = _Reader(kube, namespace, parser, list(tallies.values()), now)
    pods = await kube.list("Pod", namespace, names.selector(name))
    pods += await kube.list("Pod", namespace, {"matriarch.dev/pooler-of": name})
    missing = {instance["name"] for instance in (cluster.get("status") or {}).get("instanceStatuses") or ()}
    reads = []
    for pod in pods:
        for container in (pod.get("status") or {}).get("containerStatuses") or ():
            if container["name"] in (CONTAINER, "pooler"):
                missing.discard(pod["metadata"]["name"])
                # A container that waits to restart shows its last run as its current log.
                if container.get("lastState") and "waiting" not in container["state"]:
                    reads.append(reader.read(pod["metadata"]["name"], container["name"], previous=True))
                reads.append(reader.read(pod["metadata"]["name"], container["name"], previous=False))
    logs = [
        *await asyncio.gather(*reads),
        *(Coverage(instance, failure="its Pod is not running.") for instance in missing),
    ]
    return [review_log(task, tally, logs) for task, tally in tallies.items()]


def _skip_cause(spec: Object) -> str | None:
    if spec.get("engine") == "sqlite":
        return "SQLite has no server log."
    if (spec.get("parameters") or {}).get("log_line_prefix"):
        return "log_line_prefix selects the text format. Remove it from spec.parameters to get JSON."
    return None


@dataclass(frozen=True, slots=True)
class _Reader:
    kube: Kube
    namespace: str
    parser: LogParser
    tallies: Sequence[LogTally]
    now: datetime

    async def read(self, pod: str, container: str, *, previous: bool) -> Coverage:
        log = Coverage(f"{pod} before its restart" if previous else pod)
        query = {"container": container, "timestamps": "true", "previous": str(previous).lower()}
        try:
            async with asyncio.timeout(TIMEOUT):
                await self._count(pod, query, log)
            log.last = log.last if previous else self.now
        except Forbidden:
            log.failure = "the operator lacks the permission `get` on `pods/log`."
        except TimeoutError:
            log.failure = f"reading it took more than {TIMEOUT:g} s."
        except MatriarchError as error:
            if not previous or log.last:  # Nodes remove the logs of old containers.
                log.failure = str(error)
        return log

    async def _count(self, pod: str, query: Mapping[str, str], log: Coverage) -> None:
        # Only the first line tells a quiet log from one that the node has rotated.
        async for time, _ in self._entries(pod, {**query, "limitBytes": "64"}):
            log.first = log.first or time
        log.first = log.first or self.now
        since = min(tally.since for tally in self.tallies)
        count = 0
        entries = self._entries(pod, {**query, "sinceTime": f"{since:%Y-%m-%dT%H:%M:%SZ}"})
        async with contextlib.aclosing(entries):
            async for time, line in entries:
                log.last = time
                count = count + 1
                if source := self.parser.parse(line):
                    for tally in self.tallies:
                        tally.add(source, time, pod)
                if count % _LINES_PER_TURN == 0:
                    await asyncio.sleep(0)

    async def _entries(self, pod: str, query: Mapping[str, str]) -> AsyncGenerator[tuple[datetime, str]]:
        async with contextlib.aclosing(self.kube.log_lines(self.namespace, pod, query)) as lines:
            async for line in lines:
                stamp, _, text = line.partition(" ")
                try:
                    time = datetime.fromisoformat(stamp).astimezone(UTC)
                except ValueError:  # A kubelet reports some failures in the body of a successful response.
                    raise Unavailable("the node sent an error in place of an entry.") from None
                yield time, text
                if "limitBytes" in query:  # The next line would be cut off.
                    return
