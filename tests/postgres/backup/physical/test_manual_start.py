"""The documented command starts a restored backup of a cluster's instance elsewhere, as another user."""

from __future__ import annotations

import shutil
import signal
import stat
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from dev.containers.rootfs import Rootfs
from matriarch.agent.postgres import processes
from matriarch.backup.postgresql.basebackup import backup
from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest
from matriarch.postgres.config.preload import GATE_LIBRARY, SYNC_WAIT
from matriarch.postgres.standby_names import UNSATISFIABLE
from matriarch.sql.server import Server
from tests.postgres.backup.bed import CLUSTER, KEY, local_store
from tests.postgres.backup.commands import matriarch, run_decryptor
from tests.postgres.pgbox import _ENTER, POSTGRES_VERSION, Box

OTHER_UID = 4321
STANDALONE_SETTINGS = {
    "shared_preload_libraries": "",
    "synchronous_standby_names": "",
    "archive_mode": "off",
    "max_wal_senders": "0",
    "max_logical_replication_workers": "0",
    "listen_addresses": "",
    "unix_socket_permissions": "0700",
    "ssl": "off",
}


@pytest.fixture
def postgres_as_other_user(pg_rootfs: Rootfs, tools: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run `postgres` as a user that neither the image nor the agent's rules know."""
    file = tmp_path / "bin" / "postgres"
    file.parent.mkdir()
    program = f"/usr/lib/postgresql/{POSTGRES_VERSION}/bin/postgres"
    enter = _ENTER.format(python=sys.executable, root=str(pg_rootfs.path), program=program)
    file.write_text(enter.replace('f"999 ', f'f"{OTHER_UID} '))
    file.chmod(file.stat().st_mode | stat.S_IXUSR)
    monkeypatch.setenv("PATH", str(file.parent), prepend=":")


async def back_up_member(box: Box, folder: Path) -> None:
    """Back up a primary with all of the agent's settings, then delete the outside files that they refer to."""
    member = await box.primary(preload=(SYNC_WAIT, GATE_LIBRARY, "pg_stat_statements"), archive="on")
    await member.sql("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
    await member.server.quorum.set_standby_names(UNSATISFIABLE)
    await member.server.lifecycle.configure(
        replace(member.settings, standby_names=UNSATISFIABLE, read_only=True, delay=3600)
    )
    url = f"postgresql://postgres@/postgres?host={member.paths.socket_dir}&port={box.port}"
    request = PhysicalBackupRequest(
        store=local_store(folder), server=Server.from_url(url), pgdata=member.paths.pgdata, cluster=CLUSTER, key=KEY
    )
    await backup.backup(request)
    await member.server.close()
    member.kill()
    shutil.rmtree(member.paths.volume.parent)
    box.members.remove(member)


@pytest.mark.timeout(300)
async def test_backup_of_a_managed_server_starts_without_the_agent(
    box: Box, postgres_as_other_user: None, short_folder: Path, tmp_path: Path
) -> None:
    store = tmp_path / "store"
    await back_up_member(box, store)
    restore_with_decryptor_and_cli(store, short_folder)


def restore_with_decryptor_and_cli(store: Path, folder: Path) -> None:
    (folder / "key").write_bytes(KEY.secret)
    run_decryptor("backup", folder / "key", store, folder / "by-reader")
    matriarch("restore", "--store", str(store), "--to-directory", str(folder / "by-command"))
    for data in (folder / "by-reader", folder / "by-command"):
        for number in (1, 2):  # the second start shows that the settings outlast the recovery
            process = start(data)
            try:
                assert query_output(data, "SELECT count(*), sum(id) FROM orders", "app") == "1000|500500"
                query_output(data, f"CREATE TABLE written_{number} AS SELECT 1 AS n", "app")
                assert {name: query_output(data, f"SHOW {name}") for name in STANDALONE_SETTINGS} == STANDALONE_SETTINGS
                assert not processes.has_loaded(process.pid, SYNC_WAIT)
                assert stat.S_IMODE((data / ".s.PGSQL.5432").stat().st_mode) == 0o700
            finally:
                process.send_signal(signal.SIGINT)
                process.wait(60)


def start(data: Path) -> subprocess.Popen[bytes]:
    """Run `postgres -D data`, and wait until it accepts writes."""
    with data.with_suffix(".log").open("ab") as log:
        process = subprocess.Popen(["postgres", "-D", str(data)], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    for _ in range(150):
        result = psql(data, "SELECT pg_is_in_recovery()")
        if result.stdout.strip() == "f":
            return process
        try:
            process.wait(0.2)
        except subprocess.TimeoutExpired:
            continue
        break
    process.kill()
    raise AssertionError(data.with_suffix(".log").read_text()[-3000:])


def query_output(data: Path, query: str, database: str = "postgres") -> str:
    result = psql(data, query, database)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def psql(data: Path, query: str, database: str = "postgres") -> subprocess.CompletedProcess[str]:
    args = ["psql", "-XAtq", "-h", str(data), "-U", "postgres", "-d", database, "-c", query]
    return subprocess.run(args, capture_output=True, text=True, check=False, timeout=30)
