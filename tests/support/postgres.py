"""A PostgreSQL server of any supported version, as a child process on the loopback interface."""

from __future__ import annotations

import os
import pwd
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path

from dev.clients.kubectl import wait
from dev.machine.ports import free_port
from dev.toolchain import conda_environment

PATIENCE = 180.0  # seconds; the machine may be busy
_SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 16MB
fsync = off
min_wal_size = 32MB
max_prepared_transactions = 1
"""


def programs_of(major: int) -> Path:
    """Return the folder with a version's programs, from the machine or from conda-forge."""
    debian = Path(f"/usr/lib/postgresql/{major}/bin")
    if (debian / "postgres").exists():
        return debian
    return conda_environment.ensure("postgresql", f"postgresql={major}") / "bin"


class Postgres:
    """The superuser is not called postgres, as in Docker's image with POSTGRES_USER."""

    def __init__(
        self, programs: Path, folder: Path, settings: str = "", environment: Mapping[str, str] | None = None
    ) -> None:
        self.programs = programs
        self.data = folder / "data"
        self.port = free_port("127.0.0.1")
        self.process: subprocess.Popen[bytes] | None = None
        self.account = {}
        self._configuration = self.data
        self._environment = os.environ | (environment or {})
        self._log = folder / "log"
        folder.mkdir()
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self.account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": ()}
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
        command = [programs / "initdb", "-Uadmin", "-Atrust", "-EUTF8", "--locale=C.UTF-8", "-N", self.data]
        options = {"cwd": "/", "env": self._environment, **self.account}
        subprocess.run(command, check=True, capture_output=True, timeout=PATIENCE, **options)
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"{_SETTINGS}port = {self.port}\n{settings}\n")

    def start(self, until: str = "ready to accept connections") -> None:
        with self._log.open("w") as log:
            command = [self.programs / "postgres", "-D", self._configuration]
            self.process = subprocess.Popen(command, stderr=log, cwd="/", env=self._environment, **self.account)
        output = self._log.read_text
        wait("PostgreSQL", lambda: until in output(), timeout=PATIENCE, poll=0.05, show=output)

    def stop(self, *, crash: bool = False) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGQUIT if crash else signal.SIGINT)
            self.process.wait(PATIENCE)

    def restart(self, *, crash: bool = False) -> None:
        self.stop(crash=crash)
        self.start()

    def move_configuration(self) -> None:
        """Keep the configuration files outside the data directory, as Debian does."""
        self.stop()
        self._configuration = self.data.parent
        for name in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf"):
            (self.data / name).rename(self._configuration / name)
        with (self._configuration / "postgresql.conf").open("a") as file:
            file.write(f"data_directory = '{self.data}'\n")
        self.start()

    def url(self, user: str = "admin", database: str = "shop") -> str:
        return f"postgresql://{user}@127.0.0.1:{self.port}/{database}"

    def sql(self, script: str, user: str = "admin", database: str = "shop") -> list[str]:
        command = [self.programs / "psql", "-XqAt", "-vON_ERROR_STOP=1", self.url(user, database)]
        result = subprocess.run(command, input=script, capture_output=True, text=True, timeout=PATIENCE, check=False)
        assert result.returncode == 0, result.stderr
        return result.stdout.splitlines()
