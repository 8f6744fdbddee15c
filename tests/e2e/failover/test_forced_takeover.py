"""Clusters that nobody can be elected for go on when somebody says so, and say what that may have cost."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from bench.availability.faults import Nodes
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from tests.e2e.inside import Inside, condition_of, lose_instances, wait_condition

pytestmark = pytest.mark.timeout(600)


def _force(cluster: Cluster, instance: str) -> tuple[int, str]:
    """Exit code and all that the command said."""
    command = [sys.executable, "-m", "matriarch.cli.main", "promote", cluster.name, instance, "--force", "--yes"]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    done = subprocess.run(
        [*command, "-n", cluster.namespace], env=environment, capture_output=True, text=True, timeout=100, check=False
    )
    return done.returncode, done.stdout + done.stderr


def _until_done(cluster: Cluster, instance: str) -> str:
    """Asks again while it is too early: a container that was killed may answer for a moment longer than its Pod."""

    def seen() -> str | None:
        code, said = _force(cluster, instance)
        assert not code or "retry in" in said or "still answers and has its data" in said, said
        return None if code else said

    return wait(f"{instance} to take over by force", seen, timeout=60, show=cluster.describe)


@pytest.mark.parametrize(
    "comes_back",
    [pytest.param(False, id="for-good"), pytest.param(True, id="comes-back")],
)
def test_two_instances_of_which_one_led_alone_and_is_lost(
    kubectl: Kubectl, namespace: str, nodes: Nodes, comes_back: bool
) -> None:
    pair = Cluster(kubectl, namespace, "pair")
    # The test cuts off one instance's node, and the default spread is only a preference.
    pair.apply(instances=2, scheduling={"spread": [{"topologyKey": "kubernetes.io/hostname", "rule": "required"}]})
    pair.wait_ready(timeout=240)
    lost = pair.primary
    (left,) = set(pair.instances()) - {lost}
    pair.database().execute("CREATE TABLE kept (what text); INSERT INTO kept VALUES ('before')")
    away = pair.node_of(left)
    at = pair.node_of(lost)
    nodes.cut(away)
    try:
        # If the operator ran on that node, its standby takes over after 45 s.
        wait_condition(pair, "SyncDegraded", "Alone", status="True", timeout=120)
        pair.database().execute("INSERT INTO kept VALUES ('alone')")
        assert "[PrimaryServes]" in _force(pair, left)[1]
        if comes_back:
            nodes.cut(at)  # there it leads on, and nobody can tell it
        else:
            lose_instances(pair, lost)
        nodes.heal(away)
        stalled = wait_condition(pair, "Ready", "PrimaryMissing", timeout=180)
        assert f"`matriarch promote pair {left} --force`" in stalled["message"]
        assert f"{left} is primary" in _until_done(pair, left)
        pair.wait_primary(left)
        kept = [what for (what,) in pair.database().rows("SELECT what FROM kept")]
        # Unless its node is cut off, WAL that the lost primary had already sent can arrive once the network heals.
        assert kept == ["before"] or (not comes_back and kept == ["before", "alone"])
        pair.database().execute("INSERT INTO kept VALUES ('after')")
    finally:
        nodes.heal(away)
        nodes.heal(at)
    loss = wait_condition(pair, "PossibleLoss", "ForcedTakeover", status="True")
    assert f"{lost} was replaced by force" in loss["message"]
    pair.wait_ready(timeout=240)
    assert wait_condition(pair, "SyncDegraded", "Synchronous", status="False")
    assert pair.primary == left
    assert Inside(pair, lost).sql("SELECT what FROM kept") == "\n".join([*kept, "after"]), "it follows the new primary"


def test_a_lost_quorum_and_clients_that_wait_for_the_next(kubectl: Kubectl, namespace: str, operator: object) -> None:
    trio = Cluster(kubectl, namespace, "trio")
    trio.apply(instances=3, replication={"sync": {"durability": "required"}})
    trio.wait_ready(timeout=240)
    first = trio.primary
    left, other = sorted(set(trio.instances()) - {first})
    trio.database().execute("CREATE TABLE kept (what text); INSERT INTO kept VALUES ('before')")
    lose_instances(trio, first, other)
    wait_condition(trio, "Ready", "QuorumLost", timeout=120)
    _until_done(trio, left)
    trio.wait_primary(left, timeout=180)
    assert trio.status()["leadership"]["mode"] == "quorum", "nobody is let in before a replica holds everything"
    assert trio.database().value("SELECT what FROM kept") == "before"
    assert "Its last reported WAL position was" in condition_of(trio, "PossibleLoss")["message"]
    trio.wait_ready(timeout=240)
