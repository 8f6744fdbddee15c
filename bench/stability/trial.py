"""Run one case while an idle session and two writers observe the cluster."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench.availability.runs import RECOVERY_TIMEOUT, SETTLE
from bench.common.contender import Contender
from bench.common.load import Load
from bench.history.snapshot import InstanceLocation, locate
from bench.stability.clients import CONNECTION_ERRORS, idle_session
from bench.stability.result import Result
from dev.clients.product import Database
from dev.clusters.cluster import Nodes
from dev.host import DevError

WRITER_TIMEOUT = 300.0  # a writer that gave up on a slow commit would count as a lost session


@dataclass(frozen=True, slots=True)
class Trial:
    """What a case acts on, and the result to which it adds its observations."""

    cluster: Contender
    nodes: Nodes
    database: Database
    primary: InstanceLocation
    replicas: list[InstanceLocation]
    writers: Load
    seconds: int
    result: Result


@dataclass(frozen=True, slots=True)
class Case:
    name: str
    about: str
    inject: Callable[[Trial], None]  # returns after it has removed its fault
    seconds: int
    cpu_limit: str | None = "500m"
    allowed_epochs: int = 0
    by_default: bool = True
    needs_operator: bool = False


def run_trial(case: Case, cluster: Contender, nodes: Nodes, folder: Path, seconds: int | None = None) -> Result:
    """Run a case on a ready cluster, and wait until the cluster is ready again."""
    result = Result(case.name, case.allowed_epochs)
    database = cluster.database()
    epoch = cluster.epoch()
    places = {name: locate(cluster, name) for name in cluster.instances()}
    primary = places.pop(cluster.primary)
    try:
        with Load(database, folder / "writes.log", clients=2, interval=0.1, timeout=WRITER_TIMEOUT) as writers:
            started = writers.flowing(more=10)
            trial = Trial(
                cluster, nodes, database, primary, [*places.values()], writers, seconds or case.seconds, result
            )
            with idle_session(database) as is_alive:
                try:
                    case.inject(trial)
                except DevError as error:
                    result.errors.append(str(error))
                time.sleep(SETTLE)  # a fence may follow the end of the fault
                cluster.wait_ready(timeout=RECOVERY_TIMEOUT)
                result.new_epochs = cluster.epoch() - epoch
                result.idle_session_lost = not is_alive()
            writers.flowing(more=10, timeout=WRITER_TIMEOUT)
            writers.stop()
            _count_writes(writers, started, result)
    except (DevError, *CONNECTION_ERRORS) as error:
        result.errors.append(f"{type(error).__name__}: {error}")
    return result


def _count_writes(writers: Load, started: int, result: Result) -> None:
    writes = [attempt for attempt in writers.attempts() if attempt.id]  # the others are failed connection attempts
    result.workload_sessions_lost += sum(write.outcome != "ok" for write in writes)
    result.longest_commit = max(write.ended - write.started for write in writes if write.outcome == "ok") / 1e9
    figures = writers.figures(started)
    result.acknowledged_writes = figures.acknowledged
    result.lost_writes = len(figures.lost)
    result.longest_write_gap = figures.gap.seconds
