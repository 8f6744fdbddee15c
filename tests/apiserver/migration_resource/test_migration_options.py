"""The check, the rehearsal and the deploy of a Migration all run with the options of its spec."""

from dataclasses import replace

from matriarch.jobs.migration_spec import MigrationResult
from tests.apiserver.backup_world import task_of
from tests.apiserver.migration_resource.driver import migration_result, reconcile_until, start_migration


async def test_every_job_gets_the_options(world):
    await start_migration(
        world,
        rehearse=True,
        databaseSchema="billing",
        allowDestructive=["2_drop"],
        allowMissing=True,
        lockTimeoutSeconds=3,
        statementTimeoutSeconds=40,
    )
    await reconcile_until(world, "UpToDate", migration_result(0))
    tasks = [step for spec in map(task_of, await world.jobs()) if (step := spec.migrate or spec.rehearse)]
    assert len(tasks) == 3
    for options in (step.options for step in tasks):
        assert (options.schema, options.allow_destructive, options.allow_missing) == ("billing", ("2_drop",), True)
        assert (options.lock_timeout, options.statement_timeout) == (3, 40)


async def test_the_rehearsal_overrules_the_scan_and_passes_on_what_it_verified(world):
    await start_migration(world, allowDestructive=["2_drop:item.note"])
    rehearsal = replace(migration_result(2), migration=MigrationResult(verified_lossless=("2_drop:moved",)))
    check = migration_result(2, "DestructiveMigration", harmless=False)
    await reconcile_until(world, "UpToDate", migration_result(0), check=check, rehearsal=rehearsal)
    tasks = {spec.migrate.action: spec.migrate for spec in map(task_of, await world.jobs()) if spec.migrate}
    assert tasks["deploy"].options.allow_destructive == ("2_drop:item.note", "2_drop:moved")


async def test_rehearsal_gets_its_volume_and_memory(world):
    rehearsal = {"storage": {"size": "7Gi", "storageClassName": "fast"}, "resources": {"limits": {"memory": "3Gi"}}}
    await start_migration(world, rehearse=True, rehearsal=rehearsal)
    await reconcile_until(world, "Deploying")
    (job,) = await world.jobs("rehearse")
    (volume,) = (volume for volume in job["spec"]["template"]["spec"]["volumes"] if "ephemeral" in volume)
    claim = volume["ephemeral"]["volumeClaimTemplate"]["spec"]
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "7Gi")
    assert job["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"] == "3Gi"
