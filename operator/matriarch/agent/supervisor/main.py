"""PID 1 of a database Pod. It starts and reaps the other processes, and enforces the fencing deadline.

It guarantees that an isolated primary stops in time, even if both the agent and PostgreSQL hang. It therefore
does very little: after start-up it never waits for a disk or a DNS lookup, and it does not depend on the agent.

When the deadline passes it suspends PostgreSQL with SIGSTOP, which fences it and frees the container's CPU for the
heartbeat. A new deadline proves that no other primary serves, and PostgreSQL resumes with its sessions. If none
arrives, it kills all children and starts them again in place. It does not exit, because the kubelet would apply a
restart back-off.

    locking ──taken──▶ running ──suspended for too long──▶ ending ──none left──▶ locking …
                          └──SIGTERM: the agent finishes or times out──▶ ending ──none left──▶ exit 0

The messages are described in `docs/internals/architecture.md`, and the protocol in `docs/internals/protocol.md`.
"""

from __future__ import annotations

import contextlib
import gc
import json
import os
import resource
import selectors
import signal
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

from matriarch.agent.clock import MILLISECOND, SECOND, boottime
from matriarch.agent.console import Console, print_startup_error
from matriarch.agent.supervisor import processes, watchdog_message
from matriarch.agent.supervisor.control_socket import Connection, ControlSocket
from matriarch.agent.supervisor.presence_port import PORT, PresencePort
from matriarch.agent.supervisor.processes import ManagedProcess
from matriarch.agent.supervisor.selector_loop import on_signals, poll_once
from matriarch.postgres.volume_lock import VolumeLock

_MAX_DEADLINE_AHEAD = 60 * SECOND  # a deadline further ahead than this is a fault and is ignored
_LOCK_LIMIT = 60 * SECOND  # covers the previous Pod's grace period and kill
_SWEEP_INTERVAL = 10 * MILLISECOND
_CONFIRMING_SWEEP = MILLISECOND  # a failover waits for the second empty listing
# Time for the agent to show life after PostgreSQL exits; it sends a keep-alive every 5 s.
_AGENT_REACTION_TIMEOUT = 10 * SECOND
_STAY_LIMIT = 10 * SECOND  # killed processes that remain for this long are blocked on a disk
_SUSPENSION_LIMIT = 5 * SECOND  # a raised `failover.silenceTimeout` adds to this
_POSTGRES_NICE = 19  # relative to the container's other processes only

_NAME = "matriarch.supervisor"


class Settings:
    """Paths, ports and commands. The command-line options exist for tests."""

    def __init__(self, arguments: Sequence[str], environment: Mapping[str, str]) -> None:
        self.lock = "/var/lib/matriarch/lock"
        self.run = "/run/matriarch"
        self.port = str(PORT)
        self.heartbeat = json.dumps([sys.executable, "-m", "matriarch.agent.heartbeat"])
        self.agent = json.dumps([sys.executable, "-m", "matriarch.agent.main"])
        self.grace = environment.get("MATRIARCH_GRACE_SECONDS", "30")
        self.ipv6 = ":" in environment.get("MATRIARCH_POD_IP", "")
        for argument in arguments:
            name, _, value = argument.removeprefix("--").partition("=")
            if name not in {"lock", "run", "port", "heartbeat", "agent"} or not value:
                raise ValueError(f"{argument!r} is not a valid option of the supervisor")
            setattr(self, name, value)
        grace = float(self.grace)
        if not 0 < grace < 86400:
            raise ValueError(f"MATRIARCH_GRACE_SECONDS is {self.grace}; it must be above 0 and below a day")
        # Kill everything shortly before the kubelet does, so that the last log lines are written.
        self.termination_time = round((grace - min(2.0, grace / 10)) * SECOND)


class Sweep:
    """An `end-others` request in progress.

    Two consecutive listings must be empty, because a single listing of /proc can miss a concurrent fork.
    """

    def __init__(self, pid: int, until: int, answer: Callable[[bool], None]) -> None:
        self.pid = pid
        self.until = until
        self.answer = answer
        self.empty = 0


class Supervisor:
    """The state machine shown in the module docstring, and its resources."""

    def __init__(self, settings: Settings, console: Console) -> None:
        self._settings = settings
        self._console = console
        self._selector = selectors.DefaultSelector()
        self._phase = "locking"
        self._give_up = boottime() + _LOCK_LIMIT
        self._logged_waiting = False
        self._ending_since = 0
        self._stuck_warnings = 0
        # A hung heartbeat process is replaced early enough for the new one to hear the voters before the deadline.
        self._heartbeat = ManagedProcess("heartbeat", longest_pause=SECOND, silence=600 * MILLISECOND)
        self._agent = ManagedProcess("agent", longest_pause=5 * SECOND, silence=30 * SECOND)
        self._postgres: int | None = None
        self._last_exit: dict[str, Any] | None = None
        self._orphaned: set[int] = set()  # sessions of dead agents, whose remaining subprocesses must be killed
        self._armed = False
        self._deadline: int | None = None
        self._deadline_epoch = 0
        self._suspended_at: int | None = None
        self._suspension_limit = _SUSPENSION_LIMIT
        self._fences = 0
        self._terminate_at: int | None = None
        self._sweeps: list[Sweep] = []
        self._sweep_at: int | None = None
        self._deadlines: socket.socket | None = None
        self._children_left = True

        family = socket.AF_INET6 if settings.ipv6 else socket.AF_INET
        self._presence = PresencePort(self._selector, console, family, int(settings.port))
        self._lock = VolumeLock(settings.lock)
        self._control = ControlSocket(
            self._selector, console, f"{settings.run}/supervisor.sock", greet=self._greet, serve=self._serve
        )
        on_signals(
            self._selector,
            [(signal.SIGCHLD, self._reap), (signal.SIGTERM, self._terminate), (signal.SIGINT, self._terminate)],
        )

    def run(self) -> NoReturn:
        while True:
            self._step(boottime())
            poll_once(self._selector, self._wake_at())

    def _wake_at(self) -> int | None:
        if self._phase != "running":
            return boottime() + (_SWEEP_INTERVAL if self._phase == "ending" else 10 * _SWEEP_INTERVAL)
        instants = [h.start_at if h.pid is None else h.kill_at for h in (self._heartbeat, self._agent)]
        deadline = self._deadline if self._suspended_at is None else self._suspended_at + self._suspension_limit
        optional = (self._sweep_at, self._terminate_at, deadline if self._armed else None)
        return min(*instants, *(i for i in optional if i is not None))

    def _step(self, now: int) -> None:
        if self._phase == "running":
            self._check_deadline(now)
        if self._phase == "running" and self._terminate_at is not None and now >= self._terminate_at:
            self._kill_all("the termination grace period has expired")
        match self._phase:
            case "locking":
                self._try_lock(now)
            case "running":
                if self._sweep_at is not None and now >= self._sweep_at:
                    self._sweep(now)
                for helper, start in ((self._heartbeat, self._start_heartbeat), (self._agent, self._start_agent)):
                    if helper.pid is None and now >= helper.start_at:
                        start(now)
                    elif self._is_hung(helper, now):
                        self._console.log(f"the {helper.name} is not responding: killing it")
                        processes.kill([helper.pid] if helper.pid is not None else [])
            case "ending":
                self._finish_ending(now)

    def _is_hung(self, helper: ManagedProcess, now: int) -> bool:
        if helper.pid is None or now < helper.kill_at:
            return False
        busy = processes.is_busy(helper.pid)
        self._read_deadlines()  # after the state, or a keep-alive sent in between would be missed
        return helper.hangs(now, busy=busy)

    # The volume lock

    def _try_lock(self, now: int) -> None:
        if self._lock.take():
            self._phase = "running"
            self._logged_waiting = False
            self._heartbeat.reset()
            self._agent.reset()
            self._step(now)
        elif now >= self._give_up:
            self._console.log(
                f"{self._settings.lock} is still locked after {_LOCK_LIMIT // SECOND} s: another Pod uses "
                "this volume. Find and delete that Pod; this one restarts automatically."
            )
            raise SystemExit(1)
        elif not self._logged_waiting:
            self._logged_waiting = True
            self._console.log(f"{self._settings.lock} is locked by another Pod on this volume: waiting for it to exit")

    # The fencing deadline

    def _is_overdue(self) -> bool:
        return self._armed and self._deadline is not None and boottime() >= self._deadline

    def _check_deadline(self, now: int) -> None:
        if self._is_overdue():
            self._read_deadlines()  # a newer deadline may be queued if this process was stalled
        if not self._is_overdue():
            if self._suspended_at is not None:
                processes.kill([-1], signal.SIGCONT)
                self._console.log(f"the suspension ended after {(now - self._suspended_at) // MILLISECOND} ms")
                self._suspended_at = None
        elif self._suspended_at is None:
            processes.kill([-1], signal.SIGSTOP)  # no fork can escape a signal to all processes
            processes.kill([pid for pid in (self._heartbeat.pid, self._agent.pid) if pid], signal.SIGCONT)
            self._suspended_at = boottime()
            late = (self._suspended_at - (self._deadline or 0)) / MILLISECOND
            self._console.log(f"suspending PostgreSQL: the fencing deadline passed {late:.1f} ms ago")
        elif now >= self._suspended_at + self._suspension_limit:
            self._fences += 1
            self._kill_all("no voter responds and the Lease is not renewed")

    def _read_deadlines(self) -> None:
        for _ in range(64):
            if self._deadlines is None:
                return
            try:
                raw = self._deadlines.recv(64)
            except (BlockingIOError, InterruptedError):
                return
            except OSError as error:
                self._console.log(f"cannot read deadlines from the heartbeat process: {error}")
                return
            if len(raw) == watchdog_message.BYTES:
                epoch, deadline = watchdog_message.unpack(raw)
                now = boottime()
                self._heartbeat.record_keep_alive(now)
                if deadline is None or deadline > now + _MAX_DEADLINE_AHEAD:
                    continue
                # A restarted heartbeat process knows only an old renewal, which must not move the deadline back.
                if epoch > self._deadline_epoch or deadline > (self._deadline or 0):
                    self._deadline = max(deadline, self._deadline or 0)
                    self._deadline_epoch = epoch

    def _kill_all(self, reason: str) -> None:
        os.kill(-1, signal.SIGKILL)  # before anything else; -1 excludes PID 1 itself
        self._phase, self._ending_since, self._stuck_warnings = "ending", boottime(), 0
        self._armed = False
        self._deadline = None
        self._suspended_at = None
        for sweep in self._sweeps:
            sweep.answer(False)  # noqa: FBT003 - the argument is the result
        self._sweeps = []
        self._sweep_at = None
        self._orphaned.clear()
        self._console.log(f"killing all processes: {reason}")

    def _finish_ending(self, now: int) -> None:
        self._reap()
        left = [pid for pid in processes.living() if pid != 1]
        if left or self._children_left:
            processes.kill(left)
            stayed = (now - self._ending_since) // _STAY_LIMIT
            if stayed > self._stuck_warnings:
                # Do not exit. That would release the lock while they may still write, and the kernel would wait for
                # them anyway.
                self._stuck_warnings = stayed
                self._console.log(
                    f"processes {left} cannot be killed: they are blocked on disk I/O. The volume stays "
                    "locked, and nothing starts until they exit. Check the node and its storage."
                )
            return
        took = (boottime() - self._ending_since) / MILLISECOND
        self._console.log(f"all processes have exited, {took:.0f} ms after the kill")
        if self._terminate_at is not None:
            raise SystemExit(0)
        self._lock.drop()
        self._phase = "locking"
        self._give_up = now + _LOCK_LIMIT

    # Child processes

    def _start_heartbeat(self, now: int) -> None:
        if self._deadlines is not None:
            self._read_deadlines()  # the previous process's last deadline still counts
            self._selector.unregister(self._deadlines)
            self._deadlines.close()
        self._deadlines, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._deadlines.settimeout(0)
        self._selector.register(self._deadlines, selectors.EVENT_READ, self._read_deadlines)
        env = {**os.environ, watchdog_message.ENVIRONMENT: str(theirs.fileno())}
        argv = json.loads(self._settings.heartbeat)
        self._heartbeat.started(processes.spawn(argv, env, inherit=[theirs.fileno()]), now)
        theirs.close()

    def _start_agent(self, now: int) -> None:
        # Importing aiohttp loads all public CAs (2 MB), but the agent trusts only the cluster's own CA.
        env = {"SSL_CERT_FILE": os.devnull, **os.environ}
        self._agent.started(processes.spawn(json.loads(self._settings.agent), env), now)

    def _reap(self) -> None:
        ended, self._children_left = processes.reap()
        now = boottime()
        if ended and self._sweeps:
            self._sweep_at = now  # these may have been the last processes that a fence waits for
        for pid, status in ended:
            if pid == self._postgres:
                self._postgres = None
                self._last_exit = {"event": "exit", "name": "postgres", "pid": pid, "status": status}
                self._control.broadcast(self._last_exit)
                # Voters wait for the agent to act while heartbeats continue.
                self._agent.require_keep_alive_by(now + _AGENT_REACTION_TIMEOUT)
            elif pid == self._agent.pid:
                self._agent.ended(now)
                self._agent_ended(pid, status, now)
            elif pid == self._heartbeat.pid:
                self._heartbeat.ended(now)
                if self._phase == "running":
                    self._console.log(f"the heartbeat process exited with status {status}; restarting it")

    def _agent_ended(self, pid: int, status: int, now: int) -> None:
        if self._phase != "running":
            return
        if self._terminate_at is not None and status == 0:
            self._kill_all("the agent has completed its shutdown")
            return
        # Kill the agent's subprocesses, so that a new base backup does not run alongside the old one.
        self._orphaned.add(pid)
        self._sweep_at = now
        self._console.log(f"the agent exited with status {status}; restarting it")

    def _sweep(self, now: int) -> None:
        for session in list(self._orphaned):
            left = processes.living(session=session)
            processes.kill(left)
            if not left:
                self._orphaned.discard(session)
        for sweep in list(self._sweeps):
            keep = {1, sweep.pid, self._heartbeat.pid, self._agent.pid}
            left = [pid for pid in processes.living() if pid not in keep]
            processes.kill(left)
            sweep.empty = 0 if left else sweep.empty + 1
            if sweep.empty == 2 or now >= sweep.until:
                self._sweeps.remove(sweep)
                sweep.answer(sweep.empty == 2)
        pause = _CONFIRMING_SWEEP if any(sweep.empty for sweep in self._sweeps) else _SWEEP_INTERVAL
        self._sweep_at = now + pause if self._orphaned or self._sweeps else None

    def _terminate(self) -> None:
        if self._terminate_at is not None:
            return
        now = boottime()
        if self._phase == "locking":
            self._console.log("termination requested before any process was started")
            raise SystemExit(0)
        self._terminate_at = now + self._settings.termination_time
        self._console.log(
            f"termination requested: the agent has {self._settings.termination_time / SECOND:.1f} s to shut down"
        )
        self._control.broadcast({"event": "terminate", "deadline": self._terminate_at})

    # The agent's requests

    def _greet(self, connection: Connection) -> None:
        """Send a new connection the events that it may have missed."""
        if self._last_exit is not None:
            connection.send({**self._last_exit, "again": True})
        if self._terminate_at is not None:
            connection.send({"event": "terminate", "deadline": self._terminate_at})

    def _serve(self, connection: Connection, message: dict[str, Any]) -> None:
        identity = message.get("id")
        if connection.pid == self._agent.pid:
            self._agent.record_keep_alive(boottime())

        def answer(error: str = "", **fields: Any) -> None:
            connection.send({"id": identity, "ok": not error, **({"error": error} if error else fields)})

        match message:
            case {"op": "alive"}:
                pass
            case {"op": "extend-suspension", "by": int(extra)} if extra >= 0:
                self._suspension_limit = _SUSPENSION_LIMIT + extra
            case _ if self._phase != "running":
                answer("all processes are being killed: retry after the restart")
            case {"op": "start", "name": "postgres", "argv": [str(), *_] as argv, "env": dict(env)}:
                if self._postgres is not None:
                    answer(f"postgres is already running as process {self._postgres}")
                elif not all(isinstance(text, str) for text in (*argv, *env, *env.values())):
                    answer("argv and env must contain only strings")
                elif self._sweeps:
                    answer("end-others is in progress: start postgres after it returns")
                else:
                    self._postgres = processes.spawn(argv, env, nice=_POSTGRES_NICE)
                    answer(pid=self._postgres)
            case {"op": "state"}:
                answer(
                    postgres=self._postgres,
                    last_exit=self._last_exit,
                    armed=self._armed,
                    deadline=self._deadline,
                    fences=self._fences,
                    terminating=self._terminate_at is not None,
                )
            case {"op": "end-others", "timeout": int() | float() as seconds} if 0 < seconds <= 600:
                self._kill_others(connection, seconds, answer)
            case {"op": "arm"}:
                self._read_deadlines()
                if self._deadline is None:
                    answer("no deadline is known yet: the heartbeat process has not reported one")
                elif self._deadline <= boottime():
                    answer("the last deadline has passed: the Lease must be renewed or voters must respond first")
                else:
                    self._armed = True
                    answer()
            case {"op": "disarm"}:
                self._read_deadlines()
                self._armed = False
                self._deadline = None
                answer()
            case _:
                answer(f"unknown operation {message.get('op')!r} or invalid fields")

    def _kill_others(self, connection: Connection, seconds: float, answer: Callable[..., None]) -> None:
        now = boottime()

        def done(gone: bool) -> None:
            if gone:
                answer()
            else:
                answer("some processes cannot be killed: they are blocked on disk I/O")

        self._sweeps.append(Sweep(connection.pid, now + round(seconds * SECOND), done))
        self._sweep_at = now


def main() -> NoReturn:
    console = Console(_NAME)
    if os.getpid() != 1:
        print_startup_error(
            _NAME,
            "must be PID 1 of its container, because it kills every process that it can see. Run it as the entry "
            "point.",
        )
        raise SystemExit(64)
    os.umask(0o077)
    try:
        supervisor = Supervisor(Settings(sys.argv[1:], os.environ), console)
    except (OSError, ValueError) as error:
        print_startup_error(_NAME, f"cannot start: {error}")
        raise SystemExit(1) from None
    _stay_in_memory()
    supervisor.run()


def _stay_in_memory() -> None:
    """Try to lock this process in memory. A page fault on a hung disk would delay the fencing deadline."""
    gc.collect()
    gc.freeze()
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY:
        import ctypes

        with contextlib.suppress(OSError, AttributeError):
            ctypes.CDLL(None).mlockall(1 | 2 | 4)  # MCL_CURRENT, MCL_FUTURE, MCL_ONFAULT: lock only the pages in use
