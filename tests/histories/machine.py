"""The servers of one history: a project with its database and `serve`, its stores, and their common clock."""

from __future__ import annotations

import contextlib
import secrets
import shutil
import time
from pathlib import Path

from dev.servers import s3
from tests.compat.release import Checkout
from tests.histories import databases
from tests.histories.activity import are_idle
from tests.histories.forking_project import ForkingProject
from tests.histories.gateway import Gateway
from tests.histories.history import SQLITE, History
from tests.histories.record import as_text
from tests.histories.stores import Bucket, Folder
from tests.support.clock import Clock
from tests.support.postgres import programs_of
from tests.support.serve import Serve

_MAX_BUSY_SECONDS = 60.0


class Machine:
    """The product runs with its default intervals. Only the clock's jumps make a history fast."""

    store_options: tuple[str, ...] = ()  # The project's settings name the stores.

    def __init__(self, history: History, top: Path, checkout: Checkout, cleanup: contextlib.ExitStack) -> None:
        self.history = history
        self.top = top
        self.clock = Clock(top)
        self.key = secrets.token_hex(32)
        self.acknowledged = ""
        self.serve: Serve | None = None
        self.stores: dict[str, Folder | Bucket] = {}
        self._checkout = checkout
        self._gateway = None
        self._count = 0
        self._variables = dict(self.clock.environment)
        self._log = cleanup.enter_context((top / "history.log").open("w", buffering=1))
        if "folder" in history.stores:
            self.stores["folder"] = Folder(top / "disk")
        if "bucket" in history.stores:
            server = cleanup.enter_context(s3.temporary(top / "s3"))
            self._gateway = cleanup.enter_context(Gateway(server, self.clock))
            cleanup.callback(self._gateway.shutdown)
            self.stores["bucket"] = Bucket(self._gateway)
        if history.engine != SQLITE:
            self._variables["PATH"] = f"{programs_of(databases.MAJOR)}:/usr/bin:/bin"
            self._spare = databases.start_server(top / "spare", self.clock)
            cleanup.callback(self._spare.stop, crash=True)
        self._install(top / "srv" / "shop")
        cleanup.callback(self._switch_off)

    def log(self, text: str) -> None:
        print(as_text(self.clock.now()), text, file=self._log)

    def _install(self, folder: Path) -> None:
        self._count += 1
        self._home = self.top / f"home-{self._count}"
        (self._home / "tmp").mkdir(parents=True)
        (folder / "migrations").mkdir(parents=True)
        own = {"HOME": str(self._home), "XDG_DATA_HOME": str(self._home / "data"), "TMPDIR": str(self._home / "tmp")}
        self.project = ForkingProject(folder, self._variables | own, self._checkout, show=self.log)
        if self.history.engine == SQLITE:
            self.database = databases.Sqlite(folder, self._home)
        else:
            self.database = databases.Postgresql(self._home / "server", self._spare, self.clock)
        self.write_settings()

    def write_settings(self) -> None:
        settings = {
            "DATABASE_URL": self.database.url,
            "MATRIARCH_MIGRATIONS": "migrations",
            "MATRIARCH_TOOL": "sql",
            "MATRIARCH_ACKNOWLEDGED": self.acknowledged,
            "BACKUP_ENCRYPTION_KEY": self.key,
            "BACKUP_CONTINUOUS": "true",
            "BACKUP_RETENTION_DAYS": self.history.retention_days,
            "BACKUP_STORE": ",".join(store.address for store in self.stores.values()),
        }
        for store in self.stores.values():
            settings |= store.settings
        self.project.write_settings(".env", settings)

    def replace(self, *, has_same_path: bool) -> None:
        """Lose everything but the stores, the key and the committed settings."""
        folder = self.project.folder
        committed = (folder / "matriarch.env").read_text()
        self._switch_off()
        shutil.rmtree(folder)
        shutil.rmtree(self._home)
        self._install(folder if has_same_path else self.top / f"srv-{self._count}" / "shop")
        (self.project.folder / "matriarch.env").write_text(committed)

    def _switch_off(self) -> None:
        self.end_serve(kill=True)
        self.project.close()
        self.database.close()

    def start_serve(self) -> None:
        if self.serve is None:
            self.serve = self.project.serve("--allow-restore", has_token=False)
            self.serve.await_listening()
            self.await_quiet()

    def end_serve(self, *, kill: bool = False) -> int | None:
        """Return the exit code, or None if `serve` was not running."""
        serve = self.serve
        if serve is None:
            return None
        self.serve = None
        if kill:
            serve.kill()
        code = serve.stop()
        self.log(f"$ matriarch serve  # exit code {code}\n{serve.output}")
        return code

    def pass_time(self, *jumps: int) -> None:
        """After each jump, `serve` does the work that has become due."""
        for seconds in jumps:
            self.clock.jump(seconds)
            self.await_quiet()

    def await_quiet(self) -> None:
        deadline = time.monotonic() + _MAX_BUSY_SECONDS
        while self.serve is not None and time.monotonic() < deadline:
            is_idle = are_idle([self.serve.process.pid, *self.database.processes])
            if is_idle and not (self._gateway and self._gateway.forwarding):
                return
