"""Run a second PgBouncer that connects to the other side of an Import.

PgBouncer has one set of TLS settings for all servers, and one password for each user. The other side needs its own.
So the main PgBouncer authenticates clients as always, and passes their transactions to this one over a Unix socket in
the Pod's private memory volume.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from pathlib import Path
from urllib.parse import urlencode

import asyncpg

from matriarch.agent.pooler.console import Console
from matriarch.common.errors import Refused, Unavailable
from matriarch.postgres.config.pgbouncer import RELAY_PORT, SET_READ_ONLY, render_relay
from matriarch.postgres.import_route import Route
from matriarch.postgres.sql import quote
from matriarch.sql.remote_url import PUBLIC_CAS, Remote, parse_remote
from matriarch.sql.sessions import connect

START_TIMEOUT = 10.0  # seconds
LOGIN_TIMEOUT = 5.0


class Relay:
    """`program` is PgBouncer, which logs to the descriptor `output`."""

    def __init__(self, program: str, folder: Path, output: int, *, read_only: bool) -> None:
        self.folder = folder
        self._program = program
        self._output = output
        self.read_only = read_only
        self._process: asyncio.subprocess.Process | None = None
        self._route: Route | None = None
        self._remote: Remote | None = None
        self._ca_file = PUBLIC_CAS
        self._logins: dict[str, tuple[str, str]] = {}  # the user and password on the other side, by client

    async def serve(self, route: Route) -> None:
        """Start or reconfigure the process if that is needed."""
        has_changed = route != self._route
        if has_changed:
            remote = parse_remote(route.url, has_ca=bool(route.ca))
            if self._route and self._remote and _is_mapped(self._route, self._remote) != _is_mapped(route, remote):
                await self.stop()  # A reload keeps a forced user, which every role would then get.
            self._write_files(route, remote)
        if self._process is None or self._process.returncode is not None:
            await self._start()
        elif has_changed:
            self._process.send_signal(signal.SIGHUP)

    async def stop(self) -> None:
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(signal.SIGQUIT)
            await self._process.wait()
        self._process = self._route = self._remote = None
        self._logins = {}
        for name in ("relay.ini", "relay-users.txt"):
            (self.folder / name).unlink(missing_ok=True)

    async def check_login(self, client: str) -> None:
        """Raise Refused unless the other side accepts this client's login."""
        if self._remote is None or client not in self._logins:
            raise Refused(f"role {client} has clients, but no password in the Import's spec.passwords")
        remote = self._remote
        user, password = self._logins[client]
        tls = {"sslmode": remote.sslmode} | ({"sslrootcert": self._ca_file} if remote.verifies else {})
        try:
            session = await connect(
                {},
                dsn=f"postgresql://?{urlencode(tls)}",
                host=remote.host,
                port=remote.port,
                user=user,
                password=password,
                database=remote.database,
                timeout=LOGIN_TIMEOUT,
            )
        except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError) as error:
            raise Refused(f"role {user} cannot log in to {remote.host}: {str(error) or 'no response'}") from error
        await session.close(timeout=LOGIN_TIMEOUT)

    def _write_files(self, route: Route, remote: Remote) -> None:
        server = {"host": remote.host, "port": str(remote.port), "dbname": remote.database}
        passwords = {**route.passwords, remote.user: remote.password}
        self._logins = {user: (user, password) for user, password in passwords.items()}
        if _is_mapped(route, remote):
            # A forced user applies to every client, so only the owner is admitted.
            server |= {"user": remote.user, "password": remote.password}
            self._logins = {route.owner: (remote.user, remote.password)}
        if self.read_only:
            server["connect_query"] = SET_READ_ONLY
        users = self.folder / "relay-users.txt"
        ca = self.folder / "relay-ca.crt"
        self._ca_file = str(ca) if route.ca else PUBLIC_CAS
        ca.write_text(route.ca)
        users.write_text("".join(f"{quote(name)} {quote(login[1])}\n" for name, login in self._logins.items()))
        (self.folder / "relay.ini").write_text(
            render_relay(server, str(self.folder), str(users), remote.sslmode, self._ca_file)
        )
        self._route = route
        self._remote = remote

    async def _start(self) -> None:
        settings = self.folder / "relay.ini"
        self._process = await asyncio.create_subprocess_exec(self._program, settings, stderr=self._output)
        with contextlib.closing(Console(self.folder / f".s.PGSQL.{RELAY_PORT}")) as console:
            async with asyncio.timeout(START_TIMEOUT):
                while self._process.returncode is None:
                    with contextlib.suppress(Unavailable):
                        await console.query("SHOW VERSION")
                        return
                    await asyncio.sleep(0.02)
        raise Unavailable(f"the relay's PgBouncer exited with status {self._process.returncode}")


def _is_mapped(route: Route, remote: Remote) -> bool:
    return route.owner not in (*route.passwords, remote.user)
