"""The Job handlers of a major upgrade. `jobs/kinds.py` names them."""

from __future__ import annotations

from pathlib import Path

from matriarch.backup.postgresql.drill import checks
from matriarch.backup.postgresql.drill.run import open_backup
from matriarch.backup.postgresql.drill.server import temporary_server
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.recovery.replay import restore_files
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.recovery.volume import locked
from matriarch.common.cancellation import in_thread
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.upgrade_spec import UpgradeTask
from matriarch.major_upgrade import contents
from matriarch.major_upgrade.pg_upgrade import upgrade_copy
from matriarch.major_upgrade.servers import private_server, running
from matriarch.major_upgrade.volume import upgrade_volume
from matriarch.sql.server import Server


async def check(job: Job, task: UpgradeTask) -> Result:
    """Compare the running primary with an empty server of the new version. Changes nothing."""
    assert job.spec.server is not None
    async with private_server(task.target) as new:
        await new.create()
        async with running(new) as server:
            target = await contents.read_capabilities(server)
    source_contents = await contents.read_contents(Server.from_spec(job.spec.server, job.spec.server.hosts[0]))
    contents.require_upgradable(source_contents, target)
    return job.completed(
        f"PostgreSQL {task.target} has every extension.",
        warnings=tuple(contents.security_warnings(source_contents, target)),
    )


async def rehearse(job: Job, task: UpgradeTask) -> Result:
    """Restore a physical backup, upgrade it, and check the result with pg_amcheck."""
    assert task.copy is not None
    source = RecoverySource.of_job(job, task.copy.folder, allow_unencrypted=task.copy.allow_unencrypted)
    async with temporary_server(source.folder) as restored, temporary_server(source.folder) as upgraded:
        plan = RecoveryPlan(await open_backup(job.store, job.keys, task.copy), LATEST, None, None)
        await restore_files(source, plan, restored, temporary=True)
        await restored.start()
        await in_thread(restored.stop)
        warnings = await upgrade_copy(restored.data, task.source, upgraded.data, task.target)
        await upgraded.start()
        await checks.amcheck(upgraded, task.copy.amcheck, job.stop)
    return job.completed(
        f"A copy of {task.copy.backup} was upgraded, and pg_amcheck found no fault.", warnings=tuple(warnings)
    )


async def upgrade(job: Job, task: UpgradeTask) -> Result:
    """Put the upgraded data next to the stopped primary's data."""
    async with locked(Path(task.volume)):
        warnings = await upgrade_volume(task, job.spec.cluster.system_identifier)
    return job.completed(f"The data was upgraded to PostgreSQL {task.target}.", warnings=tuple(warnings))
