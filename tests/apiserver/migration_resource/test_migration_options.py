"""The check, the rehearsal and the deploy of a Migration all run with the options of its spec."""

from tests.apiserver.backup_world import task
from tests.apiserver.migration_resource.driver import drive, result, start


async def test_every_job_gets_the_options(world):
    await start(
        world,
        rehearse=True,
        databaseSchema="billing",
        allowDestructive=["2_drop"],
        allowMissing=True,
        lockTimeoutSeconds=3,
        statementTimeoutSeconds=40,
    )
    await drive(world, "UpToDate", result(0))
    tasks = [step for spec in map(task, await world.jobs()) if (step := spec.migrate or spec.rehearse)]
    assert len(tasks) == 3
    for options in (step.options for step in tasks):
        assert (options.schema, options.allow_destructive, options.allow_missing) == ("billing", ("2_drop",), True)
        assert (options.lock_timeout, options.statement_timeout) == (3, 40)
