"""`matriarch logs`: read the logs of a cluster's instances, poolers and Jobs, merged by time."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime

from matriarch.cli.kubernetes.cluster import POLL_SECONDS, call, get_cluster
from matriarch.cli.kubernetes.log_entries import LEVELS, Entry, format_entry, parse_entry
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.terminal import Exit, show
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, NotFound
from matriarch.resources.members import members as members_of

PARALLEL_READS = 8


@dataclass(frozen=True, slots=True)
class Container:
    """A container that has a log."""

    pod: str
    name: str
    ended: str | None = None
    """The ID of its last run, unless it is running."""
    has_previous: bool = False


def cluster_labels(name: str) -> dict[str, str]:
    """Return the labels that a cluster's instances, poolers, Jobs and claims have in common."""
    return {"app.kubernetes.io/instance": name, "app.kubernetes.io/managed-by": "matriarch"}


def containers_of(pod: Object) -> Iterator[Container]:
    status = pod.get("status", {})
    init_containers = status.get("initContainerStatuses") or ()
    main_containers = status.get("containerStatuses") or ()
    for container in (*init_containers, *main_containers):
        state = container.get("state") or {}
        last_run = (container.get("lastState") or {}).get("terminated")
        if "running" in state:
            yield Container(pod["metadata"]["name"], container["name"], None, bool(last_run))
        elif run := state.get("terminated") or last_run:  # a container that waits to restart shows its last run
            yield Container(pod["metadata"]["name"], container["name"], run.get("containerID", ""))


async def read_entries(
    kube: PodClient, namespace: str, container: Container, since: datetime | None, query: dict[str, str]
) -> AsyncGenerator[Entry]:
    """Yield the entries after `since`. `query` has further parameters of the API's `pods/log`."""
    query = {"container": container.name, "timestamps": "true", **query}
    if since is not None:
        query["sinceTime"] = since.isoformat(timespec="seconds").replace("+00:00", "Z")
    entry = None
    async with contextlib.aclosing(kube.log_lines(namespace, container.pod, query)) as lines:
        async for line in lines:
            entry = parse_entry(line, container.pod, container.name, entry)
            if since is None or entry.time > since:  # the API takes whole seconds
                since = None
                yield entry


class LogReader:
    """Reads each line once: it remembers where it stopped in each container, also when the Pod is replaced."""

    def __init__(
        self,
        kube: PodClient,
        namespace: str,
        cluster: str,
        *,
        pod: str | None,
        since: datetime | None,
        level: str,
        members: Iterable[str] = (),
    ) -> None:
        self._kube = kube
        self._namespace = namespace
        self._clusters = (cluster, *members)
        self._pod = pod
        self._since = since
        self._levels = LEVELS[LEVELS.index(level) :]
        self._positions: dict[tuple[str, str], datetime] = {}
        self._finished: set[Container] = set()
        self.incomplete = False

    async def containers(self) -> list[Container]:
        containers: list[Container] = []
        for cluster in self._clusters:
            for pod in await self._kube.list("Pod", self._namespace, cluster_labels(cluster)):
                containers += containers_of(pod)
        return [container for container in containers if self._pod in (None, container.pod)]

    async def _read(self, container: Container, emit: Callable[[Entry], None], query: dict[str, str]) -> None:
        key = container.pod, container.name
        entries = read_entries(self._kube, self._namespace, container, self._positions.get(key, self._since), query)
        async with contextlib.aclosing(entries):
            async for entry in entries:
                self._positions[key] = entry.time
                if entry.level in self._levels:
                    emit(entry)
        if container.ended is not None:
            self._finished.add(container)

    async def recent(self, containers: list[Container], tail: int) -> list[Entry]:
        """Return the last `tail` entries of each container, including those from before its last restart."""
        slots = asyncio.Semaphore(PARALLEL_READS)
        query = {"tailLines": str(tail)} if self._levels == LEVELS else {}  # a filter must see all lines

        async def read(container: Container) -> deque[Entry]:
            entries: deque[Entry] = deque(maxlen=tail)
            async with slots:
                if container.has_previous:
                    with contextlib.suppress(MatriarchError):  # the node may have removed it
                        await self._read(container, entries.append, {**query, "previous": "true"})
                try:
                    await self._read(container, entries.append, query)
                except Forbidden:
                    raise
                except NotFound:  # the Pod has just been deleted
                    pass
                except MatriarchError as error:
                    self.incomplete = True
                    note(printable(f"warning: cannot read the log of {container.pod}: {error}"))
            return entries

        by_container = await asyncio.gather(*map(read, containers))
        if any(len(entries) == tail for entries in by_container):
            note(f"showing the last {tail} lines of each container; --tail changes that")
        return sorted((entry for entries in by_container for entry in entries), key=lambda entry: entry.time)

    async def follow(self, emit: Callable[[Entry], None]) -> None:
        """Emit new entries until cancelled. A stream that ends or fails is opened again at the next poll."""
        streams: dict[tuple[str, str], asyncio.Task[None]] = {}
        failing = False
        try:
            while True:
                for key in [key for key, task in streams.items() if task.done()]:
                    error = streams.pop(key).exception()
                    if error is not None and (isinstance(error, Forbidden) or not isinstance(error, MatriarchError)):
                        raise error
                try:
                    containers = await self.containers()
                    failing = False
                    self._finished &= set(containers)
                except Unavailable as unavailable:
                    if not failing:
                        note(printable(f"{unavailable}; retrying"))
                    containers = []
                    failing = True
                for container in containers:
                    key = container.pod, container.name
                    if key not in streams and container not in self._finished:
                        streams[key] = asyncio.create_task(self._read(container, emit, {"follow": "true"}))
                await asyncio.sleep(POLL_SECONDS)
        finally:
            for task in streams.values():
                task.cancel()
            await asyncio.gather(*streams.values(), return_exceptions=True)


def logs(
    name: str,
    namespace: str | None,
    *,
    instance: str | None,
    since: datetime | None,
    level: str,
    tail: int,
    follow: bool,
    as_json: bool,
) -> None:
    pod = f"{name}-{instance}" if instance is not None and instance.isdigit() else instance

    def emit(entry: Entry) -> None:
        show(json.dumps(entry.document()) if as_json else format_entry(entry))
        sys.stdout.flush()

    async def work(kube: PodClient, current_namespace: str) -> bool:
        members = [member["cluster"] for member in members_of(await get_cluster(kube, current_namespace, name))]
        reader = LogReader(kube, current_namespace, name, pod=pod, since=since, level=level, members=members)
        containers = await reader.containers()
        if not containers:
            subject = f"Pod {pod}" if pod else "Pod"
            problem = printable(f"{name} has no {subject} that has started.")
            if not follow:
                raise Refused(f"{problem} See `matriarch status {name}`.", reason="NotFound")
            note(f"{problem} Waiting for it.")
        for entry in await reader.recent(containers, tail):
            emit(entry)
        if follow:
            await reader.follow(emit)
        return reader.incomplete

    if call(work, namespace, interrupted="nothing was changed"):
        raise SystemExit(Exit.UNREACHABLE)
