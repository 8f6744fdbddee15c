"""Run an archiver process beside a real PostgreSQL server, and inspect the state of both."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from matriarch.agent.postgres.status import _CANARY
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.backup.postgresql.wal_archive.flushed_wal import find_new_wal
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.decide.restore.recovery_window import IdleRecord
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import Postgres

KEY = Kek.of(bytes(range(32)))
CLUSTER = ClusterIdentity(namespace="prod", name="orders", uid="0000-1111")
CLIENT = "/usr/local/bin/matriarch-wal"
SEGMENT_NAME_LENGTH = 24  # history files have shorter names; partial segments and backup labels have longer ones

# Folders below a test's own. Each holds a Unix socket, whose path must be short.
SERVER_DIR = "p"
ARCHIVER_DIR = "a"
FETCHER_DIR = "f"
RESTORED_DIR = "r"


@dataclass
class Archiver:
    """An archiver process that `archive_command` and `restore_command` reach through its socket."""

    config: ArchiveConfig
    folder: Path
    process: subprocess.Popen[bytes] | None = None

    @classmethod
    def create(cls, folder: Path, store: StoreSpec, pgdata: Path, *, encrypted: bool = True, **kwargs: Any) -> Archiver:
        """Prepare an archiver in a new folder, without starting it. `kwargs` are further fields of its config."""
        folder.mkdir(parents=True)
        (folder / "keys").mkdir()
        (folder / "keys" / "k").write_bytes(KEY.secret)
        config = ArchiveConfig(
            cluster=CLUSTER,
            store=store,
            pgdata=str(pgdata),
            keys=("k",) if encrypted else (),
            key_folder=str(folder / "keys"),
            socket=str(folder / "s"),
            spool=str(folder / "spool"),
            leads=kwargs.pop("leads", True),
            **kwargs,
        )
        return cls(config, folder)

    def start(self) -> Archiver:
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "matriarch.backup.postgresql.wal_archive.main"],
                env={**os.environ, ENVIRONMENT: self.config.to_json(), "PYTHONPATH": "operator"},
                stdout=log,
                stderr=log,
            )
        wait_until(self.is_listening, "the archiver listens")
        return self

    def is_listening(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, self.log
        try:
            self.request("status" if self.config.mode == "archive" else "hello")
        except OSError:
            return False
        return True

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        if self.process is not None:
            self.process.send_signal(number)
            self.process.wait(30)
            self.process = None

    @property
    def log(self) -> str:
        """The end of the process's output, for failure messages."""
        return (self.folder / "log").read_text()[-4000:]

    def request(self, line: str) -> str:
        """Send one line to the archiver's socket, and return its reply."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(60)
            connection.connect(self.config.socket)
            connection.sendall(line.encode() + b"\n")
            return connection.makefile().readline().strip()

    def status(self) -> dict[str, Any]:
        report: dict[str, Any] = json.loads(self.request("status"))
        return report

    def command(self, verb: str, *options: str) -> str:
        """Return the `archive_command` for the verb "push", or the `restore_command` for "fetch"."""
        arguments = "push %p %f" if verb == "push" else "fetch %f %p"
        return " ".join((CLIENT, "--socket", self.config.socket, *options, arguments))

    @property
    def store(self) -> Store:
        return open_store(self.config.store)

    def repository(self, *, keys: tuple[Kek, ...] = (KEY,)) -> WalRepository:
        system = WalDirectory(Path(self.config.pgdata)).system_identifier()
        return WalRepository(self.store, Keyring(keys, time.time), system=system, cluster=CLUSTER)

    def fetch_mode(self, folder: Path, pgdata: Path, **kwargs: Any) -> Archiver:
        """Return an archiver that fetches WAL from the same store for a recovery."""
        folder.mkdir(parents=True)
        config = replace(
            self.config,
            pgdata=str(pgdata),
            socket=str(folder / "s"),
            spool=str(folder / "spool"),
            mode="fetch",
            **kwargs,
        )
        return Archiver(config, folder)


def configure_archiving(server: Postgres, archiver: Archiver, *settings: str, mode: str = "on") -> None:
    """Configure the server to archive through `archiver`. This takes effect at its next start."""
    with (server.folder / "data" / "postgresql.conf").open("a") as file:
        file.write(f"archive_mode = {mode}\narchive_command = '{archiver.command('push', '--timeout', '20')}'\n")
        file.write("wal_level = replica\nwal_keep_size = 0\n")
        file.write("autovacuum = off\n")  # on a slow machine it fills segments that tests do not expect
        file.write("\n".join(settings) + "\n")


def wait_until(condition: Callable[[], object], what: str, *, within: float = 60.0) -> None:
    deadline = time.monotonic() + within
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until: {what}"
        time.sleep(0.05)


def generate_wal(server: Postgres, megabytes: int) -> None:
    """Generate about `megabytes` of WAL."""
    server.sql(
        f"INSERT INTO load SELECT g, md5(g::text) || repeat(md5((g * 7)::text), 30) FROM "
        f"generate_series(1, {megabytes * 1024}) g"
    )


def base_backup(server: Postgres, folder: Path) -> None:
    """Take a base backup without WAL, so that a recovery must fetch all WAL from the archive."""
    folder.mkdir()
    subprocess.run(
        [
            "pg_basebackup",
            "-D",
            str(folder / "data"),
            "-d",
            f"host={server.folder} user=postgres",
            "-X",
            "none",
            "-c",
            "fast",
        ],
        check=True,
        capture_output=True,
    )
    with (folder / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{folder}'\narchive_mode = off\n")


def start_recovery(folder: Path, archiver: Archiver, *settings: str) -> Postgres:
    """Configure the base backup in `folder` to recover through `archiver`. The caller starts the returned server."""
    data = folder / "data"
    (data / "recovery.signal").touch()
    with (data / "postgresql.conf").open("a") as file:
        file.write(f"restore_command = '{archiver.command('fetch', '--timeout', '30')}'\n" + "\n".join(settings) + "\n")
    return Postgres(folder)


def inspect_open_segment(server: Postgres) -> IdleRecord | None:
    """Write a canary. Return the idle record for the open segment, or None if the segment has other activity."""
    ((name, size),) = server.sql(_CANARY, "SELECT * FROM pg_walfile_name_offset(pg_current_wal_flush_lsn())")
    segment = parse(name)
    flushed = WalDirectory(server.folder / "data").read_part(segment, segment.start, segment.start + size)
    new = find_new_wal(segment.start, flushed)
    return None if new.has_writes else IdleRecord(name, new.last_commit)


def archived_wal_files(server: Postgres) -> set[str]:
    """Return the WAL files that PostgreSQL has marked as archived and has not removed yet."""
    folder = server.folder / "data" / "pg_wal" / "archive_status"
    return {f.name.removesuffix(".done") for f in folder.glob("*.done")}


def pending_wal_files(server: Postgres) -> set[str]:
    """Return the WAL files that wait to be archived."""
    folder = server.folder / "data" / "pg_wal" / "archive_status"
    return {f.name.removesuffix(".ready") for f in folder.glob("*.ready")}
