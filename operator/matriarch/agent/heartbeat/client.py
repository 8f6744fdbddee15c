"""The agent's client for `/run/matriarch/heartbeat.sock`. It sends the agent's state and receives heartbeat views."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.heartbeat.messages import MAX_MESSAGE, HeartbeatState, HeartbeatView, decode_view, encode_state
from matriarch.agent.supervisor.seqpacket import SeqpacketClient
from matriarch.common.errors import Unavailable

log = logging.getLogger(__name__)

SOCKET = "/run/matriarch/heartbeat.sock"
_STALE = SECOND


class HeartbeatClient:
    """Create with `await HeartbeatClient.connect()`. The client reconnects automatically and resends the last state.

    `view` is the newest view. Its `sequence` is 0 until the current heartbeat process has accepted a state from this
    client, so a restarted agent or heartbeat process is never mistaken for its predecessor. `received` is the boot time
    at which the view was taken. If that is more than about a second ago, the heartbeat process is hung.
    """

    def __init__(self, path: str = SOCKET) -> None:
        self.view = HeartbeatView(sequence=0)
        self.received: int | None = None
        self._waiting: dict[asyncio.Future[None], Callable[[], bool] | None] = {}  # waiters for the next view
        self._state: HeartbeatState | None = None
        self._connection = SeqpacketClient(
            path,
            on_open=self._opened,
            on_message=self._receive,
            on_lost=self._lost,
            max_message=MAX_MESSAGE,
            newest_only=True,
        )

    @classmethod
    async def connect(cls, path: str = SOCKET, *, timeout: float = 10.0) -> HeartbeatClient:
        """Connect to `path`. Raises Unavailable if no process listens there within `timeout` seconds."""
        client = cls(path)
        if not await client._connection.wait_open(timeout):
            await client.close()
            raise Unavailable(
                f"The heartbeat process is not listening at {path}; this instance cannot be primary or vote."
            )
        return client

    async def send(self, state: HeartbeatState) -> None:
        """Send a new state. Its `sequence` must be higher than any that this client has sent before.

        If the heartbeat process is down, the state is sent when it returns. Use `in_force` to confirm that it applies.
        """
        if self._state is not None and state.sequence <= self._state.sequence:
            raise ValueError(f"sequence {state.sequence} is not higher than {self._state.sequence}")
        self._state = state
        await self._connection.send(encode_state(state))

    async def in_force(self, sequence: int, timeout: float) -> bool:
        """Wait up to `timeout` seconds for state `sequence` or a later one to apply, and return whether it does.

        Once this returns True, no more peer leases are granted under an older state, and `view` includes all that were.
        """
        loop = asyncio.get_running_loop()
        until = loop.time() + timeout
        while self.view.sequence < sequence and (left := until - loop.time()) > 0:
            await self.next_view(left)
        return self.view.sequence >= sequence

    async def next_view(self, timeout: float, *, when: Callable[[], bool] | None = None) -> HeartbeatView:
        """Wait for the next view for which `when` is true, if given. After `timeout` seconds, return the current view.

        `when` is called after `view` is updated, on every one or two heartbeats. It must be very cheap and must not
        raise.
        """
        loop = asyncio.get_running_loop()
        # This runs on every heartbeat. A future and a timer are much cheaper than a Condition with a timeout.
        waiter = loop.create_future()
        timer = loop.call_later(timeout, _wake, waiter)
        self._waiting[waiter] = when
        try:
            await waiter
        finally:
            timer.cancel()
            del self._waiting[waiter]
        return self.view

    async def close(self) -> None:
        await self._connection.close()

    async def _opened(self) -> None:
        if self._state is not None:
            await self._connection.send(encode_state(self._state))

    def _receive(self, raw: bytes) -> None:
        try:
            view, at = decode_view(raw)
        except ValueError as error:
            log.warning("invalid message from the heartbeat process: %s", error)
            return
        if boottime() - at > _STALE:
            return  # sent before this process was paused; a fresh view follows
        self.received = at
        self._publish(view)

    def _lost(self) -> None:
        self._publish(replace(self.view, sequence=0))

    def _publish(self, view: HeartbeatView) -> None:
        self.view = view
        for waiter, when in self._waiting.items():
            if when is None or when():
                _wake(waiter)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
