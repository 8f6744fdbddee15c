"""Forward the clients of one database to the other side of an Import, while the import keeps that database closed.

The pooler reads that fact from its own primary, so every Pod finds the live side without the worker or the controller,
also after a restart. The worker only holds the clients for the time in which both sides are closed. A hold pauses one
database, and is independent of the gate's pause for a change of primary.

A pause interrupts logins to the server, which PgBouncer counts as failed. It then rejects new queries until a login has
succeeded. So a hold starts between logins, and the settings are reloaded only at its end: after a reload, a connecting
client starts a login.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from matriarch.agent.pooler.console import Console, logins_end
from matriarch.agent.pooler.primary import Sentinel
from matriarch.agent.pooler.relay import Relay
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.postgres.config.pgbouncer import RELAY_PORT, Destination, with_databases, with_resolver
from matriarch.postgres.import_route import CLOSED_QUERY, Route
from matriarch.postgres.sql import quote

log = logging.getLogger(__name__)

_DESTINATIONS: dict[Destination, str] = {
    "local": "this cluster",
    "relay": "the import's source",
    "default": "this cluster, because its import has ended",
}

POLL_INTERVAL = 0.5  # seconds
MIN_TIMEOUT, MAX_TIMEOUT = 2.0, 15.0
"""Bounds in seconds for a query of the primary. Between them, it may take twice as long as the previous one."""
HOLD_LIMIT = 28.0
"""Seconds after which a hold ends without the worker. By default, a client may wait for 30."""


class Forwarding:
    """Maintains `settings`, the file that PgBouncer reads: the `mounted` one, with entries for imported databases.

    With `resolv_conf`, the settings also name that file.
    """

    def __init__(
        self,
        mounted: Path,
        socket: Path,
        relay: Relay,
        connect: Callable[[float], Awaitable[Sentinel]],
        resolv_conf: Path | None = None,
    ) -> None:
        self.settings = relay.folder / "routed.ini"
        self._mounted = mounted
        self._resolv_conf = resolv_conf
        self._socket = socket
        self._relay = relay
        self._connect = connect
        self._console = Console(socket)
        self._route: Route | None = None
        self._route_changed = asyncio.Event()
        # An entry stays, because PgBouncer disconnects clients of a removed one.
        self._entries: dict[str, Destination] = {}
        self._session: Sentinel | None = None
        self._timeout = MIN_TIMEOUT
        self._lock = asyncio.Lock()
        self._held: str | None = None  # the paused database
        self._expiry: asyncio.Task[None] | None = None
        self.was_forwarding = self.settings.exists() and f"port={RELAY_PORT}" in self.settings.read_text()
        """Whether this Pod forwarded clients before its container restarted."""
        self._write_settings({})

    @property
    def knows_live_side(self) -> bool:
        return self._route is None or self._entries.get(self._route.database) in ("local", "relay")

    def set_route(self, route: Route | None) -> None:
        self._route = route
        self._route_changed.set()

    async def run(self) -> None:
        """Follow the live side until cancelled. Without a route, this does nothing."""
        problem = ""
        while True:
            self._route_changed.clear()
            try:
                await self.refresh(unless_held=True)
                problem = ""
            except MatriarchError as error:
                if str(error) != problem:
                    log.warning("cannot determine the live side of the import: %s", error)
                problem = str(error)
            await (asyncio.sleep(POLL_INTERVAL) if self._route or problem else self._route_changed.wait())

    async def refresh(self, *, unless_held: bool = False) -> None:
        """Point PgBouncer at the live side. Raises Unavailable or Refused, and then keeps the current side."""
        async with self._lock:
            if unless_held and self._held is not None:
                return
            route = self._route
            desired: dict[str, Destination] = dict.fromkeys(self._entries, "default")
            if route is not None:
                await self._relay.serve(route)
                desired[route.database] = "relay" if await self._is_closed(route.database) else "local"
            if desired != self._entries:
                await self._load(desired)
                for database, destination in desired.items():
                    log.info("the imported database %s is routed to %s", database, _DESTINATIONS[destination])
            if route is None:
                self._close_session()
                await self._relay.stop()

    async def reload(self) -> None:
        """Apply a change of the mounted settings or certificates."""
        async with self._lock:
            await self._load(self._entries)

    async def check(self) -> None:
        """Raise Refused unless all current clients could continue on the other side."""
        await self.refresh()
        database = self._database()
        if self._entries[database] == "local":
            clients = await self._console.query("SHOW CLIENTS")
            for user in sorted({client["user"] for client in clients if client["database"] == database}):
                await self._relay.check_login(user)

    async def hold(self, seconds: float) -> bool:
        """Hold new transactions until `release`. Return whether the running ones ended within `seconds`."""
        database = self._database()
        self._cancel_expiry()
        self._held, self._expiry = database, asyncio.create_task(self._expire())
        is_session_mode = "\npool_mode = session\n" in self.settings.read_text()  # its clients never let go
        with contextlib.closing(Console(self._socket)) as console:
            if not await logins_end(console, database):
                return False
            try:
                await console.query(f"PAUSE {quote(database)}", timeout=seconds)
            except Unavailable:
                return is_session_mode
        return True

    async def release(self) -> None:
        """Let the clients continue on the live side. If that is unknown, this raises and they stay held."""
        await self.refresh()
        await self._resume()
        self._cancel_expiry()

    async def close(self) -> None:
        self._cancel_expiry()
        self._close_session()
        self._console.close()
        await self._relay.stop()

    def _database(self) -> str:
        if self._route is None or not self.knows_live_side:
            raise Refused("it has not received the import's route yet")
        return self._route.database

    async def _expire(self) -> None:
        await asyncio.sleep(HOLD_LIMIT)
        log.warning("the import did not release the clients within %.0f s", HOLD_LIMIT)
        with contextlib.suppress(MatriarchError):
            await self.refresh()
        while True:
            with contextlib.suppress(Unavailable):
                return await self._resume()
            await asyncio.sleep(POLL_INTERVAL)

    def _cancel_expiry(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()

    async def _resume(self) -> None:
        if self._held is not None:
            with contextlib.suppress(Refused):  # it was not paused
                await self._console.query(f"RESUME {quote(self._held)}")
            self._held = None

    async def _is_closed(self, database: str) -> bool:
        started = time.monotonic()
        try:
            if self._session is None or self._session.lost.is_set():
                self._session = await self._connect(self._timeout)
            return bool(await self._session.value(CLOSED_QUERY, database, timeout=self._timeout))
        finally:
            self._timeout = min(max(MIN_TIMEOUT, 2 * (time.monotonic() - started)), MAX_TIMEOUT)

    def _close_session(self) -> None:
        if self._session is not None:
            self._session.close()

    async def _load(self, entries: dict[str, Destination]) -> None:
        self._write_settings(entries)
        await self._console.query("RELOAD")
        self._entries = entries

    def _write_settings(self, entries: dict[str, Destination]) -> None:
        mounted = self._mounted.read_text()
        if self._resolv_conf is not None:
            mounted = with_resolver(mounted, str(self._resolv_conf))
        relay = self._relay
        self.settings.write_text(with_databases(mounted, entries, str(relay.folder), read_only=relay.read_only))
