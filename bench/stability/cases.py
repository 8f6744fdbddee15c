"""The loads and faults of the stability benchmark. Each one measures that it took effect."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from bench.history.hang import hang
from bench.history.snapshot import InstanceLocation, postmaster, send
from bench.stability.clients import CONNECTION_ERRORS, pgbench
from bench.stability.slow_api import slow_api
from bench.stability.trial import Case, Trial
from dev.clients.kubectl import wait
from dev.host import say
from dev.kubebox import slowness

CPU_BOUND = "SELECT count(md5(g::text)) FROM generate_series(1, 50000) g"
VOLUME_MB_PER_SECOND = 25
BULK_COLUMNS = "md5(g::text) AS key, repeat('x', 940) AS body"
BULK_ROWS_PER_SECOND = 10_000  # of 1 kB each; this turns the case's nominal duration into a size


def _saturate_cpu(trial: Trial, statement: str, *options: str) -> None:
    pid = trial.primary.first_pid()
    before = slowness.throttled_seconds(pid)
    report = pgbench(trial.database, statement, trial.seconds, *options)
    trial.result.workload_sessions_lost += report.aborted_clients
    if report.aborted_clients:
        trial.result.observations.append(report.first_error)
        return
    throttled = slowness.throttled_seconds(pid) - before
    trial.result.check(
        f"{report.transactions} transactions; the primary was at its CPU limit for {throttled:.0f} s",
        ok=report.transactions > 0 and throttled >= trial.seconds / 3,
    )


def _cpu_load(trial: Trial) -> None:
    _saturate_cpu(trial, CPU_BOUND, "--client=80")


def _connection_storm(trial: Trial) -> None:
    # Exiting backends still hold their slots, so more clients could exceed max_connections.
    _saturate_cpu(trial, "SELECT 1", "--connect", "--client=40", "--jobs=40")


def _kill_under_load(trial: Trial) -> None:
    pid = trial.primary.first_pid()
    target = slowness.throttled_seconds(pid) + trial.seconds
    with ThreadPoolExecutor() as pool:
        load = pool.submit(_cpu_load, replace(trial, seconds=60))  # the kill ends it
        wait("the CPU limit", lambda: load.done() or slowness.throttled_seconds(pid) >= target, timeout=55)
        trial.result.check(f"the load ran until the kill: {not load.done()}", ok=not load.done())
        send(postmaster(trial.primary.processes()), signal.SIGKILL)
        load.result()
    trial.writers.flowing(more=10)
    address = trial.database.value("SELECT host(inet_server_addr())")
    replicas = [trial.cluster.pod(replica.instance)["status"]["podIP"] for replica in trial.replicas]
    trial.result.check(f"a replica took over: {address in replicas}", ok=address in replicas)


def _stall(trial: Trial, places: Sequence[InstanceLocation]) -> None:
    with contextlib.ExitStack() as stack:
        for place in places:
            stack.callback(hang(place.volume, limit=trial.seconds + 30))
        frozen = time.monotonic_ns()
        time.sleep(trial.seconds)
        commits = sum(write.outcome == "ok" and write.started > frozen for write in trial.writers.attempts())
    trial.result.check(f"{commits} commits during the stall", ok=commits == 0)


@contextlib.contextmanager
def _busy_machine(trial: Trial, processes: int) -> Iterator[None]:
    pid = trial.primary.first_pid()
    with slowness.machine_busy(trial.nodes.cluster, processes):
        share = slowness.available_cpu(pid)
        trial.result.check(
            f"beside {processes} busy processes, the primary could get {share:.0%} of a core", ok=share < 0.8
        )
        yield


def _bulk_load(trial: Trial) -> None:
    rows = trial.seconds * BULK_ROWS_PER_SECOND
    statements = {
        f"loading {rows // 1000} MB": f"CREATE TABLE bulk AS SELECT {BULK_COLUMNS} FROM generate_series(1, {rows}) g",
        "building the index": "CREATE INDEX ON bulk (key, left(body, 200))",
    }
    with contextlib.ExitStack() as stack:
        for place in (trial.primary, *trial.replicas):
            stack.enter_context(
                slowness.volume_throttled(trial.nodes.cluster, place.mount(), VOLUME_MB_PER_SECOND * 10**6)
            )
        rate = slowness.write_rate(trial.primary.first_pid(), trial.primary.mount(), VOLUME_MB_PER_SECOND) / 1e6
        trial.result.check(f"the primary's volume wrote {rate:.0f} MB/s", ok=rate < 1.5 * VOLUME_MB_PER_SECOND)
        stack.enter_context(_busy_machine(trial, 8 * (os.cpu_count() or 1)))
        for step, statement in statements.items():
            started = time.monotonic()
            try:
                trial.database.execute(statement, timeout=600)
            except CONNECTION_ERRORS as error:
                trial.result.workload_sessions_lost += 1
                trial.result.errors.append(f"{step} failed: {error!r}")
                return
            trial.result.observations.append(f"{step} took {time.monotonic() - started:.0f} s")
    trial.database.execute("DROP TABLE bulk")


def _overload(trial: Trial) -> None:
    with _busy_machine(trial, 100):
        for remaining in range(trial.seconds, 0, -60):
            say(f"{remaining} s left, load average {os.getloadavg()[0]:.0f}, {trial.writers.acknowledged()} commits")
            time.sleep(min(remaining, 60))


# Cases with the same CPU limit are adjacent, because they share a database cluster.
CASES: Mapping[str, Case] = {
    case.name: case
    for case in (
        Case("cpu-250m", "80 CPU-bound clients", _cpu_load, seconds=40, cpu_limit="250m"),
        Case(
            "connection-storm",
            "40 clients reconnect for every statement",
            _connection_storm,
            seconds=25,
            cpu_limit="250m",
        ),
        Case("cpu-500m", "80 CPU-bound clients", _cpu_load, seconds=40),
        Case(
            "primary-stall", "the primary's volume is frozen", lambda trial: _stall(trial, [trial.primary]), seconds=10
        ),
        Case(
            "replica-stall",
            "both replicas' volumes are frozen",
            lambda trial: _stall(trial, trial.replicas),
            seconds=10,
        ),
        Case(
            "bulk-load", "400 MB and an index, on volumes that write 25 MB/s and a busy machine", _bulk_load, seconds=40
        ),
        Case("slow-api", "API responses take 2 to 6 s while a backup runs", slow_api, seconds=300, needs_operator=True),
        Case(
            "kill-under-load",
            "the postmaster is killed during the CPU load",
            _kill_under_load,
            seconds=10,
            allowed_epochs=1,
            by_default=False,
            needs_operator=True,
        ),
        Case(
            "overload",
            "100 busy processes on the machine",
            _overload,
            seconds=600,
            cpu_limit=None,
            allowed_epochs=1,
            by_default=False,
        ),
    )
}
