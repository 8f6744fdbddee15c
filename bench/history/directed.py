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

from bench.history import scene as on
from bench.history.checks import check
from bench.history.faults import AGENT, HEARTBEAT, SUPERVISOR
from bench.history.ground import Ground
from bench.history.keep import PodLogs, evidence
from bench.history.lawful import Replayed
from bench.history.load import Load, final
from bench.history.ops import Verdict
from bench.history.piece import say
from bench.history.scene import Place, Scene
from bench.history.session import boottime
from dev.clients.kubectl import wait
from dev.host import DevError

ATTEMPTS = 3  # some losses need two things to fall within a tenth of a second
TAIL = 60  # MiB of WAL that no replica has


@dataclass(frozen=True, slots=True)
class Stage:
    """The cluster and the client load that a schedule acts on."""

    ground: Ground
    load: Load

    def look(self) -> Scene:
        return Scene.look(self.ground.cluster, self.ground.nodes)

    def holder(self) -> str:
        """The instance that the Lease names."""
        return on.holder(self.ground.cluster.lease_state())

    def successor(self, of: str, *, timeout: float = 60.0) -> Place:
        """Wait until the Lease names an instance other than `of`, and return that instance."""
        wait(f"another holder than {of}", lambda: self.holder() != of or None, timeout=timeout, poll=0.2)
        return self.look_at(self.holder())

    def look_at(self, instance: str) -> Place:
        return self.look().places[instance]


def no_cut(stage: Stage) -> None:
    """Freeze the primary's fencing processes but not PostgreSQL, so that only the voters' promises protect writes.

    The voters miss heartbeats and hold an election. The old primary commits as long as any voter streams from it.
    """
    old = stage.look().named("primary")[0]
    found = old.processes()
    on.send([*SUPERVISOR(found), *AGENT(found), *HEARTBEAT(found)], signal.SIGSTOP)
    try:
        stage.successor(old.instance)
        time.sleep(3)
    finally:
        on.send(SUPERVISOR(found), signal.SIGKILL)  # killing PID 1 ends the whole container


def lsn_only(stage: Stage) -> None:
    """Bring back a deposed primary that has the highest LSN, but on an abandoned timeline.

    The new primary's agent is stopped, so that the old one is not rewound; then the new primary's node dies, and an
    election must not take the longer WAL for the newer.
    """
    first = stage.look().named("primary")[0]
    senders = on.titled("walsender")(first.processes())
    on.send(senders, signal.SIGSTOP)
    stage.load.database.run(_write_tail, timeout=30)
    stage.ground.nodes.cut(first.node)
    try:
        second = stage.successor(first.instance)
        stage.load.flowing(more=300)
        on.send(AGENT(second.processes()), signal.SIGSTOP)
    finally:
        stage.ground.nodes.heal(first.node)
    time.sleep(8)  # the old primary is back as a standby without an upstream, and may vote
    stage.load.flowing(more=100)
    stage.ground.nodes.kill_node(second.node)
    try:
        stage.successor(second.instance)
        time.sleep(2)
    finally:
        stage.ground.nodes.start_node(second.node)


async def _write_tail(connection: Any) -> None:
    await connection.execute("SET synchronous_commit = local")
    for _ in range(TAIL):
        await connection.execute("SELECT pg_logical_emit_message(false, 'tail', repeat('x', 1048576))")
    await connection.execute("CREATE TABLE IF NOT EXISTS history_tail (id int)")  # flushes it


def unreplicated(stage: Stage) -> None:
    """After a failover, stop the new primary's replication and kill it. Writes acknowledged in between are lost."""
    first = stage.look().named("primary")[0]
    on.send(on.postmaster(first.processes()), signal.SIGKILL)
    second = stage.successor(first.instance)
    stage.load.flowing(more=200)
    time.sleep(4)  # the old primary rejoins as a replica
    found = second.processes()
    on.send(on.titled("walsender")(found), signal.SIGSTOP)
    time.sleep(1.5)
    on.send(SUPERVISOR(found), signal.SIGKILL)
    stage.successor(second.instance)


def asynchronous(stage: Stage) -> None:
    """Stop replication while the primary keeps committing, then partition its node until the Lease expires.

    If it were only killed, it would restart in place and lose nothing.
    """
    first = stage.look().named("primary")[0]
    on.send(on.titled("walsender")(first.processes()), signal.SIGSTOP)
    time.sleep(1.5)
    stage.ground.nodes.cut(first.node)
    try:
        stage.successor(first.instance)
    finally:
        stage.ground.nodes.heal(first.node)


BY_MUTANT: Mapping[str, Callable[[Stage], None]] = {
    "no-cut": no_cut,
    "lsn-only": lsn_only,
    "empty-names": unreplicated,
    "async": asynchronous,  # not a mutant: this mode can lose writes by design
}


def attempt(ground: Ground, name: str, folder: Path) -> tuple[Verdict, Replayed]:
    """Run a schedule once on a healthy cluster and wait for recovery. Save the evidence in `folder`.

    Stale reads are allowed, because the guarantee does not cover a primary whose fencing processes are frozen. The
    caller evaluates the protocol replay, which a mutant may fail.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with PodLogs(ground.nodes.cluster.folder, ground.cluster.namespace, folder / "podlogs") as logs:
        ground.whole()
        began = boottime()
        with Load(ground.cluster.database(), folder / "history.jsonl") as load:
            load.flowing()
            BY_MUTANT[name](Stage(ground, load))
            ground.whole()
            load.flowing(more=100, timeout=90)
            ops = load.stop()
        verdict = check(ops, final(ground.cluster.database()), stale_allowed=[(began, boottime())])
        replay = logs.replayed()
    text = [f"{v.workload}/{v.rule}: {v.text} {list(v.ops)}" for v in verdict.violations]
    (folder / "result.json").write_text(
        json.dumps({"lost": verdict.lost, "violations": text, **asdict(replay)}, indent=1)
    )
    return verdict, replay


def finds(ground: Ground, mutant: str, folder: Path) -> int:
    """Return the number of lost operations detected with the mutant in up to ATTEMPTS runs, or 0 if undetected.

    Raises DevError if the cluster rejects the mode or does not recover.
    """
    if mutant == "async":
        ground.spec = {"replication": {"sync": {"mode": "async"}}}
        try:
            ground.renew()
            return _lost(ground, mutant, folder)
        finally:
            ground.spec = {}
            ground.renew()
    with ground.mutated(mutant):
        ground.renew()
        found = _lost(ground, mutant, folder)
    ground.renew()
    return found


def _lost(ground: Ground, name: str, folder: Path) -> int:
    for number in range(ATTEMPTS):
        verdict, replay = attempt(ground, name, folder / str(number))
        say(f"{name}: {verdict.lost} acknowledged operations lost")
        say(f"{name}: {_replay_summary(replay)}; a mutant is not judged by that")
        if verdict.lost:
            return verdict.lost
    return 0


def _replay_summary(replay: Replayed) -> str:
    """Summarize the replay of the agents' transitions in one line."""
    broken = f"no rule allows {'; '.join(replay.broken)}" if replay.broken else "each is allowed"
    missing = f"; not to be judged: {'; '.join(replay.missing)}" if replay.missing else ""
    return f"{replay.transitions} transitions, {broken}{missing}"


def main(ground: Ground, mutant: str | None, control: str | None, state: Path) -> int:
    """Return exit code 0 if the mutant was detected, or if the control run passed."""
    if mutant:
        found = finds(ground, mutant, state / f"mutant-{mutant}")
        print(f"{mutant}: {found} acknowledged operations lost, and found" if found else f"{mutant}: BLIND, none found")
        return 0 if found else 1
    assert control is not None
    folder = state / f"control-{control}"
    ground.ready()
    try:
        verdict, replay = attempt(ground, control, folder)
    except DevError:
        evidence(ground.cluster, folder)
        raise
    for violation in verdict.violations:
        print(f"{violation.workload}/{violation.rule}: {violation.text}")
    print(f"the schedule of {control} without the bug: {verdict.lost} lost, {len(verdict.violations)} violations")
    print(_replay_summary(replay))
    failed = bool(verdict.violations or replay.broken)
    if failed:
        evidence(ground.cluster, folder)
    return 1 if failed else 0
