"""The external client for outage measurements. It inserts unique rows and logs which were acknowledged.

It takes a database's plain `uri` unchanged, as an application would: N connections, each of which inserts a new id
every 10 ms, with a connect timeout of 1 s and a statement timeout of 2 s of its own. After an error it reconnects at
once, then with a small back-off. It runs as a process of its own, so that nothing else of a benchmark or a demo delays
it, and it knows nothing of Kubernetes: `--resolve name=address` stands for the cluster's DNS.

With `--reconnect`, every write uses a new connection.

SIGUSR1 pauses the clients with their connections open, and SIGUSR2 resumes them.

The uri comes from DATABASE_URL, so that no password is in an argument. One line is logged for each attempt:
`ended started client id outcome error`, times in nanoseconds of CLOCK_MONOTONIC, outcome one of
  ok       the server acknowledged the commit without a warning
  failed   certainly not committed: no connection, or the server refused the statement
  unknown  the connection broke, time ran out, or the wait for replication was cancelled
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, TextIO
from urllib.parse import urlsplit

import asyncpg

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

Outcome = Literal["ok", "failed", "unknown"]

CONNECT_TIMEOUT = 1.0
STATEMENT_TIMEOUT = 2.0
INTERVAL = 0.010
BACK_OFF = (0.0, 0.01, 0.02, 0.05)  # seconds before each further try to connect; the last one repeats
# The back-off after "too many connections", because each attempt costs both sides a password hash.
CONNECTION_LIMIT_BACK_OFF = 0.5
FIRST_RECONNECTING = 8  # client number; it keeps the ids apart from those of an ordinary load in the same second

TABLE = "CREATE TABLE IF NOT EXISTS outage_writes (id bigint PRIMARY KEY, written timestamptz NOT NULL DEFAULT now())"
INSERT = "INSERT INTO outage_writes (id) VALUES ($1)"

CLIENT_ERRORS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
"""What asyncpg raises for a connection that broke or was refused, beside OSError and TimeoutError."""

# These SQLSTATEs mean that the session was terminated, not that the statement failed: a commit that was
# already local may still become durable (57P01 admin_shutdown, 57P02 crash_shutdown, 57P05 idle_session_timeout).
SESSION_ENDED = ("57P01", "57P02", "57P05")


@dataclass(frozen=True, slots=True)
class Run:
    """The ids of one run: unique over runs, clients and attempts. `number` is below 2**31."""

    number: int

    @classmethod
    def now(cls) -> Run:
        return cls(int(time.time()) & 0x7FFFFFFF)

    def id(self, client: int, attempt: int) -> int:
        return self.number << 32 | client << 28 | attempt

    @property
    def bounds(self) -> tuple[int, int]:
        return self.number << 32, (self.number + 1) << 32


class Resolver(asyncio.SelectorEventLoop):
    """An event loop with static host name overrides, like `curl --resolve`."""

    def __init__(self, names: Mapping[str, str]) -> None:
        super().__init__()
        self._names = names

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        return await super().getaddrinfo(self._names.get(host, host), port, **options)


class Writer:
    """Writes rows through a single connection."""

    def __init__(
        self, uri: str, run: Run, client: int, log: TextIO, interval: float, *, timeout: float = STATEMENT_TIMEOUT
    ) -> None:
        self._uri = uri
        self._run = run
        self._client = client
        self._log = log
        self._interval = interval
        self._timeout = timeout
        self._connection: Any = None
        self._warned = False

    async def write(self, stop: asyncio.Event, busy: asyncio.Event, *, reconnect: bool = False) -> None:
        """Write while `busy` is set. When `stop` is set, finish the current attempt and return."""
        attempt = failures = 0
        due = time.monotonic()
        while not stop.is_set():
            if not busy.is_set():
                await busy.wait()
                continue
            started = time.monotonic_ns()
            if self._connection is None:
                error = await self._connect()
                if error is not None:
                    self._record(started, 0, "failed", error)
                    crowded = error.startswith(asyncpg.TooManyConnectionsError.__name__)
                    await asyncio.sleep(
                        CONNECTION_LIMIT_BACK_OFF if crowded else BACK_OFF[min(failures, len(BACK_OFF) - 1)]
                    )
                    failures += 1
                    continue
            failures = 0
            attempt += 1
            key = self._run.id(self._client, attempt)
            started = time.monotonic_ns()
            outcome, error = await self._insert(key)
            self._record(started, key, outcome, error)
            if outcome != "ok" or reconnect:
                self._drop()
            due = max(due + self._interval, time.monotonic())
            await asyncio.sleep(due - time.monotonic())
        self._drop()

    async def _connect(self) -> str | None:
        try:
            self._connection = await asyncpg.connect(self._uri, timeout=CONNECT_TIMEOUT)
        except (OSError, TimeoutError, *CLIENT_ERRORS) as e:
            return _describe_error(e)
        self._connection.add_log_listener(self._listen)
        return None

    def _listen(self, _: object, message: Any) -> None:
        self._warned = self._warned or getattr(message, "severity_en", "") == "WARNING"

    async def _insert(self, key: int) -> tuple[Outcome, str]:
        self._warned = False
        try:
            await self._connection.execute(INSERT, key, timeout=self._timeout)
        except asyncpg.PostgresError as e:
            lost = e.sqlstate in SESSION_ENDED or isinstance(e, asyncpg.PostgresConnectionError)
            return ("unknown" if lost else "failed"), _describe_error(e)
        except (OSError, TimeoutError, asyncpg.InterfaceError, asyncpg.InternalClientError) as e:
            return "unknown", _describe_error(e)
        # asyncpg calls its listeners in the loop's next turn.
        await asyncio.sleep(0)
        return ("unknown", "WARNING: the wait for replication was cancelled") if self._warned else ("ok", "")

    def _drop(self) -> None:
        if self._connection is not None:
            self._connection.terminate()
            self._connection = None

    def _record(self, started: int, key: int, outcome: Outcome, error: str) -> None:
        self._log.write(f"{time.monotonic_ns()}\t{started}\t{self._client}\t{key}\t{outcome}\t{error}\n")


def _describe_error(error: BaseException) -> str:
    text = str(error).strip().splitlines()
    return f"{type(error).__name__}: {text[0] if text else ''}"[:200].replace("\t", " ")


async def prepare(uri: str, seconds: float = 30.0) -> None:
    """Create the table. Retry for `seconds`, then raise the last error."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            connection = await asyncpg.connect(uri, timeout=CONNECT_TIMEOUT)
            try:
                await connection.execute(TABLE, timeout=STATEMENT_TIMEOUT)
            finally:
                connection.terminate()
        except (OSError, TimeoutError, *CLIENT_ERRORS):
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.2)
        else:
            return


async def write(
    uri: str,
    run: Run,
    log: TextIO,
    *,
    clients: int,
    interval: float,
    seconds: float | None,
    timeout: float = STATEMENT_TIMEOUT,
    reconnect: bool = False,
) -> None:
    """Runs all writers until SIGTERM, SIGINT or `seconds`."""
    stop = asyncio.Event()
    busy = asyncio.Event()
    busy.set()

    def end() -> None:
        stop.set()
        busy.set()

    loop = asyncio.get_running_loop()
    for signum in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signum, end)
    loop.add_signal_handler(signal.SIGUSR1, busy.clear)
    loop.add_signal_handler(signal.SIGUSR2, busy.set)
    if seconds is not None:
        loop.call_later(seconds, end)
    await prepare(uri)
    first = FIRST_RECONNECTING if reconnect else 0
    writers = [Writer(uri, run, first + i, log, interval, timeout=timeout) for i in range(clients)]
    await asyncio.gather(*(writer.write(stop, busy, reconnect=reconnect) for writer in writers))


def _exit_with_parent(parent: int) -> None:
    """Terminate when the parent exits, since a killed parent cannot stop this process."""
    while os.getppid() == parent:
        time.sleep(1)
    os.kill(os.getpid(), signal.SIGTERM)


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(prog="python -m bench.common.client", description=__doc__)
    parser.add_argument("--log", type=Path, required=True, help="where the attempts are written")
    parser.add_argument("--run", type=int, help="the run's number, part of each id; the time by default")
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--interval", type=float, default=INTERVAL, help="seconds between two writes of a client")
    parser.add_argument("--timeout", type=float, default=STATEMENT_TIMEOUT, help="seconds to wait for a write")
    parser.add_argument("--seconds", type=float, help="stop after this time (default: at SIGTERM)")
    parser.add_argument("--reconnect", action="store_true", help="use a new connection for every write")
    parser.add_argument("--resolve", action="append", default=[], metavar="NAME=ADDRESS")
    args = parser.parse_args(arguments)
    uri = os.environ.get("DATABASE_URL", "")
    if not urlsplit(uri).hostname:
        print("DATABASE_URL is not a uri; give it the `uri` of the cluster's Secret", file=sys.stderr)
        return 2
    names = dict(pair.split("=", 1) for pair in args.resolve)
    run = Run(args.run) if args.run is not None else Run.now()
    threading.Thread(target=_exit_with_parent, args=(os.getppid(),), daemon=True).start()
    with (
        args.log.open("w", buffering=1) as log,
        asyncio.Runner(loop_factory=lambda: Resolver(names)) as runner,
    ):
        runner.run(
            write(
                uri,
                run,
                log,
                clients=args.clients,
                interval=args.interval,
                seconds=args.seconds,
                timeout=args.timeout,
                reconnect=args.reconnect,
            )
        )
    return 0


if __name__ == "__main__":
    sys.exit(main())
