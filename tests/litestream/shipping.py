"""A database with the sidecar and the real Litestream beside it."""

from __future__ import annotations

import contextlib
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import apsw

from dev.toolchain import programs
from matriarch.backup.sqlite.litestream.recovery import ShippedDatabase
from matriarch.backup.sqlite.litestream.sidecar import Sidecar
from matriarch.backup.sqlite.shipping_state import read_state
from matriarch.common.cancellation import StopFlag
from matriarch.decide.sqlite.shipping import ShippingState
from matriarch.jobs.shipping_spec import ShippingSpec
from matriarch.repository.spec import StoreSpec


def wait_until(condition: Callable[[], object], timeout: float = 60.0) -> None:
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)


def execute(database: Path, sql: str, *values: apsw.SQLiteValue) -> list[tuple[apsw.SQLiteValue, ...]]:
    with contextlib.closing(apsw.Connection(str(database))) as db:
        db.set_busy_timeout(10_000)
        return list(db.execute(sql, values))


def read_notes(database: Path) -> list[apsw.SQLiteValue]:
    return [text for (text,) in execute(database, "SELECT text FROM note ORDER BY rowid")]


class Shipping:
    """A database with the table `note`, shipped to `store` while `running`."""

    def __init__(self, folder: Path, store: StoreSpec) -> None:
        self.folder = folder
        self.store = store
        self.database = folder / "volume" / "app.db"
        self.database.parent.mkdir()
        self.program = programs.ensure("litestream")
        self.shipped = ShippedDatabase(self.program, store, StopFlag())
        self.run_folder = folder
        execute(self.database, "PRAGMA journal_mode = wal; CREATE TABLE note (text)")

    @contextlib.contextmanager
    def running(self, sync_interval_milliseconds: int = 200) -> Iterator[None]:
        spec = ShippingSpec(
            database=str(self.database), store=self.store, sync_interval_milliseconds=sync_interval_milliseconds
        )
        stop = threading.Event()
        with tempfile.TemporaryDirectory() as run_folder:  # a socket's path must be short
            self.run_folder = Path(run_folder)
            sidecar = threading.Thread(target=Sidecar(spec, self.program, self.run_folder).run, args=[stop])
            sidecar.start()
            try:
                yield
            finally:
                stop.set()
                sidecar.join()

    @property
    def state(self) -> ShippingState:
        return read_state(self.run_folder)

    @property
    def shipped_until(self) -> datetime:
        return datetime.fromisoformat(self.state.shipped_until or "2000-01-01T00:00:00Z")

    def wait_shipped(self) -> datetime:
        """Wait until all commits so far are in the store, and return a recovery target that includes them."""
        committed = datetime.now(UTC)
        wait_until(lambda: self.shipped_until > committed)
        target = datetime.now(UTC)
        wait_until(lambda: self.shipped_until > target)
        return target

    def add(self, text: str) -> datetime:
        execute(self.database, "INSERT INTO note VALUES (?)", text)
        return self.wait_shipped()

    def restore(self, target: datetime | None = None) -> Path:
        output = Path(tempfile.mkdtemp(dir=self.folder), "restored.db")
        self.shipped.restore(self.shipped.find_point(target, self.shipped_until), output)
        return output
