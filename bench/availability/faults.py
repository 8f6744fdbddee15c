"""The faults of the failover benchmark: how each is injected into the primary and undone.

Processes are killed from the host, which sees those of every Pod. A remote cluster supports only the faults that use
the API; the others raise an error.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, Protocol

from bench.availability.full_disk import FullDisk
from bench.availability.placement import is_ready, place_primary
from bench.common import processes as pods
from bench.history.hang import hang
from bench.history.snapshot import locate
from dev.clients.kubectl import wait
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from bench.common.contender import Contender
    from dev.clients.product import Database

Direction = Literal["both", "in", "out"]

MIN_HOLD = 20.0  # minimum seconds that a node fault or a full volume lasts
API_OUTAGE = 90.0  # seconds that the API server is stopped
LONGEST_FREEZE = 150.0  # seconds; longer than a run waits for writes to resume
KUBE_PROXY_RECONNECT = 60.0
"""Seconds until every kube-proxy has reconnected after an API outage.

client-go's reflector backs off for up to 30 s plus as much jitter. Until then a node keeps its old routes.
"""
DISK_FULL_PAUSE = 15.0
"""Seconds to pause after a full volume, so that two runs take more than a minute.

An instance switches over for lack of space at most once a minute, and it may be the target again two runs later.
"""


class Nodes(Protocol):
    """Node and API server faults of a local Kubernetes. Implemented in `dev`."""

    def cut(self, node: str, direction: Direction = "both") -> None: ...
    def heal(self, node: str) -> None: ...
    def kill_node(self, node: str) -> None: ...
    def start_node(self, node: str) -> None: ...
    def stop_api(self) -> None: ...
    def start_api(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Victim:
    """The target of a fault: a cluster and its current primary."""

    cluster: Contender
    instance: str
    nodes: Nodes | None
    through: Callable[[], Database] | None = None  # how the clients connect, if not directly

    @property
    def node(self) -> str:
        return self.cluster.node_of(self.instance)

    def local(self) -> Nodes:
        if self.nodes is None:
            raise DevError("this fault needs the local Kubernetes, because it cannot control remote nodes")
        return self.nodes

    def processes(self) -> list[pods.Process]:
        return pods.pod_processes(self.cluster.pod(self.instance)["metadata"]["uid"])

    def delete(self, *flags: str) -> None:
        self.cluster.kubectl.run("delete", "pod", self.instance, "-n", self.cluster.namespace, "--wait=false", *flags)


def _nothing() -> None:
    pass


@dataclass(frozen=True, slots=True)
class PreparedFault:
    """A fault that is ready to inject, with all slow lookups already done."""

    strike: Callable[[], None]
    heal: Callable[[], None] = _nothing


@dataclass(frozen=True, slots=True)
class Fault:
    """A kind of fault.

    `hold` is its minimum duration in seconds, or 0 if it ends by itself. `settle` is the minimum pause before the next
    run.
    """

    name: str
    about: str
    prepare: Callable[[Victim], PreparedFault]
    hold: float = 0.0
    settle: float = 0.0
    stalls: bool = False  # detected by `stallTimeout`, which grows when one cluster is fenced repeatedly

    @property
    def at_node(self) -> bool:
        return self.name.startswith("node-")

    @property
    def needs_pooler(self) -> bool:
        return self.name.startswith("pooler-")

    @property
    def is_shared(self) -> bool:
        """Whether the fault also affects other database clusters on the same Kubernetes."""
        return self.at_node or self.name.startswith("api-")


def _pid(pid: int | None, description: str) -> int:
    if pid is None:
        raise DevError(f"{description} was not found on this machine: the Pod is remote or not running")
    return pid


def _kill(pid: int | None, description: str) -> PreparedFault:
    target_pid = _pid(pid, description)
    return PreparedFault(lambda: os.kill(target_pid, signal.SIGKILL))


def _postmaster(victim: Victim) -> PreparedFault:
    return _kill(pods.postmaster(victim.processes()), f"the postmaster of {victim.instance}")


def _backend(victim: Victim) -> PreparedFault:
    user = victim.cluster.database().user
    return _kill(pods.backend(victim.processes(), user), f"a session of {user} at {victim.instance}")


def _agent(victim: Victim) -> PreparedFault:
    return _kill(pods.agent(victim.processes(), victim.cluster.agent), f"the agent of {victim.instance}")


def _pid1(victim: Victim) -> PreparedFault:
    return _kill(pods.first_process(victim.processes()), f"PID 1 of {victim.instance}")


def _signal_all(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def _freeze(victim: Victim) -> PreparedFault:
    """Freeze the postmaster first, so that it forks no new children while the others are being stopped."""
    frozen: list[int] = []

    def strike() -> None:
        postmaster_pid = _pid(pods.postmaster(victim.processes()), f"the postmaster of {victim.instance}")
        _signal_all([postmaster_pid], signal.SIGSTOP)
        frozen.extend(p.pid for p in pods.servers(victim.processes()))
        _signal_all(frozen, signal.SIGSTOP)

    return PreparedFault(strike, lambda: _signal_all(frozen, signal.SIGCONT))


def _freeze_disk(victim: Victim) -> PreparedFault:
    victim.local()
    volume = locate(victim.cluster, victim.instance).volume
    frozen = contextlib.ExitStack()

    def strike() -> None:
        frozen.callback(hang(volume, limit=LONGEST_FREEZE))

    return PreparedFault(strike, frozen.close)


def _cut(direction: Direction) -> Callable[[Victim], PreparedFault]:
    def prepare(victim: Victim) -> PreparedFault:
        nodes = victim.local()
        node = victim.node
        return PreparedFault(lambda: nodes.cut(node, direction), lambda: nodes.heal(node))

    return prepare


def pooler_node(cluster: Contender, pooled: Database) -> str:
    """Wait until all write poolers are ready, and return the node of the one that this machine's clients stick to."""

    def node() -> str | None:
        poolers = cluster.kubectl.list("pod", cluster.namespace, "matriarch.dev/pooler=rw")
        if not all(map(is_ready, poolers)):
            return None
        time.sleep(2.0)  # kube-proxy adds a Pod that has just become ready
        address = pooled.value("SELECT host(inet_client_addr())")
        return next((p["spec"]["nodeName"] for p in poolers if p["status"]["podIP"] == address), None)

    return wait("the clients' pooler Pod", node, timeout=120)


def _cut_pooler(*, with_primary: bool) -> Callable[[Victim], PreparedFault]:
    def prepare(victim: Victim) -> PreparedFault:
        if victim.through is None:
            raise DevError("this fault needs clients that connect through a pooler")
        cluster = victim.cluster
        nodes = victim.local()
        node = pooler_node(cluster, victim.through())
        candidates = (victim.node, *map(cluster.node_of, cluster.instances()))
        place_primary(cluster, node if with_primary else next(n for n in candidates if n != node))
        return PreparedFault(lambda: nodes.cut(node), lambda: nodes.heal(node))

    return prepare


def _node_kill(victim: Victim) -> PreparedFault:
    nodes = victim.local()
    node = victim.node
    return PreparedFault(lambda: nodes.kill_node(node), lambda: nodes.start_node(node))


def _api_down(victim: Victim) -> PreparedFault:
    nodes = victim.local()
    return PreparedFault(nodes.stop_api, nodes.start_api)


def _api_down_crash(victim: Victim) -> PreparedFault:
    nodes = victim.local()
    crash = _postmaster(victim)

    def strike() -> None:
        nodes.stop_api()
        time.sleep(1.0)
        crash.strike()

    return PreparedFault(strike, nodes.start_api)


def _disk_full(victim: Victim) -> PreparedFault:
    container_pid = _pid(pods.first_process(victim.processes()), f"PID 1 of {victim.instance}")
    disk = FullDisk(container_pid, victim.cluster.volume, victim.cluster.database())
    return PreparedFault(disk.fill, disk.free)


def _switchover(victim: Victim) -> PreparedFault:
    target = next(name for name in victim.cluster.instances() if name != victim.instance)
    return PreparedFault(lambda: victim.cluster.hand_over(target))


FAULTS: Mapping[str, Fault] = {
    fault.name: fault
    for fault in (
        Fault("postmaster-kill", "the primary's postmaster is killed with -9", _postmaster),
        Fault("backend-kill", "one session's process at the primary is killed with -9", _backend),
        Fault("agent-kill", "the primary's agent is killed with -9", _agent),
        Fault("pid1-kill", "PID 1 of the primary's container is killed with -9", _pid1),
        Fault(
            "postmaster-freeze", "every PostgreSQL process of the primary is stopped by SIGSTOP", _freeze, stalls=True
        ),
        Fault("disk-freeze", "the primary's volume accepts no writes (fsfreeze)", _freeze_disk, stalls=True),
        Fault("pod-delete", "the primary's pod is deleted gracefully", lambda v: PreparedFault(v.delete)),
        Fault(
            "pod-delete-now",
            "the primary's pod is deleted without a grace period",
            lambda v: PreparedFault(lambda: v.delete("--grace-period=0", "--force")),
        ),
        Fault("node-cut", "the primary's node is cut off silently, both ways", _cut("both"), hold=MIN_HOLD),
        Fault(
            "node-cut-one-way",
            "outgoing packets of the primary's node are dropped",
            _cut("out"),
            hold=MIN_HOLD,
        ),
        Fault("node-cut-in", "incoming packets of the primary's node are dropped", _cut("in"), hold=MIN_HOLD),
        Fault("node-kill", "every process of the primary's node is killed and its link cut", _node_kill, hold=MIN_HOLD),
        Fault(
            "api-down",
            f"the API server is stopped for {API_OUTAGE:.0f} s",
            _api_down,
            hold=API_OUTAGE,
            settle=KUBE_PROXY_RECONNECT,
        ),
        Fault(
            "api-down-crash",
            f"the API server is stopped for {API_OUTAGE:.0f} s, and a second later the postmaster is killed with -9",
            _api_down_crash,
            hold=API_OUTAGE,
            settle=KUBE_PROXY_RECONNECT,
        ),
        Fault(
            "disk-full",
            "the primary's volume is filled while WAL is being written",
            _disk_full,
            hold=MIN_HOLD,
            settle=DISK_FULL_PAUSE,
        ),
        Fault("switchover", "a planned switchover to another instance", _switchover),
        Fault("pooler-node-cut", "the node of the clients' pooler is cut off", _cut_pooler(with_primary=False)),
        Fault("pooler-primary-cut", "the same, with the primary on that node", _cut_pooler(with_primary=True)),
    )
}

REQUIRED = tuple(
    name
    for name, fault in FAULTS.items()
    if not fault.needs_pooler and name not in {"node-cut-in", "node-kill", "api-down-crash"}
)
"""The faults of `--fault all`; the others must be selected by name."""


@contextlib.contextmanager
def inject_fault(fault: Fault, victim: Victim) -> Iterator[int]:
    """Inject the fault, yield the injection time (CLOCK_MONOTONIC ns), wait out `fault.hold`, and undo it.

    The fault is undone even after an error, so that a failed benchmark leaves no node partitioned.
    """
    prepared = fault.prepare(victim)
    injected_at = time.monotonic_ns()
    try:
        prepared.strike()
        yield injected_at
        remaining = fault.hold - (time.monotonic_ns() - injected_at) / 1e9
        if remaining > 0:
            time.sleep(remaining)
    finally:
        prepared.heal()
