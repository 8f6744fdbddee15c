"""The agent's client for `/run/matriarch/supervisor.sock`, for operations that only PID 1 can perform.

Every call raises Refused if the supervisor rejects it, and Unavailable if the supervisor does not respond in time. In
the latter case the outcome is unknown, and `state` shows it.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from matriarch.agent.supervisor.seqpacket import SeqpacketClient
from matriarch.common.errors import Refused, Unavailable

log = logging.getLogger(__name__)

SOCKET = "/run/matriarch/supervisor.sock"
_KEEPALIVE_INTERVAL = 5.0  # seconds between keep-alives; an agent that is silent for 30 s is killed and restarted


@dataclass(frozen=True, slots=True)
class ProcessExit:
    """A process started for the agent has exited. `status` is its exit code, or the negated signal number."""

    name: str
    pid: int
    status: int


@dataclass(frozen=True, slots=True)
class TerminationRequested:
    """The kubelet is terminating this Pod. At `deadline` (boot-time ns) the supervisor kills all processes.

    The agent stops PostgreSQL and exits with status 0. The supervisor then kills the remaining processes and exits.
    """

    deadline: int


@dataclass(frozen=True, slots=True)
class SupervisorState:
    """`postgres` is the postmaster's PID, `deadline` is in boot-time ns, and `fences` counts expired deadlines."""

    postgres: int | None
    last_exit: ProcessExit | None
    armed: bool
    deadline: int | None
    fences: int
    terminating: bool


class SupervisorClient:
    """Create with `await SupervisorClient.connect()`, once per agent. The client reconnects automatically."""

    def __init__(self, path: str = SOCKET) -> None:
        self.events: asyncio.Queue[ProcessExit | TerminationRequested] = asyncio.Queue(maxsize=64)
        self._ids = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._last_exit: ProcessExit | None = None
        self._first = True
        self._terminating = False
        self._connection = SeqpacketClient(path, on_open=_nothing, on_message=self._receive, on_lost=self._lost)
        self._alive = asyncio.create_task(self._send_keepalives(), name="supervisor keepalive")

    @classmethod
    async def connect(cls, path: str = SOCKET, *, timeout: float = 10.0) -> SupervisorClient:
        """Connect to `path`. Raises Unavailable if no process listens there within `timeout` seconds."""
        client = cls(path)
        if not await client._connection.wait_open(timeout):
            await client.close()
            raise Unavailable(f"The supervisor is not listening at {path}; this Pod cannot start PostgreSQL.")
        return client

    async def start_postgres(self, argv: Sequence[str], env: Mapping[str, str], *, timeout: float = 5.0) -> int:
        """Start the postmaster in its own session at the lowest priority, and return its PID.

        Raises Refused if one is already running. A program that cannot be executed produces a ProcessExit with status
        127. `env` is the child's complete environment.
        """
        response = await self._call({"op": "start", "name": "postgres", "argv": list(argv), "env": dict(env)}, timeout)
        return int(response["pid"])

    async def state(self, *, timeout: float = 5.0) -> SupervisorState:
        """Return the supervisor's current state, which it serves from memory."""
        response = await self._call({"op": "state"}, timeout)
        last = response["last_exit"]
        return SupervisorState(
            postgres=response["postgres"],
            last_exit=ProcessExit(last["name"], last["pid"], last["status"]) if last is not None else None,
            armed=response["armed"],
            deadline=response["deadline"],
            fences=response["fences"],
            terminating=response["terminating"],
        )

    async def kill_others(self, timeout: float = 5.0) -> bool:
        """SIGKILL every process except the supervisor, the heartbeat process and this agent, until none is left.

        This includes the agent's own children. Return False if some remain after `timeout` seconds because they are
        blocked on a disk. The caller must not report those as stopped.
        """
        try:
            await self._call({"op": "end-others", "timeout": timeout}, timeout + 2.0)
        except Refused:
            return False
        return True

    async def arm(self, *, timeout: float = 5.0) -> None:
        """Start enforcing the heartbeat process's fencing deadline.

        Raises Refused if no future deadline is known, which means that the heartbeat process has no state with `fence`
        yet. The `deadline` in its view shows when it has.
        """
        await self._call({"op": "arm"}, timeout)

    async def disarm(self, *, timeout: float = 5.0) -> None:
        """Stop enforcing the deadline and forget it, once no server that needs it can acknowledge or serve reads."""
        await self._call({"op": "disarm"}, timeout)

    async def extend_suspension(self, by: int) -> None:
        """Let PostgreSQL stay suspended for `by` ns more than the default before it is killed."""
        await self._connection.send(json.dumps({"op": "extend-suspension", "by": by}).encode())

    async def close(self) -> None:
        self._alive.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._alive
        await self._connection.close()

    async def _send_keepalives(self) -> None:
        while True:
            await self._connection.send(b'{"op": "alive"}')
            await asyncio.sleep(_KEEPALIVE_INTERVAL)

    async def _call(self, request: dict[str, Any], timeout: float) -> dict[str, Any]:
        identity = next(self._ids)
        response: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._waiting[identity] = response
        try:
            async with asyncio.timeout(timeout):
                await self._connection.wait_open(timeout)
                if not await self._connection.send(json.dumps({"id": identity, **request}).encode()):
                    raise Unavailable(f"Cannot send {request['op']!r} to the supervisor: no connection.")
                reply = await response
        except TimeoutError:
            raise Unavailable(f"The supervisor did not answer {request['op']!r} within {timeout:g} s.") from None
        finally:
            del self._waiting[identity]
        if not reply.get("ok"):
            raise Refused(str(reply.get("error", "The supervisor refused without a reason.")))
        return reply

    def _receive(self, raw: bytes) -> None:
        message = json.loads(raw)
        match message:
            case {"event": "exit", "name": name, "pid": pid, "status": status}:
                # "again" marks the last exit before this connection, which can be new only after a reconnect.
                exited = ProcessExit(name, pid, status)
                known = message.get("again", False) and (self._first or exited == self._last_exit)
                self._last_exit = exited
                if not known:
                    self._put(exited)
            case {"event": "terminate", "deadline": deadline}:
                if not self._terminating:
                    self._terminating = True
                    self._put(TerminationRequested(deadline))
            case {"id": identity} if (waiting := self._waiting.get(identity)) is not None and not waiting.done():
                waiting.set_result(message)
            case _:
                log.debug("late or unknown message from the supervisor: %s", message)

    def _put(self, event: ProcessExit | TerminationRequested) -> None:
        if self.events.full():
            self.events.get_nowait()  # the queue is not being read, and the newest event matters most
        self.events.put_nowait(event)

    def _lost(self) -> None:
        self._first = False
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(Unavailable("The connection to the supervisor was lost before it answered."))


async def _nothing() -> None:
    return None
