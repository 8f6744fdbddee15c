"""Hold clients while the primary changes, and release them to the new primary.

The gate keeps an idle session with the primary, called the sentinel. Three events start a hold:

- An agent requests a pause. The hold lasts until a different server, or the same one after a restart, accepts writes.
- The sentinel is lost. The hold lasts until any server accepts writes.
- The Service's EndpointSlice names a new primary. The hold is the same, and clients that are waiting for a response
  from the old primary are disconnected.

A hold is PgBouncer's PAUSE: server connections close as their transactions end, and new queries wait. Every hold has a
time limit. At the limit PgBouncer is resumed unconditionally, and its own timeouts then apply to each client.

PgBouncer connects to the sentinel's address (`resolver.py`), so to a server that has just proved to be the primary.
Without a sentinel, as in a replica cluster, it connects to the write Service.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from pathlib import Path

from matriarch.agent.pooler.connector import Connect, PrimaryConnector
from matriarch.agent.pooler.console import Console, first_login, logins_end
from matriarch.agent.pooler.primary import Identity, Sentinel
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.instance.write_endpoint import WriteEndpoint, is_replaced

log = logging.getLogger(__name__)

MAX_HOLD_SECONDS = 30.0
"""Maximum length of a hold in seconds, in addition to the time that a pause request allows for transactions to end. An
outage longer than this is no longer treated as a failover.
"""
FAST_RETRY, SLOW_RETRY, FAST_RETRY_PERIOD = 0.03, 0.25, 2.0
"""Seconds between probes for the new primary: `FAST_RETRY` during `FAST_RETRY_PERIOD`, and then `SLOW_RETRY`."""
MIN_CONNECT_TIMEOUT, MAX_CONNECT_TIMEOUT = 0.25, 2.0
"""Bounds of the seconds after which another probe joins an unanswered one. The wait starts short, because packets sent
to a dead address are lost. It then grows, to spare an overloaded server.
"""
RECONNECT_INTERVAL = 1.0
"""Seconds between attempts to connect to the primary while there is no hold."""


class Gate:
    """Pauses and resumes PgBouncer around a change of primary."""

    def __init__(self, socket: Path, connect: Connect) -> None:
        self._socket = socket
        self.console = Console(socket)
        self._pausing = Console(socket)
        self._connector = PrimaryConnector(connect)
        self._sentinel: Sentinel | None = None
        self._held: asyncio.Task[None] | None = None
        self._endpoint = WriteEndpoint()
        self._released = asyncio.Event()
        self._problems: set[str] = set()  # already logged during this outage

    @property
    def held(self) -> bool:
        return self._held is not None and not self._held.done()

    @property
    def connected_instance(self) -> str | None:
        """The name of the instance that the sentinel is connected to."""
        return self._sentinel.identity.instance if self._sentinel is not None else None

    @property
    def is_direct(self) -> bool:
        """Whether PgBouncer connects to the primary's Pod, so that a move of the write Service does not affect it."""
        sentinel = self._live_sentinel()
        return sentinel is not None and sentinel.peer == sentinel.address

    async def primary_address(self) -> str | None:
        """Return the address for PgBouncer's next server connection, or None if the primary is unknown."""
        if self._held is not None and self._live_sentinel() is None:
            await asyncio.wait([self._held])  # Every hold has a time limit.
        sentinel = self._live_sentinel()
        return sentinel.peer if sentinel is not None else None

    async def run(self) -> None:
        """Keep a sentinel connected, and start a hold when it is lost. Runs until cancelled."""
        while True:
            if self.held:
                assert self._held is not None
                await asyncio.wait([self._held])
            if self._sentinel is None:
                try:
                    self._adopt_sentinel(await self._connector.connect(MAX_CONNECT_TIMEOUT))
                except Unavailable as e:
                    if str(e) not in self._problems:
                        log.warning("cannot connect to the primary: %s", e)
                    self._problems.add(str(e))
                    await self._connector.wait_to_retry(RECONNECT_INTERVAL)
                continue
            sentinel = self._sentinel
            self._problems.clear()
            login = asyncio.create_task(first_login(self._socket))
            await sentinel.lost.wait()
            login.cancel()
            if self._sentinel is sentinel and not self.held:
                log.info("lost the connection to the primary %s", sentinel.identity.instance)
                self._hold(None, MAX_HOLD_SECONDS)
            if self._sentinel is sentinel:
                self._sentinel = None

    async def pause(self, seconds: float) -> bool:
        """Hold clients before the primary stops.

        Return True once no transaction is running, or False if some are still running after `seconds`.
        """
        if self._sentinel is None and not self.held:
            # Identify the current primary, because the hold must last until there is a different one.
            with contextlib.suppress(Unavailable):
                self._adopt_sentinel(await self._connector.connect(seconds))
        end = asyncio.get_running_loop().time() + seconds
        with contextlib.suppress(MatriarchError, TimeoutError):
            await asyncio.wait_for(logins_end(self.console), seconds / 2)
        if not self.held:
            self._hold(self._sentinel.identity if self._sentinel is not None else None, seconds + MAX_HOLD_SECONDS)
        delay = 0.002  # Poll quickly, because most transactions end at once and clients are already waiting.
        while self.held and (left := end - asyncio.get_running_loop().time()) > 0:
            try:
                if not await self._busy(timeout=left):
                    return True
            except MatriarchError as e:
                log.warning("cannot check for running transactions during the pause: %s", e)
            await asyncio.sleep(delay)
            delay = min(2 * delay, 0.01)
        return False

    def resume(self) -> None:
        """End the hold because the switchover was cancelled."""
        self._released.set()

    async def close(self) -> None:
        """Release any held clients and close all connections."""
        if self._held is not None:
            self._held.cancel()
            await asyncio.wait([self._held])
        self._connector.abandon_overdue()
        self._close_sentinel()
        self._pausing.close()
        self.console.close()

    async def set_endpoint(self, endpoint: WriteEndpoint) -> None:
        """Follow the write Service's EndpointSlice, so that no client gets a response from a former primary."""
        before = self._endpoint
        self._endpoint = endpoint
        self._connector.move_to(endpoint.address or None)
        sentinel = self._live_sentinel()
        if sentinel is not None:
            if not is_replaced(sentinel.identity.instance, sentinel.address, before=before, after=endpoint):
                return
        elif not before.address or before.address == endpoint.address:
            return  # There is no former primary for clients to leave.
        self._close_sentinel()
        if not self.held:
            self._hold(None, MAX_HOLD_SECONDS)
        try:
            await self._drop_servers()
        except MatriarchError as e:
            log.warning("cannot close the connections to the old primary: %s", e)

    async def _drop_servers(self) -> None:
        servers = await self.console.query("SHOW SERVERS")
        links = {server["link"] for server in servers if server["addr"] != "unix"} - {""}  # `unix` is an Import's relay
        waiting = [c["id"] for c in await self.console.query("SHOW CLIENTS") if c["ptr"] in links] if links else []
        await self.console.query("RECONNECT")
        for client in waiting:
            with contextlib.suppress(Refused):  # the client has already disconnected
                await self.console.query(f"KILL_CLIENT {client}")

    async def _busy(self, *, timeout: float) -> bool:
        """Return whether PgBouncer is not yet paused, or still has a server connection in a transaction."""
        state = {row["key"]: row["value"] for row in await self.console.query("SHOW STATE", timeout=timeout)}
        return state.get("paused") != "yes" or bool(await self.console.query("SHOW SERVERS", timeout=timeout))

    def _hold(self, before: Identity | None, seconds: float) -> None:
        self._released.clear()
        self._held = asyncio.create_task(self._hold_until_new_primary(before, seconds))

    async def _hold_until_new_primary(self, before: Identity | None, seconds: float) -> None:
        pause = asyncio.create_task(self._pause(seconds))
        loop = asyncio.get_running_loop()
        started = loop.time()
        # A switchover target keeps the probe waiting at its connection gate until that opens, so allow more time.
        limit = MIN_CONNECT_TIMEOUT if before is None else 2 * MIN_CONNECT_TIMEOUT
        try:
            while loop.time() - started < seconds:
                await self._wait_for_old_primary(before)
                if self._released.is_set():
                    break
                asked = loop.time()
                try:
                    new_sentinel = await self._connector.connect(limit)
                except Unavailable:
                    if loop.time() - asked >= limit:
                        limit = min(limit * 2, MAX_CONNECT_TIMEOUT)
                        continue  # the timeout has already served as the delay
                else:
                    if new_sentinel.identity != before and not new_sentinel.lost.is_set():
                        self._close_sentinel()
                        self._sentinel = new_sentinel
                        # The old primary's disk may be hung, in which case it never closes its connections.
                        if before is not None:
                            with contextlib.suppress(MatriarchError):
                                await self._drop_servers()
                        break
                    new_sentinel.close()
                is_early = loop.time() - started < FAST_RETRY_PERIOD
                await self._connector.wait_to_retry(FAST_RETRY if is_early else SLOW_RETRY)
            if loop.time() - started >= seconds:
                log.warning("no new primary appeared within %.0f s", seconds)
        finally:
            self._connector.abandon_overdue()
            pause.cancel()
            self._pausing.close()
            await self._resume()
            log.info("clients were held for %.0f ms", (loop.time() - started) * 1000)

    async def _wait_for_old_primary(self, before: Identity | None) -> None:
        """Wait until the outgoing primary closes the sentinel, or the hold is released.

        An earlier probe would be one more login on that server, and would slow down the shutdown that clients are
        waiting for. The wait is limited to `SLOW_RETRY`, because a primary with a hung disk closes nothing.
        """
        sentinel = self._sentinel
        if sentinel is None or sentinel.identity != before or sentinel.lost.is_set():
            return
        waiters = [asyncio.create_task(event.wait()) for event in (sentinel.lost, self._released)]
        try:
            await asyncio.wait(waiters, timeout=SLOW_RETRY, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for waiter in waiters:
                waiter.cancel()

    async def _pause(self, seconds: float) -> None:
        try:
            await self._pausing.query("PAUSE", timeout=seconds)
        except MatriarchError as e:
            log.warning("PAUSE: %s", e)

    async def _resume(self) -> None:
        for _ in range(50):
            try:
                await self.console.query("RESUME")
            except Refused:
                return  # PgBouncer was not paused
            except Unavailable as e:
                log.warning("RESUME: %s", e)
                await asyncio.sleep(0.1)
            else:
                return

    def _live_sentinel(self) -> Sentinel | None:
        sentinel = self._sentinel
        return sentinel if sentinel is not None and not sentinel.lost.is_set() else None

    def _adopt_sentinel(self, found: Sentinel) -> None:
        if self._sentinel is None:
            self._sentinel = found
        else:  # another task connected first
            found.close()

    def _close_sentinel(self) -> None:
        if self._sentinel is not None:
            self._sentinel.close()
            self._sentinel = None
