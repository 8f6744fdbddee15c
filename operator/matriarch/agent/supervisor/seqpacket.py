"""An asyncio client for a UNIX SEQPACKET socket that reconnects automatically.

The supervisor and the heartbeat process both exchange whole messages with the agent. asyncio has no transport for this
socket type, so the client uses the event loop's low-level socket calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable

log = logging.getLogger(__name__)

_MIN_RETRY_DELAY = 0.02  # seconds; the server is restarted in about 0.1 s
_MAX_RETRY_DELAY = 1.0


class SeqpacketClient:
    """Keep one connection to `path` open until `close` is called.

    `on_open` runs after each connect, before any message is received. `on_message` runs for each message in order, and
    `on_lost` after each disconnect. None of them may raise or take long. With `newest_only`, a message is skipped if a
    newer one is already queued.
    """

    def __init__(
        self,
        path: str,
        *,
        on_open: Callable[[], Awaitable[None]],
        on_message: Callable[[bytes], None],
        on_lost: Callable[[], None],
        max_message: int = 65536,
        newest_only: bool = False,
    ) -> None:
        self._path = path
        self._on_open = on_open
        self._on_message = on_message
        self._on_lost = on_lost
        self._max_message = max_message
        self._newest_only = newest_only
        self._socket: socket.socket | None = None
        self._open = asyncio.Event()
        self._sending = asyncio.Lock()
        self._task = asyncio.create_task(self._run(), name=f"client of {path}")

    async def wait_open(self, timeout: float) -> bool:
        """Wait up to `timeout` seconds for a connection, and return whether there is one."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._open.wait(), timeout)
        return self._open.is_set()

    async def send(self, message: bytes, timeout: float = 1.0) -> bool:
        """Pass one message to the kernel. Return False if there is no connection or it was just lost."""
        connection = self._socket
        if connection is None:
            return False
        try:
            async with asyncio.timeout(timeout), self._sending:
                # A SEQPACKET send is atomic, so sock_sendall never splits a message.
                await asyncio.get_running_loop().sock_sendall(connection, message)
        except (OSError, TimeoutError):
            self._drop(connection)
            return False
        return True

    async def close(self) -> None:
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        delay = _MIN_RETRY_DELAY
        while True:
            connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            connection.settimeout(0)
            try:
                await loop.sock_connect(connection, self._path)
                self._socket = connection
                await self._on_open()
                self._open.set()
                delay = _MIN_RETRY_DELAY
                ended = loop.create_future()
                # This runs on every heartbeat, so avoid sock_recv, which adds and removes a reader for each message.
                loop.add_reader(connection, self._read, connection, ended)
                await ended
            except OSError as error:
                log.debug("no connection to %s: %s", self._path, error)
            finally:
                was_open = self._open.is_set()
                self._socket = None
                self._open.clear()
                loop.remove_reader(connection)
                connection.close()
                if was_open:
                    self._on_lost()
            await asyncio.sleep(delay)
            delay = min(delay * 2, _MAX_RETRY_DELAY)

    def _read(self, connection: socket.socket, ended: asyncio.Future[None]) -> None:
        """Deliver one message, or with `newest_only` the last one queued.

        After this process has been paused, the kernel holds old messages whose content is out of date.
        """
        message = b""
        try:
            while newer := connection.recv(self._max_message):
                message = newer
                if not self._newest_only:
                    break
            else:
                self._end(connection, ended)
        except BlockingIOError:
            pass
        except OSError:
            self._end(connection, ended)
        if message:
            self._on_message(message)

    def _end(self, connection: socket.socket, ended: asyncio.Future[None]) -> None:
        asyncio.get_running_loop().remove_reader(connection)
        if not ended.done():
            ended.set_result(None)

    def _drop(self, connection: socket.socket) -> None:
        if connection is self._socket:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)  # wakes the reader, which cleans up
