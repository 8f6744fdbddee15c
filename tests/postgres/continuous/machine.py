"""A PostgreSQL server with a project beside it. The command runs in its own process, as it does for a user."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from time import sleep
from urllib.request import Request, urlopen

from dev.host import PROJECT
from dev.machine.ports import free_port
from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.continuous.window import restorable_until
from matriarch.repository.spec import LocalStore, S3Store, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.credentials import in_memory
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import KEY, wait_until
from tests.web.support import TOKEN, token_option

PATIENCE = 180.0  # seconds; the machine may be busy
SLOT_TIMEOUT = 15.0
_SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 16MB
fsync = off
min_wal_size = 32MB
max_prepared_transactions = 1
"""
# The product's own intervals would make every test take minutes.
_FAST = f"""
from matriarch.backup.postgresql.continuous import archiver, live_wal
archiver.MIN_INTERVAL = 1.0
archiver.POLL_SECONDS = 0.3
live_wal.SLOT_TIMEOUT = {SLOT_TIMEOUT}
"""
_MAIN = "from matriarch.cli.main import main; main()"


def eventually(condition: Callable[[], object], what: str) -> None:
    wait_until(condition, what, within=PATIENCE)


class Postgres:
    """The superuser is not called postgres, as in Docker's image with POSTGRES_USER."""

    def __init__(self, programs: Path, folder: Path, settings: str = "") -> None:
        self.programs = programs
        self.data = folder / "data"
        self._configuration = self.data
        self.port = free_port("127.0.0.1")
        self._log = folder / "log"
        self._process: subprocess.Popen[bytes] | None = None
        self.account = {}
        folder.mkdir()
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self.account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": ()}
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
        command = [programs / "initdb", "-Uadmin", "-Atrust", "-EUTF8", "--locale=C.UTF-8", "-N", self.data]
        subprocess.run(command, check=True, capture_output=True, cwd="/", timeout=PATIENCE, **self.account)
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"{_SETTINGS}port = {self.port}\n{settings}\n")

    def start(self) -> None:
        with self._log.open("w") as log:
            command = [self.programs / "postgres", "-D", self._configuration]
            self._process = subprocess.Popen(command, stderr=log, cwd="/", **self.account)
        eventually(lambda: "ready to accept connections" in self._log.read_text(), "the server starts")

    def stop(self, *, crash: bool = False) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT if crash else signal.SIGINT)
            self._process.wait(PATIENCE)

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


class Project:
    def __init__(self, folder: Path, server: Postgres, user: str = "admin", **settings: str) -> None:
        self.folder = folder
        self.server = server
        self.store_path = folder / "store"
        self.store_path.mkdir(parents=True)
        self.settings = {
            "DATABASE_URL": server.url(user),
            "BACKUP_STORE": str(self.store_path),
            "BACKUP_ENCRYPTION_KEY": KEY.secret.hex(),
            "REPLICATION_SYNC_INTERVAL": "1000",
            **settings,
        }
        self.processes: list[Serve] = []

    @property
    def environment(self) -> dict[str, str]:
        """The PATH has no `matriarch-wal`, which the installed command lacks too."""
        (self.folder / "matriarch.env").write_text("".join(f"{name}={text}\n" for name, text in self.settings.items()))
        return {
            "PATH": f"{self.server.programs}:/usr/bin:/bin",
            "PYTHONPATH": str(PROJECT / "operator"),
            "HOME": str(self.folder),
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def attempt(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-c", _MAIN, *map(str, arguments)]
        options = {"cwd": self.folder, "env": self.environment, "stdin": subprocess.DEVNULL}
        result = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False, **options)
        print("$ matriarch", *arguments, f"\n{result.stderr}{result.stdout[:3000]}")
        return result

    def run(self, *arguments: object):
        """Return the command's JSON result."""
        result = self.attempt(*arguments, "-o", "json")
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def refusal(self, *arguments: object) -> str:
        """Return the reason of the command's error."""
        result = self.attempt(*arguments)
        assert result.returncode != 0
        return result.stderr.rpartition("[")[2].partition("]")[0]

    def serve(self, *arguments: str, is_fast: bool = True, patch: str = "") -> Serve:
        self.processes.append(Serve(self, arguments, f"{_FAST if is_fast else ''}{patch}\n{_MAIN}"))
        return self.processes[-1]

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


class Serve:
    def __init__(self, project: Project, arguments: tuple[str, ...], script: str) -> None:
        self.port = free_port("127.0.0.1")
        self._log = project.folder / f"serve-{self.port}.log"
        command = [sys.executable, "-c", script, "serve", "--continuous", "--port", str(self.port), *arguments]
        command += token_option(project.folder)
        self._scratch = project.folder / f"scratch-{self.port}"
        self._scratch.mkdir()
        environment = project.environment | {"TMPDIR": str(self._scratch)}
        with self._log.open("w") as log:
            self.process = subprocess.Popen(command, stderr=log, cwd=project.folder, env=environment)

    @property
    def log(self) -> str:
        return self._log.read_text()

    def await_event(self, reason: str, count: int = 1) -> None:
        eventually(lambda: self.log.count(f" {reason}: ") >= count, f"the event {reason}")

    def get(self, path: str):
        request = Request(f"http://localhost:{self.port}{path}", headers={"Authorization": f"Bearer {TOKEN}"})
        with urlopen(request, timeout=PATIENCE) as response:
            return json.load(response)

    def post(self, path: str, document: object) -> None:
        url = f"http://localhost:{self.port}{path}"
        request = Request(url, json.dumps(document).encode(), {"Content-Type": "application/json"})
        urlopen(request, timeout=PATIENCE).close()

    def stop(self) -> None:
        self.process.send_signal(signal.SIGCONT)
        self.process.terminate()
        self.process.wait(60)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(60)


def bucket_settings(server: S3Server) -> dict[str, str]:
    return {
        "BACKUP_STORE": "s3://backups/shop",
        "BACKUP_S3_BUCKET": "backups",
        "BACKUP_S3_ENDPOINT": server.endpoint,
        "BACKUP_S3_ACCESS_KEY": server.access_key,
        "BACKUP_S3_SECRET_KEY": server.secret_key,
    }
