"""Fault schedules that each provoke a specific data loss, to prove that the harness detects it.

Each runs twice. With a bug patched into the agents (`mutants.py`), or in asynchronous mode, the checks must find lost
writes. In the control run the same faults must lose nothing.
"""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from bench.history import snapshot as snapshots
from bench.history.checks import check
from bench.history.evidence import PodLogs, save_evidence
from bench.history.faults import AGENT, HEARTBEAT, SUPERVISOR
from bench.history.load import Load, final
from bench.history.ops import Verdict
from bench.history.piece import log_progress
from bench.history.replay import ReplayResult
from bench.history.session import boottime
from bench.history.snapshot import ClusterSnapshot, InstanceLocation
from bench.history.testbed import ClusterUnderTest
from dev.clients.kubectl import wait
from dev.host import DevError

ATTEMPTS = 3  # some losses need two things to fall within a tenth of a second
UNREPLICATED_MIB = 60  # MiB of WAL that no replica has


@dataclass(frozen=True, slots=True)
class ScheduleContext:
    """The cluster and the client load that a schedule acts on."""

    testbed: ClusterUnderTest
    load: Load

    def snapshot(self) -> ClusterSnapshot:
        return ClusterSnapshot.take(self.testbed.cluster, self.testbed.nodes)

    def holder(self) -> str:
        """The instance that the Lease names."""
        return snapshots.holder(self.testbed.cluster.lease_state())

    def successor(self, of: str, *, timeout: float = 60.0) -> InstanceLocation:
        """Wait until the Lease names an instance other than `of`, and return that instance."""
        wait(f"a primary other than {of}", lambda: self.holder() != of or None, timeout=timeout, poll=0.2)
        return self.locate(self.holder())

    def locate(self, instance: str) -> InstanceLocation:
        return self.snapshot().places[instance]


def no_cut(context: ScheduleContext) -> None:
    """Freeze the primary's fencing processes but not PostgreSQL, so that only the voters' promises protect writes.

    The voters miss heartbeats and hold an election. The old primary commits as long as any voter streams from it.
    """
    old = context.snapshot().named("primary")[0]
    old_processes = old.processes()
    snapshots.send([*SUPERVISOR(old_processes), *AGENT(old_processes), *HEARTBEAT(old_processes)], signal.SIGSTOP)
    try:
        context.successor(old.instance)
        time.sleep(3)
    finally:
        snapshots.send(SUPERVISOR(old_processes), signal.SIGKILL)  # killing PID 1 ends the whole container


def lsn_only(context: ScheduleContext) -> None:
    """Bring back a deposed primary that has the highest LSN, but on an abandoned timeline.

    The new primary's agent is stopped, so that the old one is not rewound; then the new primary's node dies, and an
    election must not take the longer WAL for the newer.
    """
    first = context.snapshot().named("primary")[0]
    senders = snapshots.by_title("walsender")(first.processes())
    snapshots.send(senders, signal.SIGSTOP)
    context.load.database.run(_write_tail, timeout=30)
    context.testbed.nodes.cut(first.node)
    try:
        second = context.successor(first.instance)
        context.load.flowing(more=300)
        snapshots.send(AGENT(second.processes()), signal.SIGSTOP)
    finally:
        context.testbed.nodes.heal(first.node)
    time.sleep(8)  # the old primary is back as a standby without an upstream, and may vote
    context.load.flowing(more=100)
    context.testbed.nodes.kill_node(second.node)
    try:
        context.successor(second.instance)
        time.sleep(2)
    finally:
        context.testbed.nodes.start_node(second.node)


async def _write_tail(connection: Any) -> None:
    await connection.execute("SET synchronous_commit = local")
    for _ in range(UNREPLICATED_MIB):
        await connection.execute("SELECT pg_logical_emit_message(false, 'tail', repeat('x', 1048576))")
    await connection.execute("CREATE TABLE IF NOT EXISTS history_tail (id int)")  # flushes it


def unreplicated(context: ScheduleContext) -> None:
    """After a failover, stop the new primary's replication and kill it. Writes acknowledged in between are lost."""
    first = context.snapshot().named("primary")[0]
    snapshots.send(snapshots.postmaster(first.processes()), signal.SIGKILL)
    second = context.successor(first.instance)
    context.load.flowing(more=200)
    time.sleep(4)  # the old primary rejoins as a replica
    second_processes = second.processes()
    snapshots.send(snapshots.by_title("walsender")(second_processes), signal.SIGSTOP)
    time.sleep(1.5)
    snapshots.send(SUPERVISOR(second_processes), signal.SIGKILL)
    context.successor(second.instance)


def asynchronous(context: ScheduleContext) -> None:
    """Stop replication while the primary keeps committing, then partition its node until the Lease expires.

    If it were only killed, it would restart in place and lose nothing.
    """
    first = context.snapshot().named("primary")[0]
    snapshots.send(snapshots.by_title("walsender")(first.processes()), signal.SIGSTOP)
    time.sleep(1.5)
    context.testbed.nodes.cut(first.node)
    try:
        context.successor(first.instance)
    finally:
        context.testbed.nodes.heal(first.node)


BY_MUTANT: Mapping[str, Callable[[ScheduleContext], None]] = {
    "no-cut": no_cut,
    "lsn-only": lsn_only,
    "empty-names": unreplicated,
    "async": asynchronous,  # not a mutant: this mode can lose writes by design
}


def attempt(testbed: ClusterUnderTest, name: str, folder: Path) -> tuple[Verdict, ReplayResult]:
    """Run a schedule once on a healthy cluster and wait for recovery. Save the evidence in `folder`.

    Stale reads are allowed, because the guarantee does not cover a primary whose fencing processes are frozen. The
    caller evaluates the protocol replay, which a mutant may fail.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with PodLogs(testbed.nodes.cluster.folder, testbed.cluster.namespace, folder / "podlogs") as logs:
        testbed.wait_until_healthy()
        began = boottime()
        with Load(testbed.cluster.database(), folder / "history.jsonl") as load:
            load.flowing()
            BY_MUTANT[name](ScheduleContext(testbed, load))
            testbed.wait_until_healthy()
            load.flowing(more=100, timeout=90)
            ops = load.stop()
        verdict = check(ops, final(testbed.cluster.database()), stale_allowed=[(began, boottime())])
        replay = logs.replayed()
    text = [f"{v.workload}/{v.rule}: {v.text} {list(v.ops)}" for v in verdict.violations]
    (folder / "result.json").write_text(
        json.dumps({"lost": verdict.lost, "violations": text, **asdict(replay)}, indent=1)
    )
    return verdict, replay


def count_detected_losses(testbed: ClusterUnderTest, mutant: str, folder: Path) -> int:
    """Return the number of lost operations detected with the mutant in up to ATTEMPTS runs, or 0 if undetected.

    Raises DevError if the cluster rejects the mode or does not recover.
    """
    if mutant == "async":
        testbed.spec = {"replication": {"sync": {"mode": "async"}}}
        try:
            testbed.renew()
            return _count_lost(testbed, mutant, folder)
        finally:
            testbed.spec = {}
            testbed.renew()
    with testbed.mutated(mutant):
        testbed.renew()
        losses = _count_lost(testbed, mutant, folder)
    testbed.renew()
    return losses


def _count_lost(testbed: ClusterUnderTest, name: str, folder: Path) -> int:
    for number in range(ATTEMPTS):
        verdict, replay = attempt(testbed, name, folder / str(number))
        log_progress(f"{name}: {verdict.lost} acknowledged operations lost")
        log_progress(f"{name}: {_replay_summary(replay)}; a mutant is not judged by that")
        if verdict.lost:
            return verdict.lost
    return 0


def _replay_summary(replay: ReplayResult) -> str:
    """Summarize the replay of the agents' transitions in one line."""
    broken = f"no rule allows {'; '.join(replay.broken)}" if replay.broken else "each is allowed"
    missing = f"; not to be judged: {'; '.join(replay.missing)}" if replay.missing else ""
    return f"{replay.transitions} transitions, {broken}{missing}"


def main(testbed: ClusterUnderTest, mutant: str | None, control: str | None, state: Path) -> int:
    """Return exit code 0 if the mutant was detected, or if the control run passed."""
    if mutant:
        losses = count_detected_losses(testbed, mutant, state / f"mutant-{mutant}")
        print(
            f"{mutant}: {losses} acknowledged operations lost, and found" if losses else f"{mutant}: BLIND, none found"
        )
        return 0 if losses else 1
    assert control is not None
    folder = state / f"control-{control}"
    testbed.ready()
    try:
        verdict, replay = attempt(testbed, control, folder)
    except DevError:
        save_evidence(testbed.cluster, folder)
        raise
    for violation in verdict.violations:
        print(f"{violation.workload}/{violation.rule}: {violation.text}")
    print(f"the schedule of {control} without the bug: {verdict.lost} lost, {len(verdict.violations)} violations")
    print(_replay_summary(replay))
    failed = bool(verdict.violations or replay.broken)
    if failed:
        save_evidence(testbed.cluster, folder)
    return 1 if failed else 0
