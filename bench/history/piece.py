"""Run one piece of a history test: start the load, inject a few rounds of faults, and check the history."""

from __future__ import annotations

import contextlib
import json
import random
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path

from bench.history.archiving import Archive
from bench.history.checks import check
from bench.history.evidence import PodLogs, save_evidence
from bench.history.faults import FAULTS, Undo
from bench.history.load import Load, final, outage
from bench.history.ops import SECOND, Op, Verdict
from bench.history.schedule import Round
from bench.history.session import boottime
from bench.history.snapshot import ClusterSnapshot, replicas
from dev.clients.kubectl import KubectlError, has_condition, wait
from dev.clients.product import Cluster
from dev.clusters.cluster import Nodes
from dev.host import DevError

RECOVERY_TIMEOUT = 420.0
"""Seconds allowed for automatic recovery. The kubelet's crash-loop back-off alone can take 5 minutes."""
STALE_AFTER = 3 * SECOND  # T_fence, kill and a margin
SETTLE_SECONDS = 3.0  # seconds of load before the first fault, and between the last undo and the first health check


@dataclass(frozen=True, slots=True)
class RoundResult:
    """A round's durations in seconds and operation counts. `epochs` is how far the Lease's epoch advanced."""

    faults: str
    struck: tuple[str, ...]  # a description of each injection
    outage: float
    whole_after: float  # from the last undo until recovery
    operations: int
    acknowledged: int
    unknown: int
    epochs: int


@dataclass(frozen=True, slots=True)
class PieceResult:
    """The result of a piece.

    `stuck` describes a cluster that did not recover in time, or a failed step. `missing` lists the transitions that
    could not be checked, which are not violations.
    """

    seed: int
    index: int
    seconds: float
    rounds: tuple[RoundResult, ...] = ()
    lost: int = 0
    violations: tuple[str, ...] = ()
    stuck: str = ""
    notes: dict[str, int] = field(default_factory=dict)
    missing: tuple[str, ...] = ()
    kept: str = ""  # the folder with the evidence of a failure

    @property
    def good(self) -> bool:
        return not (self.lost or self.violations or self.stuck)


def log_progress(text: str) -> None:
    """Log progress with the time of day, for comparison with the Pods' logs."""
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)


@dataclass(slots=True)
class _Span:
    """The timeline of a round, in CLOCK_BOOTTIME nanoseconds."""

    plan: Round
    began: int
    injected: list[str] = field(default_factory=list)
    undone: int = 0
    recovered: int = 0
    epochs: int = 0


@dataclass(slots=True)
class Piece:
    """Injects faults, undoes them, waits for recovery and checks the history.

    `run` raises only if the run cannot continue. `archive` must contain all WAL at the end. `behind` is the allowed
    staleness of reads in nanoseconds.
    """

    cluster: Cluster
    nodes: Nodes
    folder: Path
    rng: random.Random
    archive: Archive | None = None
    behind: int = 0
    spans: list[_Span] = field(default_factory=list)
    stale: list[tuple[int, int]] = field(default_factory=list)
    stuck: str = ""

    def run(self, seed: int, index: int, rounds: Sequence[Round]) -> PieceResult:
        """Run the piece. If it fails, keep the evidence in the folder."""
        started = time.monotonic()
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        with PodLogs(self.nodes.cluster.folder, self.cluster.namespace, self.folder / "podlogs") as logs:
            wait_until_healthy(self.cluster)
            with Load(
                self.cluster.database(),
                self.folder / "history.jsonl",
                seed=seed * 1000 + index,
                replicas=replicas(self.cluster),
            ) as load:
                load.flowing()
                time.sleep(SETTLE_SECONDS)
                for plan in rounds:
                    if not self.stuck:
                        self._round(plan, load)
                ops = load.stop()
            ended = boottime()
            verdict = self._verdict(ops)
            replay = logs.replayed()
            problems = [f"{v.workload}/{v.rule}: {v.text} {list(v.ops)}" for v in verdict.violations]
            if not self.stuck and (gap := self._archive_gap()):
                problems.append(f"archive: {gap}")
            result = PieceResult(
                seed=seed,
                index=index,
                seconds=round(time.monotonic() - started, 1),
                rounds=tuple(self._results(ops, ended)),
                lost=verdict.lost,
                violations=(*(f"protocol: {text}" for text in replay.broken), *problems),
                stuck=self.stuck,
                notes={**verdict.notes, "transitions": replay.transitions},
                missing=replay.missing,
            )
            if not result.good:
                save_evidence(self.cluster, self.folder)
        return self._keep_evidence_of_failure(result)

    def _round(self, plan: Round, load: Load) -> None:
        """Run one round. A failure is recorded in `stuck` instead of raised."""
        log_progress(f"{plan.name}: begins")
        span = _Span(plan, boottime())
        self.spans.append(span)
        try:
            self._prepare(plan, load)
            span.began = boottime()
            snapshot = ClusterSnapshot.take(self.cluster, self.nodes)
            epoch = self._epoch()
            self._inject_faults(snapshot, span)
            span.undone = boottime()
            time.sleep(SETTLE_SECONDS)
            faults = [FAULTS[injection.fault] for injection in plan.injections]
            settled = [fault.settled for fault in faults if fault.settled is not None]
            wait_until_healthy(self.cluster, settled=lambda: all(has_settled(snapshot) for has_settled in settled))
            load.flowing(more=100, timeout=60)
            span.recovered = boottime()
            span.epochs = self._epoch() - epoch
            recovery_seconds = (span.recovered - span.undone) / SECOND
            log_progress(f"{plan.name}: {', '.join(span.injected)}; recovered after {recovery_seconds:.1f} s")
        except DevError as e:
            self.stuck = f"{plan.name} ({', '.join(span.injected)}): {e}"
            log_progress(f"STUCK: {self.stuck}")

    def _prepare(self, plan: Round, load: Load) -> None:
        """Prepare each instance for the round's faults, the primary last, and wait for recovery after each."""
        faults = [FAULTS[injection.fault] for injection in plan.injections]
        for prepare in {fault.prepare for fault in faults if fault.prepare is not None}:
            snapshot = ClusterSnapshot.take(self.cluster, self.nodes)
            for place in (*snapshot.named("replica"), *snapshot.named("primary")):
                if prepare(snapshot, place):
                    time.sleep(SETTLE_SECONDS)
                    wait_until_healthy(self.cluster)
                    load.flowing(more=100, timeout=60)

    def _inject_faults(self, snapshot: ClusterSnapshot, span: _Span) -> None:
        """Inject and undo the faults on schedule. All of them are undone even after an error."""
        agenda: list[tuple[float, Callable[[], None]]] = []
        pending_undos: list[Undo] = []
        begun = time.monotonic()

        def inject(number: int) -> None:
            injection = span.plan.injections[number]
            fault = FAULTS[injection.fault]
            place = self.rng.choice(snapshot.named(injection.role))
            at = boottime()
            try:
                undo = fault.strike(snapshot, place, self.rng)
            except DevError as e:
                span.injected.append(f"{injection.fault} not struck: {str(e)[:100]}")
                return
            span.injected.append(f"{injection.fault} at {place.instance} ({injection.role}) for {injection.hold:.1f} s")
            if undo is not None:
                pending_undos.append(undo)
                agenda.append((time.monotonic() - begun + injection.hold, lambda: run_undo(undo)))
            elif injection.hold:
                agenda.append((time.monotonic() - begun + injection.hold, lambda: None))
            if fault.stale_reads:
                self.stale.append((at, at + int(injection.hold * SECOND) + STALE_AFTER))

        def run_undo(undo: Undo) -> None:
            undo()
            pending_undos.remove(undo)

        for number, planned in enumerate(span.plan.injections):
            agenda.append((planned.at, partial(inject, number)))
        try:
            while agenda:
                agenda.sort(key=lambda entry: entry[0])
                at, act = agenda.pop(0)
                time.sleep(max(0.0, begun + at - time.monotonic()))
                act()
        finally:
            with contextlib.ExitStack() as cleanup:  # runs every callback, even if one fails
                for undo in pending_undos:
                    cleanup.callback(undo)

    def _verdict(self, ops: Sequence[Op]) -> Verdict:
        try:
            final_state = final(self.cluster.database())
        except Exception as e:  # noqa: BLE001 - any failure of the last read is reported
            self.stuck = self.stuck or f"the last read: {type(e).__name__}: {e}"
            return Verdict()
        (self.folder / "final.json").write_text(json.dumps(asdict(final_state)))
        return check(ops, final_state, stale_allowed=self.stale, behind=self.behind)

    def _archive_gap(self) -> str:
        if self.archive is None:
            return ""
        try:
            return self.archive.hole()
        except Exception as e:  # noqa: BLE001 - an unreadable archive is reported
            return f"{type(e).__name__}: {e}"

    def _results(self, ops: Sequence[Op], ended: int) -> list[RoundResult]:
        results = []
        for span, until in zip(self.spans, [*(s.began for s in self.spans[1:]), ended], strict=True):
            round_ops = [op for op in ops if span.began <= op.invoked < until]
            recovery_seconds = round((span.recovered - span.undone) / SECOND, 1) if span.recovered else RECOVERY_TIMEOUT
            results.append(
                RoundResult(
                    faults=span.plan.name,
                    struck=tuple(span.injected),
                    outage=round(outage(ops, after=span.began, until=span.recovered or until), 2),
                    whole_after=recovery_seconds,
                    operations=len(round_ops),
                    acknowledged=sum(op.ok for op in round_ops),
                    unknown=sum(op.outcome == "info" for op in round_ops),
                    epochs=span.epochs,
                )
            )
        return results

    def _epoch(self) -> int:
        try:
            lease = self.cluster.lease_state()
        except KubectlError:
            return 0
        return int(lease.get("epoch", 0))

    def _keep_evidence_of_failure(self, result: PieceResult) -> PieceResult:
        if result.good:
            shutil.rmtree(self.folder, ignore_errors=True)
            return result
        saved = replace(result, kept=str(self.folder))
        (self.folder / "result.json").write_text(json.dumps(asdict(saved), indent=1))
        return saved


def wait_until_healthy(
    cluster: Cluster, *, settled: Callable[[], bool] = lambda: True, timeout: float = RECOVERY_TIMEOUT
) -> None:
    """Wait until two consecutive polls find every instance ready and every replica a voter.

    Raises DevError with the cluster's status on timeout.
    """
    healthy_polls = 0

    def is_stable() -> bool | None:
        nonlocal healthy_polls
        resource = cluster.get()
        is_healthy = resource is not None and has_condition(resource, "Ready") and settled()
        if is_healthy and resource is not None:
            instances = resource["spec"]["instances"]
            state = cluster.lease_state()
            is_healthy = (
                resource["status"].get("readyInstances") == instances and len(state.get("voters", ())) == instances - 1
            )
        healthy_polls = healthy_polls + 1 if is_healthy else 0
        return healthy_polls > 1 or None

    wait(f"the automatic recovery of {cluster.name}", is_stable, timeout=timeout, poll=0.7, show=cluster.describe)
