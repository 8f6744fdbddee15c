"""Point-in-time recovery (PITR) with the CLI, across a failover: to a time, a restore point and the end of WAL."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from dev.servers import azurite
from dev.servers.gcs import GcsServer
from matriarch.cli.standalone.backups.physical import wal_socket
from matriarch.settings.store_url import parse_store
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    CLIENT,
    KEY,
    RESTORED_DIR,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import physical_backup, start_restored_server

pytestmark = pytest.mark.timeout(240)
SECOND = timedelta(seconds=1)


def rows(server: Postgres) -> list[Any]:
    return [row[0] for row in server.sql("SELECT n FROM marks ORDER BY n")]


def insert(server: Postgres, numbers: range) -> None:
    """Commit each row separately, with distinct commit times."""
    for n in numbers:
        server.sql(f"INSERT INTO marks VALUES ({n})")
        time.sleep(0.02)


@pytest.mark.parametrize("kind", ["local", "gcs", "azure"])
@pytest.mark.core
def test_restore_reaches_a_time_a_restore_point_and_the_end_of_wal(
    kind: str, place: Path, tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    store_address = str(tmp_path / "store")
    if kind == "local":
        (tmp_path / "store").mkdir()
    elif kind == "azure":
        store_address = f"azure://{azurite.ACCOUNT}/backups/to-a-second"
        monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", request.getfixturevalue("azure_server").connection_string)
        monkeypatch.delenv("AZURE_STORAGE_SERVICE_ENDPOINT", raising=False)
    else:
        store_address = "gs://backups/to-a-second"
        gcs_server: GcsServer = request.getfixturevalue("gcsserver")
        monkeypatch.setenv("STORAGE_EMULATOR_HOST", gcs_server.endpoint)

    # Archive a backup, rows 0 to 11, the restore point, a failover, and rows 12 to 23.
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    store = parse_store(store_address, None)
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        backup = physical_backup(archiver.store, server)
        insert(server, range(12))
        server.sql("SELECT pg_create_restore_point('half')")
        server.stop()
        (server.folder / "data" / "standby.signal").touch()  # looks like a failover in the WAL
        server.start()
        server.sql("SELECT pg_promote()")
        insert(server, range(12, 24))
        commits = dict(server.sql("SELECT n, pg_xact_commit_timestamp(xmin) FROM marks"))
        time.sleep(1)  # The window ends at the upload time, which Azure rounds down to a second.
        server.sql("SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()

    def restore(folder: Path, *args: str, code: int = 0) -> str:
        options = ["--store", store_address, "--to-directory", str(folder / "data"), "--wal-archive"]
        # The client is in the image's file system, where it is not on the PATH of this machine.
        fetch = f"{CLIENT} --socket {wal_socket(folder / 'data')} --timeout 30 fetch %f %p"
        return matriarch("restore", *options, "--restore-command", fetch, *args, code=code)

    # A target outside the recovery window is refused, and nothing is written.
    folder = place / RESTORED_DIR
    for target_time, expected_error in (
        (datetime.now(UTC) + SECOND, "after the newest archived WAL: the recovery window is"),
        (datetime.fromisoformat(backup.body.finished) - SECOND, "the first one ended at"),
    ):
        assert expected_error in restore(folder, "--target-time", target_time.isoformat(), code=1)
        assert not folder.exists()

    # Each target inside it restores exactly the earlier rows, with `matriarch wal` serving the archive.
    first_commit = min(commits.values())
    last_commit = max(commits.values())
    target_time = first_commit + (last_commit - first_commit) * random.random()  # differs on every run
    rows_until_target = sorted(n for n, committed_at in commits.items() if committed_at <= target_time)
    for args, expected in (
        (("--target-time", f"{target_time:%Y-%m-%d %H:%M:%S.%f}+00"), rows_until_target),
        (("--target-name", "half"), list(range(12))),
        ((), list(range(24))),
    ):
        restore(folder, *args)
        fetcher = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "matriarch.cli.main",
                "wal",
                "--store",
                store_address,
                "--directory",
                str(folder / "data"),
            ],
            env={**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": KEY.secret.hex()},
        )
        restored = start_restored_server(folder)
        try:
            assert rows(restored) == expected, args
            # The restore point precedes timeline 2, but the restored server must still start timeline 3.
            assert restored.sql("SELECT timeline_id FROM pg_control_checkpoint()") == [(3,)], args
            assert restored.sql("SHOW archive_mode") == [("off",)], "a copy must not write to its source's archive"
        finally:
            restored.stop()
            fetcher.send_signal(signal.SIGINT)
            assert fetcher.wait(30) == 0
        assert sorted(p.name for p in folder.iterdir()) == ["data", "log"], "the recovery left files behind"
        shutil.rmtree(folder)
