"""A client's connection, and the classification of its errors as definite failures or indeterminate."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import Awaitable, Coroutine
from typing import Any, TypeVar

import asyncpg

from bench.history.ops import Outcome

T = TypeVar("T")

CONNECT_TIMEOUT = 1.0
BACK_OFF = (0.0, 0.02, 0.05, 0.1)  # seconds before each further try to connect; the last one repeats
TIMEOUT_JITTER = 0.5
"""Seconds of jitter added per consecutive timeout from the third on, up to four times this value.

On a starved machine, clients that all retry together can keep each other from ever connecting.
"""

# SQLSTATE classes for terminated sessions and internal errors: the statement may have taken effect.
UNKNOWN_CLASSES = ("08", "57P", "58", "XX", "F0")
ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


def boottime() -> int:
    """Nanoseconds of CLOCK_BOOTTIME: one clock for all clients, untouched by steps of the wall clock."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def describe_error(error: BaseException) -> str:
    """An error in one short line."""
    text = str(error).strip().splitlines()
    first_line = text[0] if text else ""
    return f"{type(error).__name__}: {first_line}"[:160]


def outcome_of(error: BaseException, *, sent: bool) -> Outcome:
    """Classify a write that raised `error`. `sent` means that the COMMIT or autocommit statement was sent."""
    if not sent:
        return "fail"
    if isinstance(error, asyncpg.PostgresError) and not isinstance(error, asyncpg.PostgresConnectionError):
        return "info" if (error.sqlstate or "XX").startswith(UNKNOWN_CLASSES) else "fail"
    return "info"


class SlowError(TimeoutError):
    """The server did not answer in time. The connection is closed without a cancel request."""


class Session:
    """A connection that is opened when it is needed, and thrown away after any error that may have broken it."""

    def __init__(self, uri: str, host: str | None, *, timeout: float) -> None:
        self._uri = uri
        self._host = host
        self._timeout = timeout
        self._connection: Any = None
        self._failures = self._timeouts = 0
        self.warned = False

    async def connection(self) -> Any | None:
        """Return an open connection, reconnecting with back-off if necessary. Return None if the attempt fails."""
        if self._connection is not None and not self._connection.is_closed():
            return self._connection
        jitter = random.uniform(0, TIMEOUT_JITTER * min(max(self._timeouts - 2, 0), 4))
        await asyncio.sleep(BACK_OFF[min(self._failures, len(BACK_OFF) - 1)] + jitter)
        # On an overloaded machine a TLS handshake can always take longer than the first timeout.
        timeout = CONNECT_TIMEOUT * min(max(self._timeouts - 3, 1), 8)
        try:
            self._connection = await asyncpg.connect(self._uri, host=self._host, timeout=timeout)
        except ERRORS as e:
            self._failures += 1
            self._timeouts = self._timeouts + 1 if isinstance(e, TimeoutError) else 0
            return None
        self._failures = self._timeouts = 0
        self._connection.add_log_listener(self._listen)
        return self._connection

    def _listen(self, _: object, message: Any) -> None:
        self.warned = self.warned or getattr(message, "severity_en", "") == "WARNING"

    async def within(self, work: Coroutine[Any, Any, T]) -> T:
        """The result of `work`, or SlowError.

        A driver timeout or a cancelled task would send a cancel request to the server. Only the `cancel` workload may
        do that, so a slow task is ended by closing its connection.
        """
        task = asyncio.ensure_future(work)
        done, _ = await asyncio.wait({task}, timeout=self._timeout)
        if not done:
            self.drop()
            await asyncio.wait({task}, timeout=1.0)
            if task.done() and not task.cancelled():
                task.exception()  # avoids asyncio's "never retrieved" warning
            raise SlowError(f"no answer within {self._timeout:g} s")
        return task.result()

    async def received_warning(self) -> bool:
        """Return whether the server warned since `warned` was reset. The driver reports it one loop iteration later."""
        await asyncio.sleep(0)
        return self.warned

    def drop(self) -> None:
        """Close the connection immediately. The next use reconnects."""
        if self._connection is not None:
            self._connection.terminate()
            self._connection = None


async def unless_stopped(stop: asyncio.Event, seconds: float) -> None:
    """Sleep for `seconds`, or until `stop` is set."""
    if seconds > 0:
        await ignore_timeout(asyncio.wait_for(stop.wait(), seconds))
    else:
        await asyncio.sleep(0)


async def ignore_timeout(work: Awaitable[Any]) -> None:
    """Await `work`, ignoring a timeout."""
    try:
        await work
    except TimeoutError:
        return


def uri_from_environment() -> str:
    """Read DATABASE_URL, which keeps the password out of the command line."""
    return os.environ.get("DATABASE_URL", "")
