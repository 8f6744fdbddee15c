"""Compare a store of one day with one of a year, through S3 with a delay for each request.

    python -m bench.backups.aged_store [--backups 8760] [--segments 1000000] [--latency 30] [--only STEP...]

Both stores end with the same real backup and WAL; see `tests/support/aged_store.py`. Each step is the product's own
process, as a Job or a user starts it. Memory is the peak resident set of its largest process. The last line is JSON.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

from bench.common.commandline import positive
from dev.containers import rootfs
from matriarch.backup.postgresql.wal_archive.expire import MARK
from matriarch.jobs.kinds import kind_of
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.spec import JobSpec, MaintenanceTask, RecoverTask, RecoveryTarget, VerifyTask
from matriarch.repository.spec import ClusterIdentity, ExpectedStore, Retention, S3Store, StoreSpec
from tests.postgres.archive.archivebed import KEY
from tests.postgres.archive.volumes import UID, inspect_volume, volume_in
from tests.postgres.backup.bed import install_tools
from tests.support.aged_server import MARKS, back_up_old_server
from tests.support.aged_store import AgedStore
from tests.support.s3_front import S3Front, serving

STEPS = ("search", "check", "recover", "restore", "backups", "retention", "expiry")
FOLDER = "prod/orders-1"
LATEST = RecoveryTarget(kind="latest")
_COMMAND = "from matriarch.cli.main import main; main()"
_TIMEOUT = 1800  # seconds for one step
# A child inherits its parent's peak memory, so a small process starts each step and reports its usage.
_LAUNCHER = f"""
import resource, subprocess, sys
code = subprocess.call(sys.argv[1:], timeout={_TIMEOUT})
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_maxrss, usage.ru_utime + usage.ru_stime, file=sys.stderr)
sys.exit(code)
"""


@dataclass(frozen=True, slots=True)
class Cost:
    seconds: float
    cpu_seconds: float
    mebibytes: int
    requests: int
    load: float


@dataclass
class Steps:
    """Each step checks its result, and leaves its cost in `cost`."""

    store: AgedStore
    server: S3Front
    folder: Path
    key_folder: str
    cost: Cost | None = None

    def search(self) -> None:
        result = self._job(PredecessorTask(action="search", database="postgres", key_secret="key"), prefix="")
        (candidate,) = result["predecessor"]["candidates"]
        assert candidate["method"] == "physical", candidate

    def check(self) -> None:
        self._job(VerifyTask(method="physical", moment=LATEST))

    def recover(self) -> None:
        volume = volume_in(self.folder)
        self._job(
            RecoverTask(backup=self.store.manifests[-1].body.name, restore_id=UID, volume=str(volume), moment=LATEST)
        )
        assert inspect_volume(volume)[0] == MARKS

    def restore(self) -> None:
        result = self._command("restore", "--to-directory", str(volume_in(self.folder)), "--wal-archive")
        assert result["id"] == self.store.manifests[-1].body.id

    def backups(self) -> None:
        result = self._command("backups")
        assert len(result["backups"]) == len(self.store.manifests)
        assert len(result["recovery"]["windows"]) == 1

    def retention(self) -> None:
        result = self._job(Retention(days=30, grace_hours=0, expected=ExpectedStore()))
        assert not result.get("warnings"), result
        print(f"  {result['message']}")

    def expiry(self) -> None:
        self.store.put(MARK, b'{"before": "FFFFFFFF/0"}', age=timedelta(hours=2))
        result = self._job(MaintenanceTask(wal=True, delete=True, window_days=7, expected=ExpectedStore()))
        assert not result["tend"]["wal"].get("frozen"), result
        print(f"  {result['message']}")

    def _job(self, task: object, prefix: str = FOLDER) -> Any:
        kind = kind_of(task)
        bucket = S3Store(bucket="aged", prefix=prefix, endpoint=self.server.endpoint, credentials="")
        cluster = ClusterIdentity(namespace="prod", name="orders", uid="new")
        payload: dict[str, Any] = {kind.task: task}
        spec = JobSpec(task=kind.task, cluster=cluster, store=StoreSpec(s3=bucket), keys=("k",), **payload)
        return self._run("-m", "matriarch.backup.job", MATRIARCH_JOB=spec.to_json())

    def _command(self, *arguments: str) -> Any:
        store = ("--store", f"s3://aged/{FOLDER}", "--endpoint", self.server.endpoint)
        return self._run("-c", _COMMAND, *arguments, *store, "--key-file", f"{self.key_folder}/k", "-o", "json")

    def _run(self, *arguments: str, **variables: str) -> Any:
        environment = (
            os.environ
            | variables
            | {
                "AWS_ACCESS_KEY_ID": "unused",
                "AWS_SECRET_ACCESS_KEY": "unused",
                "AWS_EC2_METADATA_DISABLED": "true",
                "MATRIARCH_KEY_FOLDER": self.key_folder,
                "MATRIARCH_TERMINATION_LOG": os.devnull,
            }
        )
        command = [sys.executable, "-c", _LAUNCHER, sys.executable, *arguments]
        self.server.requests.clear()
        began = time.monotonic()
        result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout[-2000:] + result.stderr[-2000:]
        kibibytes, cpu = result.stderr.split()[-2:]
        self.cost = Cost(
            seconds=round(time.monotonic() - began, 1),
            cpu_seconds=round(float(cpu), 1),
            mebibytes=int(kibibytes) >> 10,
            requests=len(self.server.requests),
            load=round(os.getloadavg()[0], 1),
        )
        return json.loads(result.stdout)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--backups", type=positive, default=8760, help="hourly backups in the older store")
    parser.add_argument("--segments", type=positive, default=1_000_000, help="WAL segments in the older store")
    parser.add_argument("--latency", type=positive, default=30, help="milliseconds for each request")
    parser.add_argument("--only", nargs="+", choices=STEPS, default=STEPS)
    args = parser.parse_args()
    results = {}
    with tempfile.TemporaryDirectory(prefix="aged-", dir="/tmp") as temporary:
        folder = Path(temporary)
        install_tools(rootfs.ensure().path, folder)
        os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"
        archiver = back_up_old_server(folder)
        for age, backups in (("day", 24), ("aged", args.backups)):
            store = AgedStore(archiver.store, KEY, backups=backups, segments=args.segments * backups // args.backups)
            with serving(store, FOLDER, args.latency / 1000) as server:
                steps = Steps(store, server, folder, archiver.config.key_folder)
                for step in args.only:
                    getattr(steps, step)()
                    assert steps.cost is not None
                    results[f"{age} {step}"] = asdict(steps.cost)
                    print(f"{age} {step}: {steps.cost}", flush=True)
    print(json.dumps(results))


if __name__ == "__main__":
    main()
