"""A cluster that cannot elect a primary resumes after a forced promotion, and reports the possible data loss."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from bench.availability.faults import Nodes
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from tests.e2e.inside import PodShell, condition_of, lose_instances, wait_condition

pytestmark = pytest.mark.timeout(600)


def _force_promote(cluster: Cluster, instance: str) -> tuple[int, str]:
    """Return the command's exit code and its combined output."""
    command = [sys.executable, "-m", "matriarch.cli.main", "promote", cluster.name, instance, "--force", "--yes"]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    result = subprocess.run(
        [*command, "-n", cluster.namespace], env=environment, capture_output=True, text=True, timeout=100, check=False
    )
    return result.returncode, result.stdout + result.stderr


def _force_promote_with_retries(cluster: Cluster, instance: str) -> str:
    """Retry while the promotion is premature: a killed container may still respond briefly after its Pod is gone."""

    def attempt() -> str | None:
        code, output = _force_promote(cluster, instance)
        assert not code or "retry in" in output or "still answers and has its data" in output, output
        return None if code else output

    return wait(f"{instance} to take over by force", attempt, timeout=60, show=cluster.describe)


@pytest.mark.parametrize(
    "comes_back",
    [pytest.param(False, id="permanent"), pytest.param(True, id="comes-back")],
)
def test_forced_promotion_after_losing_a_primary_that_ran_alone(
    kubectl: Kubectl, namespace: str, nodes: Nodes, comes_back: bool
) -> None:
    pair = Cluster(kubectl, namespace, "pair")
    # The test cuts off one instance's node, and the default spread is only a preference.
    pair.apply(instances=2, scheduling={"spread": [{"topologyKey": "kubernetes.io/hostname", "rule": "required"}]})
    pair.wait_ready(timeout=240)
    lost = pair.primary
    (survivor,) = set(pair.instances()) - {lost}
    pair.database().execute("CREATE TABLE kept (what text); INSERT INTO kept VALUES ('before')")
    survivor_node = pair.node_of(survivor)
    primary_node = pair.node_of(lost)
    nodes.cut(survivor_node)
    try:
        # If the operator ran on that node, its standby takes over after 45 s.
        wait_condition(pair, "SyncDegraded", "Alone", status="True", timeout=120)
        pair.database().execute("INSERT INTO kept VALUES ('alone')")
        assert "[PrimaryServes]" in _force_promote(pair, survivor)[1]
        if comes_back:
            nodes.cut(primary_node)  # it keeps running as primary, and cannot learn of the promotion
        else:
            lose_instances(pair, lost)
        nodes.heal(survivor_node)
        stalled = wait_condition(pair, "Ready", "PrimaryMissing", timeout=180)
        assert f"`matriarch promote pair {survivor} --force`" in stalled["message"]
        assert f"{survivor} is primary" in _force_promote_with_retries(pair, survivor)
        pair.wait_primary(survivor)
        surviving_rows = [text for (text,) in pair.database().rows("SELECT what FROM kept")]
        # Unless its node is cut off, WAL that the lost primary had already sent can arrive once the network heals.
        assert surviving_rows == ["before"] or (not comes_back and surviving_rows == ["before", "alone"])
        pair.database().execute("INSERT INTO kept VALUES ('after')")
    finally:
        nodes.heal(survivor_node)
        nodes.heal(primary_node)
    loss = wait_condition(pair, "PossibleLoss", "ForcedTakeover", status="True")
    assert f"{lost} was replaced by force" in loss["message"]
    pair.wait_ready(timeout=240)
    assert wait_condition(pair, "SyncDegraded", "Synchronous", status="False")
    assert pair.primary == survivor
    assert PodShell(pair, lost).sql("SELECT what FROM kept") == "\n".join([*surviving_rows, "after"]), (
        "it follows the new primary"
    )


def test_forced_promotion_after_quorum_loss_admits_clients_once_a_quorum_exists(
    kubectl: Kubectl, namespace: str, operator: object
) -> None:
    trio = Cluster(kubectl, namespace, "trio")
    trio.apply(instances=3, replication={"sync": {"durability": "required"}})
    trio.wait_ready(timeout=240)
    first = trio.primary
    survivor, other = sorted(set(trio.instances()) - {first})
    trio.database().execute("CREATE TABLE kept (what text); INSERT INTO kept VALUES ('before')")
    lose_instances(trio, first, other)
    wait_condition(trio, "Ready", "QuorumLost", timeout=120)
    _force_promote_with_retries(trio, survivor)
    trio.wait_primary(survivor, timeout=180)
    assert trio.status()["leadership"]["mode"] == "quorum", "clients must wait until a replica has caught up"
    assert trio.database().value("SELECT what FROM kept") == "before"
    assert "Its last reported WAL position was" in condition_of(trio, "PossibleLoss")["message"]
    trio.wait_ready(timeout=240)
