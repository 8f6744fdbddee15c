"""A project in which one user runs the command, while the database's owner runs the application."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from dev.clients.kubectl import wait
from tests.compat.release import Checkout
from tests.reading import application
from tests.reading.databases import OWNER, PostgresDatabase, SqliteDatabase
from tests.reading.host import Host, User
from tests.support.serve import token_option

ROOT = User("root")
PATIENCE = 240.0  # seconds; the machine may be busy
PRODUCT = Checkout()
SCHEMA = """
CREATE TABLE visit (id integer PRIMARY KEY, body text);
CREATE TABLE counter (id integer PRIMARY KEY, visits integer);
INSERT INTO counter VALUES (1, 0);
"""


class Application:
    def __init__(self, host: Host, url: str, log: Path) -> None:
        self._log = log
        command = host.command(OWNER, Path("/"), sys.executable, "-P", application.__file__, url)
        with log.open("w") as file:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file)

    def results(self) -> list[str]:
        return self._log.read_text().split("\n")[:-1]

    def check_writes(self, after: str) -> None:
        """Wait for a request that begins from now on, and check that none has failed."""
        count = len(self.results())
        wait(f"a request after {after}", lambda: len(self.results()) >= count + 2, timeout=PATIENCE, poll=0.05)
        failures = [result for result in self.results() if not result.startswith("ok ")]
        assert not failures, f"after {after}, {len(failures)} writes have failed: {failures[0]}"

    def close(self) -> None:
        self.process.communicate(timeout=PATIENCE)


class Project:
    """Root works in the owner's project, as with sudo. Another user has a project of their own."""

    def __init__(
        self, host: Host, folder: Path, database: SqliteDatabase | PostgresDatabase, user: User, programs: Path
    ) -> None:
        self.host = host
        self.user = user
        self.folder = folder / "project"
        self._home = folder / "home"
        self._log = folder / "command.log"
        self._environment = PRODUCT.environment(
            {
                "PATH": f"{programs}:/usr/bin:/bin",
                "HOME": str(self._home),
                "XDG_DATA_HOME": str(self._home / "data"),
                "TMPDIR": "/tmp",
            }
        )
        self._mount_points = host.temporary_files()

        self.migrations = self.folder / "migrations"
        self.migrations.mkdir(parents=True)
        (self.migrations / "001_schema.sql").write_text(SCHEMA)
        source = ("--migrations", self.migrations, "--tool", "sql")
        PRODUCT.inside(folder).output("migrate", "deploy", "--url", database.application_url, *source, "--no-backup")
        (self.migrations / "002_add_page.sql").write_text("ALTER TABLE visit ADD COLUMN page text;")  # pending
        (self.folder / ".env").write_text(f"DATABASE_URL={database.url}\nREPLICATION_SYNC_INTERVAL=1000\n")
        token_option(self.folder)
        for path in (self.folder, *self.folder.rglob("*")):
            os.chown(path, *(OWNER if user == ROOT else user).ids)
        self._home.mkdir()
        os.chown(self._home, *user.ids)

    def run(self, *arguments: str, user: User | None = None) -> subprocess.CompletedProcess[str]:
        with self.running(*arguments, user=user) as process:
            process.wait(PATIENCE)
        return subprocess.CompletedProcess(arguments, process.returncode, self.output())

    @contextlib.contextmanager
    def running(self, *arguments: str, user: User | None = None) -> Iterator[subprocess.Popen[bytes]]:
        """Start the command. The end of the block asks it to stop, if it still runs."""
        command = self.host.command(user or self.user, self.folder, *PRODUCT.command(*arguments))
        started = time.monotonic()
        with self._log.open("w") as log:
            process = subprocess.Popen(command, env=self._environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.terminate()
            process.wait(PATIENCE)
            print(f"$ matriarch {' '.join(arguments)}  # {time.monotonic() - started:.1f} s, exit {process.returncode}")
            print(self.output()[-2000:])

    def output(self) -> str:
        """Return what the latest command has printed so far."""
        return self._log.read_text()

    def stored(self, pattern: str) -> int:
        return len(list(self._home.glob(f"data/matriarch/*/backups/{pattern}")))

    def temporary_files(self) -> set[Path]:
        return self.host.temporary_files() - self._mount_points

    def leftovers(self, running: Application) -> list[str]:
        """Return processes, temporary files, and files in the project or the home that have unencrypted rows."""
        processes = [line for pid, line in self.host.processes().items() if pid != running.process.pid]
        files = self.temporary_files()
        for path in (*self.folder.rglob("*"), *self._home.rglob("*")):
            with contextlib.suppress(FileNotFoundError):
                if path.is_file() and application.ROW_TEXT.encode() in path.read_bytes():
                    files.add(path)
        return [*processes, *map(str, files)]
