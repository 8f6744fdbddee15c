"""`spec.failover` under real faults, failover with a slow API server, and the log of an idle cluster."""

import signal
import time
from contextlib import ExitStack

import pytest

from bench.history.hang import hang
from bench.history.snapshot import postmaster, send
from bench.stability.trial import Case, run_trial
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.kubebox.slow_api import responses_delayed
from matriarch.decide.ha.failover_cause import describe_cause
from tests.e2e.inside import wait_condition

pytestmark = pytest.mark.usefixtures("protocol_check")


@pytest.fixture
def run(orders, nodes, artifacts):
    """Inject a fault under writes, with these changes to the spec, and check the sessions and the rows."""
    changed = set()

    def run(inject, *, epochs=0, **spec):
        changed.update(spec)
        orders.patch(spec)
        orders.wait_ready(timeout=300)
        result = run_trial(Case(inject.__name__, "", inject, 0, allowed_epochs=epochs), orders, nodes, artifacts)
        assert result.held, result.describe()

    yield run
    orders.patch(dict.fromkeys(changed))
    orders.wait_ready(timeout=300)


def test_sessions_survive_a_partition_within_the_silence_timeout(run, nodes):
    def partition(trial):
        nodes.cut(trial.primary.node)
        try:
            time.sleep(9)
        finally:
            nodes.heal(trial.primary.node)

    run(partition, failover={"silenceTimeout": "12000ms"})


def test_sessions_survive_a_container_that_gets_no_cpu(run):
    def pause(trial):
        processes = trial.primary.processes()
        send(processes, signal.SIGSTOP)
        try:
            time.sleep(6)
        finally:
            send(processes, signal.SIGCONT)

    run(pause)


def test_a_stall_of_all_volumes_is_reported_and_restarts_nothing(run, orders):
    def stall(trial):
        with ExitStack() as stack:
            for place in (*trial.replicas, trial.primary):
                stack.callback(hang(place.volume))
            time.sleep(8)
            wait_condition(orders, "Available", "NotCommitting", status="False")
            wait_condition(orders, "PrimarySlow", "SlowDisk", status="True")

    run(stall, failover={"stallTimeout": "3s"})


def wait_for_failover(cluster, old_primary, cause):
    wait("a new primary", lambda: cluster.status().get("primary", old_primary) != old_primary or None, timeout=150)
    expected = describe_cause(cause, old_primary)
    wait(expected, lambda: cluster.status()["lastFailoverCause"] == expected or None, timeout=30, show=cluster.describe)


def test_a_stall_of_the_primarys_volume_fails_over(run, orders):
    def stall(trial):
        with ExitStack() as stack:
            stack.callback(hang(trial.primary.volume))
            wait_for_failover(orders, trial.primary.instance, "disk")

    run(stall, epochs=2, failover={"stallTimeout": "3s"})


def test_the_silence_timeout_does_not_delay_a_crash_on_a_stalled_volume(run, orders):
    def crash(trial):
        with ExitStack() as stack:
            stack.callback(hang(trial.primary.volume))
            send(postmaster(trial.primary.processes()), signal.SIGKILL)
            wait_for_failover(orders, trial.primary.instance, "down")

    run(crash, epochs=2, failover={"silenceTimeout": "10m"})


def test_a_crash_fails_over_while_the_api_server_is_slow(run, orders, nodes):
    def crash(trial):
        with responses_delayed(nodes.cluster):
            time.sleep(25)  # until the agents have seen a slow response, the API server counts as unavailable
            send(postmaster(trial.primary.processes()), signal.SIGKILL)
            wait_for_failover(orders, trial.primary.instance, "process-killed")

    run(crash, epochs=4)


def test_an_idle_instance_logs_few_connections(operator, kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "idle")  # the shared one may still be removing the WAL of its failovers
    cluster.apply(parameters={"log_connections": "on", "log_disconnections": "on"})
    cluster.wait_ready(timeout=300)

    def has_sampled_indexes(instance):
        return "user=matriarch_monitor database=app" in kubectl.run("logs", instance, "-n", namespace)

    # The monitor connects to every database at its start and then every 15 minutes. Count lines only after that.
    wait("the monitors' first samples", lambda: all(map(has_sampled_indexes, cluster.instances())), timeout=60)
    time.sleep(65)
    for instance in cluster.instances():
        log = kubectl.run("logs", instance, "-n", namespace, "--since=60s")
        print(instance, len(log.splitlines()), "lines")
        assert 0 < len(log.splitlines()) <= 52, log
        assert "FATAL" not in log
