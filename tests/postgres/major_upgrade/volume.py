"""A data volume on which tests run servers and the upgrade Job."""

import hashlib
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

from dev.containers import rootfs
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec
from matriarch.jobs.upgrade_spec import UpgradeTask
from matriarch.repository.spec import ClusterIdentity

VOLUME = "/var/lib/matriarch"
NEW = "pgdata.restored-upgrade-1"


@dataclass
class Volume:
    image: rootfs.Rootfs
    path: Path

    def sql(self, statements, *, version=17, directory="pgdata", stop="fast", preload=""):
        """Start a server, run psql, and stop the server."""
        programs = f"/usr/lib/postgresql/{version}/bin"
        control = f"{programs}/pg_ctl -s -D {VOLUME}/{directory}"
        options = shlex.quote(
            "-k /tmp -c listen_addresses= -c wal_level=logical -c max_prepared_transactions=2 "
            f"-c cron.use_background_workers=on -c shared_preload_libraries={preload}"
        )
        script = (
            f"{control} -l /tmp/log -o {options} start || {{ cat /tmp/log; exit 1; }}; "
            f"{programs}/psql -h /tmp -XAtq -v ON_ERROR_STOP=1 2>&1 && {control} -m {stop} stop"
        )
        return self.image.run(["sh", "-c", script], stdin=statements, data=self.path).split()

    def upgrade(self, system=None):
        task = UpgradeTask(action="upgrade", upgrade_id="upgrade-1", source=17, target=18, volume=VOLUME)
        system_identifier = str(int.from_bytes((self.path / "pgdata/global/pg_control").read_bytes()[:8], "little"))
        cluster = ClusterIdentity(
            namespace="prod", name="orders", uid="1", system_identifier=system or system_identifier
        )
        environment = {"MATRIARCH_JOB": JobSpec(task="upgrade", cluster=cluster, upgrade=task).to_json()}
        command = self.image.command(["python", "-m", "matriarch.backup.job"], data=self.path, env=environment)
        before = self.digest()
        output = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=300, check=False).stdout
        assert self.digest() == before, "the old data was modified"
        assert not (self.path / "pgdata.new").exists()
        result = Result.from_json(output.splitlines()[-1])
        assert (self.path / NEW).exists() == result.ok, result
        return result

    def digest(self):
        files = (path for path in (self.path / "pgdata").rglob("*") if path.is_file())
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}
