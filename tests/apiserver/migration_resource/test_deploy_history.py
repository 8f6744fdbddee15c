"""A Migration records its deploys, and links each to the Backup before it."""

from dataclasses import replace

from matriarch.cli.kubernetes.backups import render_backups
from matriarch.jobs.migration_spec import TimingResult
from matriarch.web import responses
from tests.apiserver.migration_resource.application import RESTORING
from tests.apiserver.migration_resource.driver import migration_result, reconcile_until, start_migration


async def release(world, *names):
    check = migration_result(len(names), harmless=False)
    history = replace(check.migration.history, pending=names)
    check = replace(check, migration=replace(check.migration, history=history))
    deploy = migration_result(0)
    timings = tuple(TimingResult(name=name, milliseconds=1) for name in names)
    deploy = replace(deploy, migration=replace(deploy.migration, timings=timings))
    return await reconcile_until(world, "UpToDate", deploy, check=check)


async def test_each_deploy_keeps_its_backup(world):
    await start_migration(world, **RESTORING)
    first = (await release(world, "1_init", "2_mail"))["status"]["backup"]
    await world.kube.patch("Migration", world.namespace, "shop", {"spec": {"source": {"image": {"name": "shop:2"}}}})
    migration = await release(world, "3_bio")
    second = migration["status"]["backup"]

    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    (response,) = responses.migrations(cluster, [migration])["migrations"]
    history = [(entry["name"], entry["backup"]) for entry in response["history"]]
    assert history == [("3_bio", second), ("2_mail", first), ("1_init", first)]

    backups = await world.kube.list("Backup", world.namespace)
    links = {backup["metadata"]["name"]: responses.backup(backup)["beforeDeploy"] for backup in backups}
    for_rehearsals = {f"{first}-1": None, f"{second}-1": None}
    assert links == {first: "1_init and 1 more", second: "3_bio", **for_rehearsals}
    assert "3_bio" in render_backups(backups)


async def test_a_command_is_never_reported_as_up_to_date(world):
    await start_migration(world, tool="command", command=["true"], backup={"enabled": False})
    migration = await reconcile_until(world, "CommandSucceeded", migration_result(0))
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    response = responses.migrations(cluster, [migration])
    assert (response["upToDate"], response["migrations"][0]["state"]) == (False, "Complete")
