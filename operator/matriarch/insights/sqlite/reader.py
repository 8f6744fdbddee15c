"""Read an application's SQLite file within a time limit, and without ever blocking its writer.

With a rollback journal, the file is read without a lock. A concurrent commit can then look like damage. Bad news
therefore counts only if the file did not change during the read.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

import apsw

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.sqlite.database import translate_errors
from matriarch.sql.sqlite.reading import Snapshot, read_snapshot

T = TypeVar("T")

_BUSY_TIMEOUT = 2.0  # seconds
_STEPS_BETWEEN_POLLS = 10_000


@dataclass(frozen=True, slots=True)
class Reader:
    path: Path
    time_limit: float  # seconds for one `read`
    stop: StopFlag = field(default_factory=StopFlag)

    async def in_thread(self, work: Callable[[Reader], T]) -> T:
        """Run `work` with this reader. After a cancellation, too, the file is closed when this returns."""
        task = asyncio.ensure_future(asyncio.to_thread(work, self))
        try:
            return await asyncio.shield(task)
        finally:
            self.stop.set()
            await asyncio.gather(task, return_exceptions=True)

    def read(self, work: Callable[[apsw.Connection], T], *, is_bad: Callable[[T], bool] = lambda _: False) -> T:
        """Return the result of `work`, which may run several times. Raises MatriarchError."""
        deadline = time.monotonic() + self.time_limit

        def limited(snapshot: Snapshot) -> T:
            connection = snapshot.connection
            connection.set_progress_handler(
                lambda: self.stop.is_set() or time.monotonic() > deadline, _STEPS_BETWEEN_POLLS
            )
            connection.drop_modules(["dbstat"])  # Virtual tables may need the application's tokenizer.
            connection.execute("PRAGMA trusted_schema = OFF")
            try:
                return work(connection)
            except apsw.InterruptError:
                message = f"Reading {self.path} took over {self.time_limit:g} s."
                raise Unavailable(message, reason=Reason.TIMED_OUT) from None

        with translate_errors(self.path):
            return read_snapshot(
                self.path,
                limited,
                stop=self.stop,
                timeout=_BUSY_TIMEOUT,
                may_block=False,
                is_tolerable=lambda result: not is_bad(result),
            )
