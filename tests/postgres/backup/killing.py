"""Send SIGKILL at random times, and check that every complete backup on a real S3 server is intact.

    python -m tests.postgres.backup.killing --kills 200 --folder /tmp/kills

A run resumes where an earlier run in the same folder ended. It kills physical backup Jobs and logical ones of both
formats at a random point of their usual duration, and the archiver of a busy server.

After each kill, the objects of every manifest must verify to the last byte, every backup that a Job reported must
exist, and every WAL file that PostgreSQL marks as archived must be in the store. Periodically, all backups are
restored, started and compared. Half of the killed Jobs are retried, as Kubernetes would do, and must then succeed.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from dev.containers import rootfs
from dev.host import PROJECT
from dev.servers import s3 as s3_server
from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.load import loader
from matriarch.backup.postgresql.recovery import unpacking
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.result import Result
from matriarch.jobs.spec import BackupTask, JobSpec
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import catalog, manifest_reader, names
from matriarch.repository.names import BackupName
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import Archiver, archived_wal_files, configure_archiving, wait_until
from tests.postgres.backup.bed import CLUSTER, KEY, Postgres, install_tools, job_environment, restore_backup, s3_spec
from tests.postgres.backup.physbed import physical_restore, start_restored_server
from tests.postgres.pgbox import POSTGRES_VERSION

KEPT = 6  # complete backups to keep; older ones are deleted, as by retention
KILLS_PER_ROUND = 20  # kills between two restores of all backups
VICTIM_WEIGHTS = {"logical": 3, "directory": 3, "physical": 4, "archiver": 2}


@dataclass
class BackupEnvironment:
    """An archiving server under write load, its store, and the results of the checks so far."""

    place: Path
    server: Postgres
    store_spec: StoreSpec
    archiver: Archiver
    rng: random.Random
    verified: set[str] = field(default_factory=set)
    compared: set[str] = field(default_factory=set)
    reported: set[str] = field(default_factory=set)
    durations: dict[str, float] = field(default_factory=dict)
    counts: Counter[str] = field(default_factory=Counter)

    @property
    def store(self) -> Store:
        return open_store(self.store_spec)

    def spec(self, method: str, name: BackupName) -> JobSpec:
        suffix = ".sql.gz.enc" if method == "logical" else ""
        task = BackupTask(name=f"{name}{suffix}")
        if method == "logical":
            task = replace(task, databases=("small",))
        elif method == "directory":
            task = replace(task, databases=("small",), form="directory", jobs=2)
        else:
            task = replace(task, method="physical", pgdata=str(self.server.folder / "data"))
        server = ServerSpec(hosts=(str(self.server.folder),), tls=None, user="postgres")
        return JobSpec(task="backup", cluster=CLUSTER, store=self.store_spec, keys=("k",), server=server, backup=task)

    def job(self, spec: JobSpec) -> subprocess.Popen[bytes]:
        folder = self.place / "job"
        folder.mkdir(exist_ok=True)
        (folder / "termination-log").unlink(missing_ok=True)
        with (folder / "stderr").open("wb") as errors:
            return subprocess.Popen(
                [sys.executable, "-m", "matriarch.backup.job"],
                env=dict(job_environment(spec, folder)),
                stdout=subprocess.DEVNULL,
                stderr=errors,
            )

    def result(self) -> Result | None:
        try:
            return Result.from_json((self.place / "job" / "termination-log").read_text())
        except (FileNotFoundError, ValueError):
            return None

    def run_to_completion(self, spec: JobSpec) -> None:
        began = time.monotonic()
        code = self.job(spec).wait(240)
        result = self.result()
        assert code == 0, (code, result, (self.place / "job" / "stderr").read_text()[-3000:])
        assert result is not None
        assert result.backup is not None
        self.reported.add(result.backup.id)
        assert spec.backup is not None
        method = "directory" if spec.backup.form == "directory" else spec.backup.method
        self.durations[method] = time.monotonic() - began


def assert_store_intact(bed: BackupEnvironment) -> None:
    """Assert that all complete backups and all archived WAL files are intact in the store."""
    store = bed.store
    store_catalog = catalog.read_catalog(store)
    assert store_catalog.broken == (), [str(b.error) for b in store_catalog.broken]
    for manifest in store_catalog.manifests:
        assert catalog.is_complete(store, manifest), f"{manifest.body.name} has a manifest but is incomplete"
        if manifest.sha256 not in bed.verified:
            opened = manifest_reader.find_trusted(store, manifest.body.id, (KEY,), False, manifest.body.kind)
            if manifest.body.kind == "logical":
                loader.check_object(store, opened, ProgressTracker(), StopFlag())
            else:
                unpacking.verify(store, opened, ProgressTracker(), StopFlag())
            bed.verified.add(manifest.sha256)
            bed.counts[f"{manifest.body.kind} verified"] += 1
    missing = bed.reported - {m.body.id for m in store_catalog.manifests}
    assert not missing, f"{missing} was reported as complete and is not there"
    repository = bed.archiver.repository()
    for text in sorted(archived_wal_files(bed.server) - bed.compared):
        name = parse(text)
        assert name is not None
        written = (bed.server.folder / "data" / "pg_wal" / text).read_bytes()
        assert repository.get(name) == written, f"{text} counts as archived and is not in the store as it was written"
        bed.compared.add(text)
        bed.counts["WAL files compared"] += 1


def restore_all(bed: BackupEnvironment) -> None:
    """Start every physical backup, load every logical one, and check their rows."""
    for manifest in catalog.read_catalog(bed.store).manifests:
        folder = Path(tempfile.mkdtemp(prefix="r", dir=bed.place))
        try:
            if manifest.body.kind == "physical":
                physical_restore(bed.store, folder / "data", backup=manifest.body.id)
                server = start_restored_server(folder)
            else:
                server = Postgres(folder / "p").create()
                restore_backup(bed.store, server, backup=manifest.body.id)
            try:
                assert server.sql("SELECT count(*), sum(i) FROM t", database="small") == [(5000, 12502500)]
                if manifest.body.kind == "physical":
                    ids = [r[0] for r in server.sql("SELECT id FROM ledger ORDER BY id")]
                    assert ids == list(range(1, len(ids) + 1)), "the ledger has a hole"
            finally:
                server.stop(signal.SIGQUIT)
        finally:
            shutil.rmtree(folder, ignore_errors=True)
        bed.counts[f"{manifest.body.kind} restored"] += 1


def kill_a_job(bed: BackupEnvironment, method: str) -> None:
    name = BackupName(datetime.now(UTC), names.new_id())
    spec = bed.spec(method, name)
    process = bed.job(spec)
    time.sleep(bed.rng.uniform(0.02, 1.1) * bed.durations[method])
    finished = process.poll() is not None
    process.send_signal(signal.SIGKILL)
    process.wait(30)
    result = bed.result()
    outcome = "was done before" if finished else "killed"
    bed.counts[f"{method} {outcome}"] += 1
    assert_store_intact(bed)
    stored_ids = {m.body.id for m in catalog.read_catalog(bed.store).manifests}
    own_ids = {i for i in stored_ids if i.startswith(name.id)}
    if result is not None and result.ok:
        assert result.backup is not None
        assert result.backup.id in stored_ids, "a Job reported Completed without a manifest"
    if own_ids and not finished:
        bed.counts[f"{method} killed after its manifest"] += 1
    if bed.rng.random() < 0.5:
        bed.run_to_completion(spec)
        ids_after_retry = {
            m.body.id for m in catalog.read_catalog(bed.store).manifests if m.body.id.startswith(name.id)
        }
        assert len(ids_after_retry) == 1, f"the second attempt of one Job left {ids_after_retry}"
        assert not own_ids or ids_after_retry == own_ids, "a second attempt made another backup beside the finished one"
        assert_store_intact(bed)
    prune(bed)


def kill_the_archiver(bed: BackupEnvironment) -> None:
    time.sleep(bed.rng.uniform(0.02, 1.0))
    bed.archiver.stop(signal.SIGKILL)
    bed.counts["archiver killed"] += 1
    assert_store_intact(bed)
    bed.archiver.start()


def prune(bed: BackupEnvironment) -> None:
    for manifest in catalog.read_catalog(bed.store).manifests[KEPT:]:
        catalog.delete_backup(bed.store, manifest)
        bed.reported.discard(manifest.body.id)


@contextlib.contextmanager
def background_writes(server: Postgres) -> Iterator[None]:
    """Keep writing rows and switching segments, slowly enough not to overload the machine."""
    stopped = threading.Event()

    def write() -> None:
        number = 0
        while not stopped.wait(0.3):
            number += 1
            server.sql(f"INSERT INTO ledger SELECT coalesce(max(id), 0) + 1, repeat('x', 500) FROM ledger -- {number}")
            if number % 5 == 0:
                server.sql("SELECT pg_switch_wal()")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


@contextlib.contextmanager
def backup_environment(place: Path, s3server: S3Server, seed: int) -> Iterator[BackupEnvironment]:
    """Set up the test bed. `place` must be short enough for sockets, and the image's programs must be on PATH."""
    store = StoreSpec(s3=s3_spec(s3server, "backups", place / "credentials", prefix=f"kills-{seed}"))
    server = Postgres(place / "p").create()
    server.sql("CREATE DATABASE small", "CREATE TABLE ledger (id bigint PRIMARY KEY, filler text)")
    server.sql("CREATE TABLE t AS SELECT generate_series(1, 5000) AS i", database="small")
    # Large enough to get its own object in the directory format.
    server.sql(
        "CREATE TABLE wide AS SELECT i, repeat(md5(i::text), 60) AS w FROM t",
        "ALTER TABLE wide ADD PRIMARY KEY (i)",
        database="small",
    )
    server.stop()
    archiver = Archiver.create(place / "a", store, server.folder / "data")
    configure_archiving(server, archiver, "wal_keep_size = 2GB")
    archiver.start()
    server.start()
    bed = BackupEnvironment(place, server, store, archiver, random.Random(seed))
    try:
        with background_writes(server):
            for method in ("logical", "directory", "physical"):
                bed.run_to_completion(bed.spec(method, BackupName(datetime.now(UTC), names.new_id())))
            assert_store_intact(bed)
            yield bed
            wait_until(lambda: archived_wal_files(server), "something is archived")
    finally:
        server.stop(signal.SIGQUIT)
        archiver.stop()


def kill_random_process(bed: BackupEnvironment) -> None:
    """Kill the archiver or one kind of backup Job."""
    victim = bed.rng.choices(list(VICTIM_WEIGHTS), weights=VICTIM_WEIGHTS.values())[0]
    if victim == "archiver":
        kill_the_archiver(bed)
    else:
        kill_a_job(bed, victim)


def _run(kills: int, folder: Path, seed: int, minutes: float) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    state = folder / "kills.jsonl"
    earlier_rounds = [json.loads(line) for line in state.read_text().splitlines()] if state.exists() else []
    remaining = kills - sum(r["kills"] for r in earlier_rounds)
    if remaining <= 0:
        print(f"{kills} kills are already recorded in {state}: delete it to start again", file=sys.stderr, flush=True)
    deadline = time.monotonic() + minutes * 60
    with tempfile.TemporaryDirectory(prefix="k", dir="/tmp", ignore_cleanup_errors=True) as short:
        place = Path(short)
        (place / "bin").mkdir()
        install_tools(rootfs.ensure(POSTGRES_VERSION).path, place / "bin")
        os.environ["PATH"] = f"{place / 'bin'}:{os.environ['PATH']}"
        with s3_server.temporary(folder / "s3") as s3server:
            with contextlib.suppress(Exception):  # an earlier run may have created it
                s3server.make_bucket("backups")
            # Each round gets a new server, so that nothing piles up.
            while remaining > 0 and time.monotonic() < deadline:
                round_folder = place / f"{remaining}"
                round_folder.mkdir()
                with backup_environment(round_folder, s3server, seed + remaining) as bed:
                    number = 0
                    while number < min(remaining, KILLS_PER_ROUND) and time.monotonic() < deadline:
                        kill_random_process(bed)
                        number += 1
                        print(f"{kills - remaining + number}/{kills} {dict(bed.counts)}", flush=True)
                    restore_all(bed)
                with state.open("a") as file:
                    file.write(json.dumps({"kills": number, "seed": seed + remaining, **bed.counts}) + "\n")
                remaining -= number
                shutil.rmtree(round_folder, ignore_errors=True)
    _print_totals(state)


def _print_totals(state: Path) -> None:
    total: Counter[str] = Counter()
    for line in state.read_text().splitlines():
        total.update({k: v for k, v in json.loads(line).items() if k != "seed"})
    print(json.dumps(dict(total)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--folder", type=Path, default=PROJECT / "build" / "kills")
    parser.add_argument("--seed", type=int, default=random.randrange(1, 1 << 30))
    parser.add_argument("--minutes", type=float, default=1e9, help="stop after this time; a later run resumes")
    args = parser.parse_args()
    _run(args.kills, args.folder, args.seed, args.minutes)


if __name__ == "__main__":
    main()
