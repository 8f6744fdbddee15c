"""The heartbeat process, which tracks the liveness of peers and computes the primary's fencing deadline.

The supervisor starts it as a separate process, so that a busy, hung or dead agent neither fences a healthy primary nor
keeps a failed one running. It is small, keeps using the last state that the agent sent, and never waits for a disk
after start-up (its key is on a memory volume). This module handles the sockets. The rules are in `failure_detector.py`
and `presence.py`.
"""

from __future__ import annotations

import contextlib
import gc
import os
import selectors
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

from matriarch.agent.clock import MILLISECOND, boottime
from matriarch.agent.console import Console, print_startup_error
from matriarch.agent.heartbeat.datagrams import MAX_PACKET, PORT, SESSION_BYTES, Context, decode, encode
from matriarch.agent.heartbeat.failure_detector import BEAT_INTERVAL, FailureDetector, OutgoingPacket
from matriarch.agent.heartbeat.keys import HeartbeatKeys
from matriarch.agent.heartbeat.messages import parse_state, view_fields
from matriarch.agent.heartbeat.presence import Presence
from matriarch.agent.supervisor import watchdog_message
from matriarch.agent.supervisor.control_socket import Connection, ControlSocket
from matriarch.agent.supervisor.presence_port import PORT as PRESENCE_PORT
from matriarch.agent.supervisor.selector_loop import on_signals, poll_once
from matriarch.decide.ha.election import SUSPECT

_NAME = "matriarch.heartbeat"
_KEEPALIVE_INTERVAL = BEAT_INTERVAL + 40 * MILLISECOND
"""The longest interval between keep-alives to the supervisor.

It is slightly longer than the heartbeat interval. The answers to a primary's heartbeat extend the deadline just after
that heartbeat, and the update doubles as the keep-alive.
"""
_VIEW_INTERVAL = 2 * BEAT_INTERVAL + BEAT_INTERVAL // 2
"""The longest interval between views for the agent. Unchanged views go out with every second heartbeat.

A missed heartbeat counts as a change and is reported at once.
"""
_KEEPALIVE_SLACK = 60 * MILLISECOND
"""A voter's keep-alive that is due this soon is sent early, usually with a heartbeat answer, to save a wake-up."""
_MAX_SLEEP = BEAT_INTERVAL + 50 * MILLISECOND
"""The longest sleep. It lets a voter sleep until a heartbeat arrives instead of waking when one is due."""


class Settings:
    """Paths and ports. The command-line options exist for tests."""

    def __init__(self, arguments: Sequence[str], environment: Mapping[str, str]) -> None:
        self.run = "/run/matriarch"
        self.key = "/etc/matriarch/tls/heartbeat.key"
        self.port = str(PORT)
        self.presence = str(PRESENCE_PORT)
        for argument in arguments:
            name, _, value = argument.removeprefix("--").partition("=")
            if name not in {"run", "key", "port", "presence"} or not value:
                raise ValueError(f"{argument!r} is not a valid option of the heartbeat process")
            setattr(self, name, value)
        self.address = environment.get("MATRIARCH_POD_IP", "")
        try:
            self.context = Context(environment["MATRIARCH_NAMESPACE"], environment["MATRIARCH_CLUSTER"])
        except KeyError as error:
            raise ValueError(f"the environment variable {error.args[0]} is not set") from None
        number = environment.get(watchdog_message.ENVIRONMENT)
        self.watchdog_fd = int(number) if number else None


class Heartbeat:
    """The state and event loop of the process. `run` never returns."""

    def __init__(self, settings: Settings, console: Console) -> None:
        now = boottime()
        self._console = console
        self._context = settings.context
        self._port = int(settings.port)
        self._selector = selectors.DefaultSelector()
        self._keys = HeartbeatKeys(settings.key)
        self._read_keys(now)
        self._detector = FailureDetector(os.urandom(SESSION_BYTES), now)
        self._presence = Presence(
            self._selector,
            heard=lambda: self._detector.heard(self._presence.instance),
            changed=self._mark_changed,
            clock=boottime,
            port=int(settings.presence),
        )
        self._agent: Connection | None = None
        self._sequence = 0  # sequence of the state in force, for the current agent connection
        self._view_at = self._keepalive_at = now
        self._sent_deadline: tuple[int, int | None] | None = None  # the (epoch, deadline) last sent to the supervisor
        self._watchdog = socket.socket(fileno=settings.watchdog_fd) if settings.watchdog_fd is not None else None
        if self._watchdog is not None:
            self._watchdog.settimeout(0)
            os.set_inheritable(self._watchdog.fileno(), False)  # noqa: FBT003 - positional only

        family = socket.AF_INET6 if ":" in settings.address else socket.AF_INET
        self._udp = socket.socket(family, socket.SOCK_DGRAM)
        self._udp.settimeout(0)
        self._udp.bind((settings.address, self._port))
        self._selector.register(self._udp, selectors.EVENT_READ, self._receive)
        self._control = ControlSocket(
            self._selector, console, f"{settings.run}/heartbeat.sock", greet=self._greet, serve=self._serve
        )
        on_signals(self._selector, [(signal.SIGTERM, self._stop), (signal.SIGINT, self._stop)])

    def run(self) -> NoReturn:
        while True:
            self._step(boottime())
            instants = [
                self._detector.due(),
                self._view_at,
                self._presence.due(),
                self._keepalive_at if self._watchdog else None,
            ]
            poll_once(self._selector, min(i for i in instants if i is not None), longest=_MAX_SLEEP)

    def _step(self, now: int) -> None:
        self._presence.tick(now)
        packets = self._detector.tick(now)
        self._notify(now)
        self._send(packets, now)

    def _notify(self, now: int) -> None:
        """Notify the supervisor before the agent, so that the deadline in a view is already in force."""
        self._notify_supervisor(now)
        if self._detector.changed or now >= self._view_at - 3 * BEAT_INTERVAL // 4:
            self._notify_agent(now)

    def _notify_supervisor(self, now: int) -> None:
        deadline = self._detector.deadline if self._detector.enforces_deadline else None
        message = (deadline.epoch, deadline.at) if deadline is not None else (0, None)
        due = self._keepalive_at - (_KEEPALIVE_SLACK if deadline is None else 0)
        if self._watchdog is None or (message == self._sent_deadline and now < due):
            return
        self._keepalive_at = now + _KEEPALIVE_INTERVAL
        with contextlib.suppress(OSError):  # the supervisor is stalled; the next keep-alive resends the newest deadline
            self._watchdog.send(watchdog_message.pack(*message))
            self._sent_deadline = message

    def _notify_agent(self, now: int) -> None:
        self._view_at = now + _VIEW_INTERVAL
        if self._agent is None or not self._agent.idle:
            self._detector.changed = True  # notify the agent as soon as it reads again
            return  # a hung agent then finds the newest view instead of a queue of old ones
        self._detector.changed = False
        view = view_fields(self._detector.view(self._sequence), now)
        for peer in view["peers"]:
            if peer["instance"] == self._presence.instance:
                peer["presence"] = self._presence.state
                peer["closed_at"] = self._presence.closed_at
        self._agent.send(view)

    def _receive(self) -> None:
        for _ in range(64):  # a flood must not delay the heartbeats
            try:
                raw, address = self._udp.recvfrom(MAX_PACKET + 1)
            except (BlockingIOError, InterruptedError):
                return
            except OSError:
                continue  # an ICMP error for an earlier packet, which tells no more than silence
            now = boottime()
            known = decode(raw, self._keys.accepted(now), self._context)
            if known is None:
                continue
            packet, key = known
            if now >= self._detector.due():
                self._step(now)  # an answer without the overdue heartbeat would look as if the primary had stepped down
            silent = self._is_silent(packet.sender, now)
            answers = self._detector.receive(packet, str(address[0]), key, now)
            if silent and packet.sender == self._presence.instance:
                self._presence.renew()
            # The first peer lease of an epoch must be sent to the agent before the primary can rely on it.
            self._notify(now)
            self._send(answers, now)

    def _is_silent(self, instance: str, now: int) -> bool:
        last_contact = self._detector.heard(instance)
        return last_contact is not None and now - last_contact >= SUSPECT

    def _send(self, packets: Sequence[OutgoingPacket], now: int) -> None:
        signing_key = self._keys.signing_key(now)
        for out in packets:
            key = out.key or signing_key
            if key is None:
                continue
            with contextlib.suppress(OSError):  # no route or a full queue is the same as a lost packet
                self._udp.sendto(encode(out.packet, key, self._context), (out.address, self._port))

    # The connection to the agent

    def _greet(self, connection: Connection) -> None:
        if self._agent is not None:
            self._control.close(self._agent, "a newer agent connected")
        connection.shrink_send_buffer()
        self._agent = connection
        self._sequence = 0
        self._notify_agent(boottime())

    def _serve(self, connection: Connection, message: dict[str, Any]) -> None:
        if connection is not self._agent:
            return
        try:
            state = parse_state(message)
        except ValueError as error:
            self._control.close(connection, str(error))
            return
        if state.sequence < self._sequence:
            return
        now = boottime()
        self._read_keys(now)
        self._detector.apply(state, now)
        self._sequence = state.sequence
        holder = state.holder.instance if state.holder is not None and state.role != "holder" else ""
        watched = holder if holder != state.me.instance else ""
        self._presence.follow(watched, state.addresses.get(watched, ""))
        self._notify(now)

    def _read_keys(self, now: int) -> None:
        if error := self._keys.read(now):
            self._console.log(error)

    def _mark_changed(self) -> None:
        self._detector.changed = True

    def _stop(self) -> None:
        raise SystemExit(0)


def main() -> NoReturn:
    console = Console(_NAME)
    try:
        heartbeat = Heartbeat(Settings(sys.argv[1:], os.environ), console)
    except (OSError, ValueError) as error:
        print_startup_error(_NAME, f"cannot start: {error}")
        raise SystemExit(1) from None
    gc.collect()
    gc.freeze()
    heartbeat.run()
