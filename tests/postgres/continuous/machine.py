"""The shared server and project, with a table of notes and ways to wait for the WAL archive."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from time import sleep

from matriarch.backup.postgresql.continuous.window import restorable_until
from matriarch.repository.spec import LocalStore, S3Store, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.credentials import in_memory
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import KEY, wait_until
from tests.support import postgres, project
from tests.support.postgres import PATIENCE
from tests.support.serve import Serve

SLOT_TIMEOUT = 15.0
# The product's own intervals would make every test take minutes.
_FAST = f"""
from matriarch.backup.postgresql.continuous import archiver, live_wal
archiver.MIN_INTERVAL = 1.0
archiver.POLL_SECONDS = 0.3
live_wal.SLOT_TIMEOUT = {SLOT_TIMEOUT}
"""


def eventually(condition: Callable[[], object], what: str) -> None:
    wait_until(condition, what, within=PATIENCE)


class Postgres(postgres.Postgres):
    def create_shop(self) -> None:
        self.sql("CREATE ROLE app LOGIN; CREATE DATABASE shop OWNER app", database="postgres")
        self.sql("CREATE TABLE note (id int PRIMARY KEY, body text DEFAULT 'confidential')", "app")

    def add_note(self, number: int) -> str:
        """Return a time after the commit."""
        self.sql(f"INSERT INTO note VALUES ({number})", "app")
        return self.now()

    def notes(self, database: str = "shop") -> list[int]:
        return [int(row) for row in self.sql("SELECT id FROM note ORDER BY id", database=database)]

    def now(self) -> str:
        (text,) = self.sql("SELECT to_json(clock_timestamp()) #>> '{}'", database="postgres")
        return text

    def slots(self) -> list[str]:
        return self.sql("SELECT slot_name FROM pg_replication_slots ORDER BY 1", database="postgres")

    def write_segments(self, count: int) -> None:
        self.sql("SELECT pg_current_xact_id(); SELECT pg_switch_wal(); " * count)

    def segment_files(self) -> int:
        """Count after two checkpoints, which remove all WAL that nothing retains."""
        return int(self.sql("CHECKPOINT; CHECKPOINT; SELECT count(*) FROM pg_ls_waldir()")[0])


class Project(project.Project):
    def __init__(self, folder: Path, server: Postgres, user: str = "admin", **settings: str) -> None:
        """The PATH has no `matriarch-wal`, which the installed command lacks too."""
        super().__init__(folder, {"PATH": f"{server.programs}:/usr/bin:/bin"})
        self.server = server
        self.store_path = folder / "store"
        self.store_path.mkdir()
        self.settings = {
            "DATABASE_URL": server.url(user),
            "BACKUP_STORE": str(self.store_path),
            "BACKUP_ENCRYPTION_KEY": KEY.secret.hex(),
            "REPLICATION_SYNC_INTERVAL": "1000",
            **settings,
        }

    @property
    def environment(self) -> dict[str, str]:
        """Every program starts with the present `settings`."""
        self.write_settings("matriarch.env", self.settings)
        return super().environment

    def serve(self, *arguments: str, is_fast: bool = True, patch: str = "") -> Serve:
        scratch = self.folder / f"scratch-{len(self.processes)}"
        scratch.mkdir()
        return super().serve("--continuous", *arguments, patch=(_FAST if is_fast else "") + patch, TMPDIR=str(scratch))

    @contextlib.contextmanager
    def serving_wal(self, directory: Path) -> Iterator[None]:
        """Run `matriarch wal` as the server's user, who may lack access to this Python."""
        command = [sys.executable, "-m", "matriarch.cli.main", "wal", "--directory", str(directory)]
        if self.server.account:
            subprocess.run(["chown", "-R", "nobody", directory], check=True)
            reading = [f"--{kind}-caps=+dac_read_search" for kind in ("inh", "ambient")]
            command = ["setpriv", "--reuid=nobody", *reading, *command]
        with subprocess.Popen(command, cwd=self.folder, env=self.environment) as wal:
            try:
                eventually(directory.with_name(f"{directory.name}.wal.replies").exists, "`matriarch wal` listens")
                yield
            finally:
                wal.terminate()

    def store(self, prefix: str = "") -> Store:
        return open_store(StoreSpec(local=LocalStore(path=str(self.store_path / prefix))))

    def bucket(self, folder: str = "") -> Store:
        """Open the store of `bucket_settings`."""
        keys = {
            "access-key": self.settings["BACKUP_S3_ACCESS_KEY"],
            "secret-key": self.settings["BACKUP_S3_SECRET_KEY"],
        }
        endpoint = self.settings["BACKUP_S3_ENDPOINT"]
        spec = StoreSpec(s3=S3Store(bucket="backups", prefix="shop", endpoint=endpoint, credentials=in_memory(keys)))
        return open_store(spec.below(folder))

    def await_archived(self, time: str | None = None, store: Store | None = None) -> None:
        moment = datetime.fromisoformat(time or self.server.now())

        def is_archived() -> bool:
            sleep(0.3)
            until = restorable_until(store or self.store(), (KEY,))
            return until is not None and until >= moment

        eventually(is_archived, f"the archive reaches {moment}")
