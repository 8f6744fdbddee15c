"""The faults of the history tests: how each is injected into an instance, and how it is undone.

Signals come from the host, which sees the processes of all Pods, so injection depends on nothing inside a Pod.
"""

from __future__ import annotations

import contextlib
import random
import signal
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from bench.common.processes import Process, servers
from bench.history import clock
from bench.history import snapshot as snapshots
from bench.history.archiving import archives
from bench.history.coordinator import STEPS, CoordinatorKiller
from bench.history.hang import hang
from bench.history.snapshot import ClusterSnapshot, InstanceLocation, ProcessSelector
from dev.host import DevError, say
from dev.kubebox import slow_api, slowness

STALL_TIMEOUT = 5  # seconds; below the default, so that freezes of up to 15 s end on either side of it
SILENCE_TIMEOUTS = (2, 3, 6)  # seconds

Undo = Callable[[], None]
Strike = Callable[[ClusterSnapshot, InstanceLocation, random.Random], Undo | None]
Prepare = Callable[[ClusterSnapshot, InstanceLocation], bool]


@dataclass(frozen=True, slots=True)
class Fault:
    """A kind of fault. `strike` injects it without blocking and returns an undo function.

    The fault lasts for `hold` (min, max) seconds. `needs_api`: it is injected through the API server. `takes_api`: it
    makes the API server unavailable. `stale_reads`: the protocol lets a deposed primary serve reads briefly, as after a
    machine pause or forged TCP resets. `prepare` sets an instance up before the round, and returns True if it killed
    processes to do so. `apart` names the faults that cannot be combined with this one.
    """

    name: str
    about: str
    strike: Strike
    roles: tuple[str, ...] = ("primary", "replica")
    hold: tuple[float, float] = (0.0, 0.0)
    needs_api: bool = False
    takes_api: bool = False
    stale_reads: bool = False
    by_default: bool = True
    settled: Callable[[ClusterSnapshot], bool] | None = field(default=None, compare=False)
    prepare: Prepare | None = None
    apart: tuple[str, ...] = ()


def _signal(pick: ProcessSelector, signum: signal.Signals, what: str) -> Strike:
    def strike(_: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo | None:
        targets = pick(place.processes())
        if not targets:
            raise DevError(f"{place.instance} has no {what} now")
        snapshots.send(targets, signum)
        return (lambda: snapshots.send(targets, signal.SIGCONT)) if signum == signal.SIGSTOP else None

    return strike


def _first_match(pick: ProcessSelector) -> ProcessSelector:
    """Narrow `pick` to its first match, such as one of several walsenders."""
    return lambda found: pick(found)[:1]


def _kill(name: str, what: str, pick: ProcessSelector, roles: tuple[str, ...] = ("primary", "replica")) -> Fault:
    return Fault(f"{name}-kill", f"{what} is killed with -9", _signal(pick, signal.SIGKILL, what), roles)


def _freeze(
    name: str,
    what: str,
    pick: ProcessSelector,
    roles: tuple[str, ...] = ("primary", "replica"),
    *,
    stale_reads: bool = False,
) -> Fault:
    about = f"{what} is stopped by SIGSTOP for up to 15 s, then resumed"
    strike = _signal(pick, signal.SIGSTOP, what)
    return Fault(f"{name}-freeze", about, strike, roles, hold=(0.5, 15.0), stale_reads=stale_reads)


def _delete(*flags: str) -> Strike:
    def strike(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
        cluster = snapshot.cluster
        cluster.kubectl.run("delete", "pod", place.instance, "-n", cluster.namespace, "--wait=false", *flags)

    return strike


def _cut(direction: str) -> Strike:
    def strike(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
        snapshot.nodes.cut(place.node, direction)  # type: ignore[arg-type]  # one of the three, below
        return lambda: snapshot.nodes.heal(place.node)

    return strike


def _refuse(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    snapshot.nodes.refuse(place.node)
    return lambda: snapshot.nodes.heal(place.node)


def _kill_node(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    snapshot.nodes.kill_node(place.node)
    return lambda: snapshot.nodes.start_node(place.node)


def _stop_api(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    snapshot.nodes.stop_api()
    return snapshot.nodes.start_api


def _freeze_store(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    if not archives(snapshot.cluster):
        raise DevError("the cluster has no WAL archive")
    server = snapshot.nodes.s3()
    server.freeze()
    return server.thaw


def _freeze_api(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    snapshot.nodes.freeze_api()
    return snapshot.nodes.start_api


def _fill(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    path = snapshots.fill(place.volume)
    return lambda: path.unlink(missing_ok=True)


def _hang(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    return hang(place.volume)


def _begin(fault: contextlib.AbstractContextManager[object]) -> Undo:
    stack = contextlib.ExitStack()
    stack.enter_context(fault)
    return stack.close


def _starve_cpu(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    millicores = rng.choice((10, 30, 100))
    say(f"{place.instance}: the CPU limit is {millicores}m")
    return _begin(slowness.cpu_starved(snapshot.nodes.cluster, place.first_pid(), millicores))


def _throttle_volume(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    kilobytes = rng.choice((50, 200, 1000))
    say(f"{place.instance}: the volume writes {kilobytes} kB/s")
    return _begin(slowness.volume_throttled(snapshot.nodes.cluster, place.mount(), kilobytes * 1000))


def _slow_api(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    return _begin(slow_api.responses_delayed(snapshot.nodes.cluster))


def _change_silence_timeout(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
    """The new value stays, so that later faults run with it."""
    failover = (snapshot.cluster.get() or {})["spec"].get("failover", {})
    value = rng.choice([f"{n}s" for n in SILENCE_TIMEOUTS if f"{n}s" != failover.get("silenceTimeout", "2s")])
    say(f"silenceTimeout becomes {value}")
    snapshot.cluster.patch({"failover": {"silenceTimeout": value}})


def _change_silence_timeout_and_cut(
    snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random
) -> Undo | None:
    _change_silence_timeout(snapshot, place, rng)
    time.sleep(rng.random() * rng.choice((0.2, 2.0)))  # only some instances may have the new value
    return _cut("both")(snapshot, place, rng)


def _delete_volume(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
    """Delete the claim and its Pod, because Kubernetes keeps a claim while a Pod uses it."""
    cluster = snapshot.cluster
    resources = (f"persistentvolumeclaim/{place.instance}", f"pod/{place.instance}")
    cluster.kubectl.run("delete", *resources, "-n", cluster.namespace, "--wait=false")


def _volumes_exist(snapshot: ClusterSnapshot) -> bool:
    """Return whether every instance has a claim that is not terminating."""
    claims = snapshot.cluster.kubectl.list("persistentvolumeclaim", snapshot.cluster.namespace)
    return set(snapshot.places) <= {c["metadata"]["name"] for c in claims if "deletionTimestamp" not in c["metadata"]}


def _kill_coordinator(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    """Partition the primary to force an election, and kill the election's coordinator."""
    agents = [(replica, AGENT(replica.processes())) for replica in snapshot.named("replica")]
    hunt = CoordinatorKiller(snapshot.nodes.cluster.folder, agents, rng.choice(STEPS))
    snapshot.nodes.cut(place.node)

    def end() -> None:
        hunt.end()
        snapshot.nodes.heal(place.node)

    return end


def _with_clock(place: InstanceLocation) -> list[Process]:
    """Return the processes that read the wall clock."""
    running = place.processes()
    return [*snapshots.postmaster(running), *AGENT(running), *HEARTBEAT(running)]


def _load_clock(snapshot: ClusterSnapshot, place: InstanceLocation) -> bool:
    if clock.loaded(_with_clock(place)):
        return False
    first = SUPERVISOR(place.processes())
    clock.load(clock.root(snapshot.nodes.cluster.run, first))
    snapshots.send([p for p in place.processes() if p not in first], signal.SIGKILL)
    return True


def _step_clock(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    running = place.processes()
    seconds = rng.choice(JUMPS)
    if not clock.loaded(_with_clock(place)):
        raise DevError(f"{place.instance} has restarted, with the machine's clock")
    rootfs = clock.root(snapshot.nodes.cluster.run, SUPERVISOR(running))
    say(f"{place.instance}: the clock jumps by {seconds:+} s")
    clock.move(rootfs, seconds)
    return lambda: clock.move(rootfs, 0)


def _restore_etcd(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    """Take a snapshot of etcd. The undo function restores it."""
    snapshot.nodes.copy_etcd()
    return snapshot.nodes.restore_etcd


def _restore_etcd_after_failover(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> Undo:
    undo = _restore_etcd(snapshot, place, rng)
    snapshots.send(SUPERVISOR(place.processes()), signal.SIGKILL)
    return undo


def _annotate(snapshot: ClusterSnapshot, key: str, value: str) -> None:
    cluster = snapshot.cluster
    resource = ("databasecluster", cluster.name, "-n", cluster.namespace)
    cluster.kubectl.run("annotate", *resource, f"matriarch.dev/{key}={value}", "--overwrite")


def _switchover(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
    _annotate(snapshot, "switchover", f"{place.instance}@{int(time.time())}")


def _restart(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
    _annotate(snapshot, "restart", f"{int(time.time())}")


def _restarted(snapshot: ClusterSnapshot) -> bool:
    """Return whether every Pod was created for the latest restart request."""
    resource = snapshot.cluster.get() or {}
    request = resource["metadata"].get("annotations", {}).get("matriarch.dev/restart")
    pods = [snapshot.cluster.pod(name) for name in snapshot.places]
    return all(p["metadata"].get("annotations", {}).get("matriarch.dev/restart") == request for p in pods)


def _kill_operator(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
    for uid in snapshot.operators:
        snapshots.send([p for p in snapshots.processes(uid) if p.inner == 1], signal.SIGKILL)


def _delete_lease(snapshot: ClusterSnapshot, place: InstanceLocation, rng: random.Random) -> None:
    snapshot.cluster.kubectl.run(
        "delete", "lease", snapshot.cluster.name, "-n", snapshot.cluster.namespace, "--wait=false"
    )


SUPERVISOR, AGENT, HEARTBEAT = (
    snapshots.by_title(f"matriarch.agent.{name}") for name in ("supervisor", "main", "heartbeat")
)
PRIMARY = ("primary",)
REPLICA = ("replica",)
CUT = (2.0, 20.0)
SLOW = (5.0, 20.0)
NOT_RESTORED = ("etcd-restore", "etcd-restore-older", "volume-delete")
"""Restoring etcd does not bring back a volume deleted since the snapshot. That needs manual intervention."""
JUMPS = (3600, 30, -30, -600)
"""Seconds by which a clock jumps."""

FAULTS: Mapping[str, Fault] = {
    fault.name: fault
    for fault in (
        _kill("postmaster", "the postmaster", snapshots.postmaster),
        _kill("backend", "a client's backend", _first_match(snapshots.backends), PRIMARY),
        _kill("agent", "the agent", AGENT),
        _kill("heartbeat", "the heartbeat process", HEARTBEAT),
        _kill("pid1", "PID 1 of the pod", SUPERVISOR),
        _freeze("postmaster", "the postmaster", snapshots.postmaster),
        _freeze("postgres", "every process of PostgreSQL", servers),
        _freeze("checkpointer", "the checkpointer", snapshots.by_title("checkpointer"), PRIMARY),
        _freeze("walsender", "one walsender", _first_match(snapshots.by_title("walsender")), PRIMARY),
        _freeze("walreceiver", "the walreceiver", snapshots.by_title("walreceiver"), REPLICA),
        _freeze("startup", "the process that replays", snapshots.by_title("startup recovering"), REPLICA),
        _freeze("backend", "a client's backend", _first_match(snapshots.backends), PRIMARY),
        _freeze("pid1", "PID 1 of the pod, which ends what is past its deadline,", SUPERVISOR, stale_reads=True),
        _freeze("agent", "the agent", AGENT),
        _freeze("heartbeat", "the heartbeat process", HEARTBEAT),
        _freeze("pod", "every process of the pod, as when a machine pauses,", list, stale_reads=True),
        Fault("pod-delete", "the pod is deleted with its grace", _delete(), needs_api=True),
        Fault(
            "pod-delete-now", "the pod is deleted with grace 0", _delete("--grace-period=0", "--force"), needs_api=True
        ),
        Fault("node-cut", "the node is cut off silently, both ways", _cut("both"), hold=CUT),
        Fault("node-cut-in", "nothing reaches the node, what it sends arrives", _cut("in"), hold=CUT),
        Fault("node-cut-out", "what the node sends is lost, all reaches it", _cut("out"), hold=CUT),
        Fault("node-refuse", "the node's pods meet resets and refusals", _refuse, hold=CUT, stale_reads=True),
        Fault("node-kill", "every process of the node is killed and its link cut", _kill_node, hold=(5.0, 20.0)),
        Fault("api-stop", "the API server is stopped", _stop_api, PRIMARY, hold=(5.0, 30.0), takes_api=True),
        Fault("api-freeze", "the API server hangs", _freeze_api, PRIMARY, hold=(5.0, 30.0), takes_api=True),
        Fault(
            "store-freeze",
            "the object store of the WAL archive hangs",
            _freeze_store,
            PRIMARY,
            hold=(5.0, 30.0),
            needs_api=True,
        ),
        Fault("disk-full", "the volume is full", _fill, hold=(3.0, 15.0)),
        Fault("disk-hang", "the volume stalls for less than stallTimeout", _hang, hold=(0.5, STALL_TIMEOUT - 1.0)),
        Fault(
            "disk-hang-long",
            "the volume stalls for longer than stallTimeout",
            _hang,
            hold=(2.0 * STALL_TIMEOUT, 5.0 * STALL_TIMEOUT),
            apart=("disk-hang", "disk-full"),
        ),
        Fault("disk-slow", "the volume writes 50 to 1000 kB/s", _throttle_volume, hold=SLOW, apart=("volume-delete",)),
        Fault("cpu-starve", "the container gets 10m to 100m of CPU", _starve_cpu, hold=SLOW, stale_reads=True),
        Fault("api-slow", "API responses to Pods take 2 to 6 s", _slow_api, PRIMARY, hold=(10.0, 30.0)),
        Fault(
            "volume-delete",
            "the volume is deleted, with its pod",
            _delete_volume,
            REPLICA,
            needs_api=True,
            settled=_volumes_exist,
        ),
        Fault(
            "coordinator-kill",
            "the primary's node is cut off, and the agent that runs the election is killed in its middle",
            _kill_coordinator,
            PRIMARY,
            hold=(8.0, 15.0),
            needs_api=True,
        ),
        Fault("silence-change", "silenceTimeout changes", _change_silence_timeout, PRIMARY, needs_api=True),
        Fault(
            "silence-change-cut",
            "silenceTimeout changes, and the node is cut off within 2 s",
            _change_silence_timeout_and_cut,
            hold=(8.0, 15.0),
            needs_api=True,
        ),
        Fault("switchover", "a planned switchover to a replica", _switchover, REPLICA, needs_api=True),
        Fault("restart", "a rolling restart", _restart, PRIMARY, hold=(20.0, 20.0), needs_api=True, settled=_restarted),
        Fault("operator-kill", "every process of the operator is killed with -9", _kill_operator, PRIMARY),
        Fault("lease-delete", "the Lease is deleted", _delete_lease, PRIMARY, needs_api=True, by_default=False),
        Fault(
            "clock-step",
            "the time of day jumps for all processes of the pod but PID 1, and back",
            _step_clock,
            hold=(5.0, 30.0),
            prepare=_load_clock,
        ),
        Fault(
            "etcd-restore",
            "etcd is restored from a snapshot",
            _restore_etcd,
            PRIMARY,
            hold=(20.0, 30.0),
            by_default=False,
            apart=NOT_RESTORED,
        ),
        Fault(
            "etcd-restore-older",
            "the same, to a copy from before a failover: the Lease names the former primary",
            _restore_etcd_after_failover,
            PRIMARY,
            hold=(20.0, 30.0),
            by_default=False,
            apart=NOT_RESTORED,
        ),
    )
}
