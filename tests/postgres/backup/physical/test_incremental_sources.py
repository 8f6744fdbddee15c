"""Incremental backups from standbys and from diverged servers, after kills, with the Job's role and with the CLI."""

from __future__ import annotations

import json
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from matriarch.agent.postgres.bootstrap import _BACKUP_FUNCTIONS
from matriarch.repository import catalog, expire
from matriarch.repository.inventory import read_inventory
from matriarch.repository.spec import Retention
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, ROLES, Postgres, local_store
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.incrbed import assert_checksums_valid, incremental_backup, logged_content, set_summarize_wal
from tests.postgres.backup.physbed import amcheck, physical_restore, start_restored_server
from tests.postgres.backup.timing import wait_for

pytestmark = pytest.mark.usefixtures("reader")


@pytest.fixture
def primary(tools: Path, workdir: Path) -> Iterator[Postgres]:
    server = Postgres(workdir / f"p{time.monotonic_ns() % 10**9}")
    try:
        server.create()
        set_summarize_wal(server)
        server.sql("CHECKPOINT", "CREATE TABLE t AS SELECT g AS id, md5(g::text) FROM generate_series(1, 20000) g")
        yield server
    finally:
        server.stop()


def assert_restore_matches(server: Postgres, store: object, folder: Path) -> None:
    """Restore the newest backup, and assert that it has the server's content."""
    physical_restore(store, folder / "data")  # type: ignore[arg-type]  # a store
    restored = start_restored_server(folder)
    try:
        assert logged_content(restored) == logged_content(server)
        amcheck(restored)
    finally:
        restored.stop()
    assert_checksums_valid(folder / "data")


def test_chain_continues_across_standbys_and_a_promotion(primary: Postgres, workdir: Path, tmp_path: Path) -> None:
    store = local_store(tmp_path / "store")
    place = workdir / f"s{time.monotonic_ns() % 10**9}"
    standby = primary.clone(place / "a")
    late = primary.clone(place / "b")
    try:
        incremental_backup(store, primary)
        primary.sql("UPDATE t SET md5 = 'one' WHERE id % 100 = 1", "CHECKPOINT")
        wait_for(standby, primary)
        opened, lineage = incremental_backup(store, standby)
        assert (opened.body.origin.source, lineage.type, lineage.because) == ("standby", "incremental", None)
        # Nothing was written since: the standby's last checkpoint is the same, and lies before the parent's end.
        idle, lineage = incremental_backup(store, standby)
        assert (lineage.type, lineage.increments) == ("incremental", 2)
        assert idle.body.physical is not None
        assert opened.body.physical is not None
        assert idle.body.physical.start_lsn == opened.body.physical.start_lsn
        # A standby cannot use a parent that it has not replayed up to.
        late.sql("SELECT pg_wal_replay_pause()")
        primary.sql("UPDATE t SET md5 = 'two' WHERE id % 100 = 2", "CHECKPOINT")
        wait_for(standby, primary)
        standby_backup, _ = incremental_backup(store, standby)
        _, lineage = incremental_backup(store, late)
        assert lineage.parent != standby_backup.body.id
        expire.delete(store, ["latest"], [KEY], allow_last_good=True)
        # The promoted standby continues the chain. The old primary cannot build on the new timeline.
        standby.sql("SELECT pg_promote(true, 60)", "CHECKPOINT")
        standby.sql("UPDATE t SET md5 = 'three' WHERE id % 100 = 3")
        primary.sql("UPDATE t SET md5 = 'lost' WHERE id % 100 = 4")
        opened, lineage = incremental_backup(store, standby)
        assert opened.body.physical is not None
        assert (opened.body.physical.timeline, lineage.type, lineage.increments) == (2, "incremental", 4)
        assert_restore_matches(standby, store, place / "r")
        _, lineage = incremental_backup(store, primary)
        assert lineage.parent != opened.body.id
        assert lineage.type == "incremental"  # its parent is the last backup before the fork
        assert_restore_matches(primary, store, place / "q")
    finally:
        standby.stop()
        late.stop()


def test_rolled_back_server_is_backed_up_in_full(primary: Postgres, workdir: Path, tmp_path: Path) -> None:
    """A restored volume snapshot has the same system and timeline, but writes different WAL at the same LSNs."""
    store = local_store(tmp_path / "store")
    data = primary.folder / "data"
    snapshot = tmp_path / "snapshot"
    primary.stop()
    shutil.copytree(data, snapshot)
    primary.start()
    primary.sql("UPDATE t SET md5 = 'of a time that is gone' WHERE id % 3 = 0", "CHECKPOINT")
    incremental_backup(store, primary)
    primary.stop()
    shutil.rmtree(data)
    shutil.copytree(snapshot, data)
    primary.start()
    for number in range(6):
        primary.sql(f"UPDATE t SET md5 = 'after {number}' WHERE id % 3 = 1", "CHECKPOINT")
    _, lineage = incremental_backup(store, primary)
    assert (lineage.type, lineage.parent) == ("full", None)
    assert "no checkpoint at" in str(lineage.because)
    assert_restore_matches(primary, store, workdir / "back")


def test_rollback_is_detected_when_another_backup_began_at_the_same_lsn(
    primary: Postgres, workdir: Path, tmp_path: Path
) -> None:
    """A backup starts in a new segment, so backups of both histories can have the same start LSN."""
    store = local_store(tmp_path / "store")
    data = primary.folder / "data"
    snapshot = tmp_path / "snapshot"
    primary.sql("CHECKPOINT")
    primary.stop()
    shutil.copytree(data, snapshot)
    primary.start()
    primary.sql("UPDATE t SET md5 = 'of a time that is gone' WHERE id < 100")
    lost, _ = incremental_backup(store, primary)
    primary.stop()
    shutil.rmtree(data)
    shutil.copytree(snapshot, data)
    primary.start()
    primary.sql("UPDATE t SET md5 = 'after' WHERE id > 19900")
    other, _ = incremental_backup(local_store(tmp_path / "other"), primary)
    assert lost.body.physical is not None
    assert other.body.physical is not None
    assert other.body.physical.start_lsn == lost.body.physical.start_lsn
    primary.sql("CREATE TABLE later AS SELECT 1 AS n")
    _, lineage = incremental_backup(store, primary)
    assert_restore_matches(primary, store, workdir / f"x{time.monotonic_ns() % 10**9}")
    assert lineage.type == "full"
    assert "was rolled back" in str(lineage.because)
    primary.sql("CREATE TABLE last AS SELECT 1 AS n")
    _, lineage = incremental_backup(store, primary)
    assert lineage.type == "incremental"


def test_changes_at_wal_level_minimal_force_a_full_backup(primary: Postgres, workdir: Path, tmp_path: Path) -> None:
    """At that level, rows loaded into a table just after its truncation are in neither the WAL nor a summary."""
    store = local_store(tmp_path / "store")
    incremental_backup(store, primary)
    usual = {"wal_level": "replica", "max_wal_senders": 10, "summarize_wal": "on"}
    for settings in ({"wal_level": "minimal", "max_wal_senders": 0, "summarize_wal": "off"}, usual):
        primary.sql(*(f"ALTER SYSTEM SET {name} = {value}" for name, value in settings.items()))
        primary.stop()
        primary.start()
        primary.sql("DO $$ BEGIN TRUNCATE t; INSERT INTO t SELECT g, 'x' FROM generate_series(1, 90000) g; END $$")
    _, lineage = incremental_backup(store, primary)
    assert (lineage.type, lineage.parent) == ("full", None)
    assert_restore_matches(primary, store, workdir / "minimal")


_CHILD = """
import asyncio, sys
from pathlib import Path
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.physbed import physical_request
from matriarch.backup.postgresql.basebackup import backup
source = Postgres(Path(sys.argv[1]))
asyncio.run(backup.backup(physical_request(local_store(Path(sys.argv[2])), source, max_increments=50)))
"""


def test_random_kills_leave_chains_intact(primary: Postgres, workdir: Path, tmp_path: Path) -> None:
    """Every backup with a manifest has its whole chain, and retention deletes nothing that is needed."""
    store = local_store(tmp_path / "store")
    rng = random.Random(11)
    command = [sys.executable, "-c", _CHILD, str(primary.folder), str(tmp_path / "store")]
    environment = {**os.environ, "PYTHONPATH": "operator:."}
    began = time.monotonic()
    subprocess.run(command, env=environment, check=True)
    duration = time.monotonic() - began
    for n in range(6):
        primary.sql(f"UPDATE t SET md5 = 'n{n}' WHERE id % 10 = {n}")
        child = subprocess.Popen(command, env=environment)
        timer = threading.Timer(rng.uniform(0.4, 1.1) * duration, lambda c=child: c.send_signal(signal.SIGKILL))  # type: ignore[misc]
        timer.start()
        child.wait()
        timer.cancel()
    _, lineage = incremental_backup(store, primary, max_increments=20)  # enough even if all killed backups completed
    assert lineage.type == "incremental"
    store_catalog = catalog.read_catalog(store)
    assert store_catalog.broken == ()
    assert all(backup.is_good for backup in read_inventory(store, [KEY]).backups)
    assert expire.retain(store, [KEY], Retention(count=1), None).frozen is None
    assert_restore_matches(primary, store, workdir / f"k{time.monotonic_ns() % 10**9}")


def test_backup_role_can_take_incremental_backups(primary: Postgres, tmp_path: Path) -> None:
    """The privileges that a member's bootstrap grants are enough. No superuser is needed."""
    primary.sql(*ROLES[:4], "ALTER ROLE matriarch_backup REPLICATION", "GRANT pg_checkpoint TO matriarch_backup")
    for function in _BACKUP_FUNCTIONS:
        primary.sql(f"GRANT EXECUTE ON FUNCTION pg_catalog.{function} TO matriarch_backup")
    store = local_store(tmp_path / "store")
    role = Postgres(primary.folder)
    role.server = lambda user="postgres": Server.from_url(primary.url(user="matriarch_backup"))  # type: ignore[method-assign]
    incremental_backup(store, role)
    primary.sql("UPDATE t SET md5 = 'x' WHERE id = 1")
    _, lineage = incremental_backup(store, role)
    assert (lineage.type, lineage.because) == ("incremental", None)
    assert primary.sql(
        "SELECT has_function_privilege('matriarch_backup', 'pg_get_wal_summarizer_state()', 'EXECUTE')"
    ) == [(True,)]


def test_cli_creates_verifies_and_restores_incremental_backups(
    primary: Postgres, workdir: Path, tmp_path: Path
) -> None:
    store = str(tmp_path / "store")
    (tmp_path / "store").mkdir()
    connection_args = ["--url", primary.url(), "--store", store]
    assert "--method physical --incremental" in matriarch("backup", *connection_args, "--incremental", code=2)
    args = [
        "backup",
        *connection_args,
        "--method",
        "physical",
        "--pgdata",
        str(primary.folder / "data"),
        "--incremental",
    ]
    full = matriarch(*args).strip()
    primary.sql("UPDATE t SET md5 = 'y' WHERE id = 1")
    second = json.loads(matriarch(*args, "-o", "json"))
    assert second["physical"]["lineage"]["type"] == "incremental"
    listed = matriarch("backups", "--store", store)
    assert [line.split()[1] for line in listed.splitlines()[1:]] == ["incremental", "physical"]
    assert "is intact" in matriarch("verify", "--store", store, "--quick")
    assert "2 of 2 backups are intact" in matriarch("verify", "--store", store)
    third = json.loads(matriarch(*args, "--max-increments", "1", "-o", "json"))
    assert "which is the most" in third["physical"]["lineage"]["because"]
    matriarch("restore", "--store", store, "--backup", second["id"], "--to-directory", str(tmp_path / "d" / "data"))
    for path in (tmp_path / "store" / "manifests").glob(f"*{full.rpartition('-')[2]}*"):
        path.unlink()
    assert "which is missing" in matriarch("verify", "--store", store, "--backup", second["id"], code=1)
    environment = {**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    shown = subprocess.run(
        [sys.executable, "-m", "matriarch.cli.main", "backups", "--store", store],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert shown.returncode == 1
    assert "which is gone" in shown.stdout
