"""Which plan `matriarch site` and `matriarch recover` choose, against a real API server. No plan is carried out."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from matriarch.cli.recover.journal import Journal, write_journal
from matriarch.decide.recover.steps import Action, Plan, RecoveryStep
from tests.apiserver.backup_world import SYSTEM
from tests.insights.health.cli import matriarch
from tests.specs.api_manifests import REPLICA, manifest


@pytest.fixture
async def run(world, api_server, tmp_path):
    """Create the replica cluster `standby`, and return a function that runs a command with --dry-run."""
    await world.create_cluster("standby", replica=REPLICA)
    status = {"status": {"leadership": {"mode": "follow"}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "standby", status, subresource="status")
    config = json.loads(api_server.kubeconfig.read_text())
    default = config["contexts"][0]["context"]
    config["contexts"].append({"name": "second-site", "context": {**default, "namespace": world.namespace}})
    (tmp_path / "kubeconfig").write_text(json.dumps(config))

    def dry_run(*arguments, expect=0):
        options = ("--context", "second-site", "--dry-run", "--yes", *(() if expect else ("-o", "json")))
        return matriarch(*arguments, *options, expect=expect, KUBECONFIG=str(tmp_path / "kubeconfig"))

    return dry_run


def planned_steps(output):
    return [(step["action"], step["subject"]) for step in json.loads(output)["steps"]]


async def leave_unfinished_plan(world, procedure):
    plan = Plan(
        findings=(),
        steps=(RecoveryStep(Action.PROMOTE_SITE, "earlier"),),
        serving_cluster="standby",
        since=datetime.now(UTC),
    )
    await write_journal(
        world.kube, world.namespace, Journal(cluster="standby", procedure=procedure, arguments={}, plan=plan)
    )


@pytest.mark.parametrize("command", [("site", "failover", "standby"), ("recover", "standby", "--scenario", "site")])
async def test_start_over_plans_again_and_a_dry_run_changes_nothing(world, run, command):
    async def objects():
        return [await world.kube.list(kind, world.namespace) for kind in ("DatabaseCluster", "ConfigMap")]

    await leave_unfinished_plan(world, "site")
    before = await objects()
    assert planned_steps(run(*command)) == [(Action.PROMOTE_SITE, "earlier")]
    assert planned_steps(run(*command, "--start-over")) == [(Action.PROMOTE_SITE, "standby")]
    assert await objects() == before


async def test_a_failover_is_refused_while_the_named_cluster_accepts_writes(world, run):
    await world.create_cluster("orders")
    assert "[SourceAlive]" in run("site", "failover", "standby", "--from", "orders", expect=1)


async def test_a_failover_fences_the_cluster_in_the_named_namespace(world, run, kubectl):
    await world.create_cluster("orders")  # an unrelated cluster of the same name, which accepts writes
    first_site = f"{world.namespace}-first"
    kubectl.run("create", "namespace", first_site)
    spec = manifest("DatabaseCluster", {"replica": {**REPLICA, "enabled": False}})["spec"]
    await world.create("DatabaseCluster", "orders", spec, metadata={"namespace": first_site})
    try:
        status = {"status": {"systemIdentifier": SYSTEM}}
        await world.kube.patch("DatabaseCluster", first_site, "orders", status, subresource="status")
        planned = run("site", "failover", "standby", "--from", "orders", "--from-namespace", first_site)
    finally:
        await world.kube.delete("DatabaseCluster", first_site, "orders")
    assert planned_steps(planned) == [(Action.FENCE_SITE, "orders"), (Action.PROMOTE_SITE, "standby")]


async def test_a_switchover_from_another_cluster_needs_start_over_and_is_checked_again(world, run):
    await world.create_cluster("orders")
    await leave_unfinished_plan(world, "switchover")
    command = ("site", "switchover", "standby", "--from", "orders")
    assert "[RecoveryUnfinished]" in run(*command, expect=1)
    assert "[SourceNotPrepared]" in run(*command, "--start-over", expect=1)
    assert "[SourceUnavailable]" in run(*command, "--start-over", "--from-namespace", "empty", expect=1)
