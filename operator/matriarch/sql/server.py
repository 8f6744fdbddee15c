"""Connect to a PostgreSQL server, with the same settings for asyncpg, pg_dump and psql.

Passwords reach a subprocess through its environment, never through its arguments. A connection through a Service may
reach any instance, so sessions that share a snapshot are pinned to the address that the first connection reached.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, Literal, Self
from urllib.parse import urlencode

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.fixed_host import FixedHostContext
from matriarch.common.reasons import Reason
from matriarch.postgres.conninfo import render_conninfo
from matriarch.postgres.server_spec import Prefer, ServerSpec
from matriarch.postgres.session_settings import (
    KEEPALIVES,
    NO_TIMEOUTS,
    RESTRICTED_KINDS,
    TEXT_INPUT,
    TEXT_OUTPUT,
    as_options,
    supported,
)
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import DRIVER_ERRORS, SharedBackendError, connect
from matriarch.sql.sessions import Session as Session  # noqa: PLC0414 - exported
from matriarch.sql.url import parse_url

Role = Literal["primary", "standby"]

CONNECT_TIMEOUT = 10.0  # seconds
_KEEPALIVE = {"keepalives_idle": "30", "keepalives_interval": "10", "keepalives_count": "3"}

# The libpq settings that asyncpg accepts in a connection string. It would send any others to the server as parameters.
ASYNCPG_SETTINGS = {
    "host",
    "port",
    "user",
    "dbname",
    "sslmode",
    "sslcert",
    "sslkey",
    "sslrootcert",
    "sslcrl",
    "sslpassword",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
    "target_session_attrs",
}

_VARIABLES = {
    "host": "PGHOST",
    "hostaddr": "PGHOSTADDR",
    "port": "PGPORT",
    "user": "PGUSER",
    "sslmode": "PGSSLMODE",
    "sslcert": "PGSSLCERT",
    "sslkey": "PGSSLKEY",
    "sslrootcert": "PGSSLROOTCERT",
    "target_session_attrs": "PGTARGETSESSIONATTRS",
}

DUMP_SETTINGS = {
    **TEXT_OUTPUT,
    "standard_conforming_strings": "on",  # PostgreSQL 19 cannot load a dump that was written without it.
    **supported(NO_TIMEOUTS),  # pg_dump disables them itself, but only after its first statements.
    # No rows are read while the store is unavailable, and the operator's clusters close a connection that accepts no
    # data for a minute. With the system's default, one whose client has vanished is closed after about 15 minutes.
    "tcp_user_timeout": "0",
}
"""The settings of all sessions that read rows, including pg_dump's."""

_SESSION = {
    "search_path": "",
    **DUMP_SETTINGS,
    **KEEPALIVES,
    "row_security": "off",
    "lock_timeout": "60000",
    "default_transaction_isolation": "read committed",  # A standby rejects `serializable`.
    "jit": "off",  # Compiling the catalog queries takes 0.2 s, while running them takes 3 ms.
}
# An owner could replace a table that we read by name with a view, whose functions would run as our role, or with a
# foreign table, which would connect as our role. Like pg_dump, forbid both if the server supports the setting.
_AFTER_LOGIN = {**NO_TIMEOUTS, **TEXT_INPUT, RESTRICTED_KINDS: "view, foreign-table"}
# libpq sends the last two as start-up parameters, which would override `options`.
_IGNORED_VARIABLES = ("PGOPTIONS", "PGAPPNAME", "PGDATABASE", "PGTZ", "PGDATESTYLE")


def restore_parameters(version_number: int) -> dict[str, str]:
    """Return the parameters for sessions in restored databases.

    The database's own settings and event triggers take effect before the restore has finished, and a timeout that suits
    the application would abort the check of a large table. The statements also contain password verifiers and row data,
    which must stay out of logs and statistics.
    """
    parameters = {
        "default_transaction_read_only": "off",
        "role": "none",
        # These also apply to subprocesses such as pg_amcheck, which does not set them itself.
        **NO_TIMEOUTS,
        "lock_timeout": _SESSION["lock_timeout"],
        "event_triggers": "off",
        "log_statement": "none",
        "log_min_duration_statement": "-1",
        "log_min_error_statement": "panic",
        "log_error_verbosity": "terse",  # Omit the row that violates a constraint.
        "pg_stat_statements.track": "none",
    }
    return supported(parameters, version_number // 10000)


@dataclass(frozen=True, slots=True)
class Server:
    """Connection settings, keyed by libpq's parameter names."""

    settings: Mapping[str, str]
    password: str | None = field(default=None, repr=False)
    pin: bool = False  # Whether the address that the server reports is reachable from this process.
    # PostgreSQL parameters for every session and subprocess.
    parameters: Mapping[str, str] = field(default_factory=dict)
    schema: str | None = None  # Prisma's `?schema=`. It does not change the search path or narrow a backup.
    session_options: str = ""  # The `?options=` of a Prisma URL, which apply to asyncpg's sessions too.

    @classmethod
    def from_url(cls, url: str) -> Self:
        """Parse `postgresql://user:password@host:port/database?sslmode=…`. Raises Refused (BadSpec)."""
        parsed = parse_url(url)
        return cls(parsed.settings, parsed.password, schema=parsed.schema, session_options=parsed.prisma_options)

    @classmethod
    def from_spec(cls, spec: ServerSpec, host: str) -> Self:
        settings = {"host": host, "port": str(spec.port), "user": spec.user, "dbname": spec.database}
        if spec.tls is not None:
            settings |= {
                "sslmode": "verify-full",
                "sslrootcert": f"{spec.tls}/ca.crt",
                "sslcert": f"{spec.tls}/tls.crt",
                "sslkey": f"{spec.tls}/tls.key",
            }
        # Keep the login user's own privileges: a database owner may have set a default `role` for all sessions.
        return cls(settings, pin=spec.tls is not None, parameters={"role": "none"})

    @property
    def database(self) -> str | None:
        return self.settings.get("dbname")

    @property
    def address(self) -> str:
        """Return the host and port for messages, without user or password."""
        host = self.settings.get("host", os.environ.get("PGHOST", "the local socket"))
        return f"{host}:{self.settings['port']}" if "port" in self.settings else host

    def at(self, address: str | None) -> Server:
        """Pin the server to the address it reported, if `pin` allows. The host name remains for certificate checks."""
        if not self.pin or address is None:
            return self
        return replace(self, settings={**self.settings, "hostaddr": address})

    async def connect(self, database: str | None = None, *, name: str = "matriarch") -> Session:
        """Open a session with the settings for dumps.

        Raises Unavailable (SourceUnavailable) or Refused (CredentialsRefused, BadSpec).
        """
        options = {"options": self.session_options} if self.session_options else {}
        settings = {**options, **_SESSION, **self.parameters, "application_name": name}
        after_login = {parameter: value for parameter, value in _AFTER_LOGIN.items() if parameter not in settings}
        return await self._connect(database or self.database, settings, after_login=after_login)

    async def connect_as_application(
        self, database: str, *, name: str, schema: str | None, allow_shared: bool = False
    ) -> Session:
        """Open a session with the URL's own options and `schema` as its search path. Raises as `connect` does."""
        settings = {"application_name": name}
        if "options" in self.settings:
            settings["options"] = self.settings["options"]
        if schema:
            settings["search_path"] = quote(schema)
        return await self._connect(database, settings, allow_rejected=True, allow_shared=allow_shared)

    async def _connect(self, database: str | None, settings: dict[str, str], **more: Any) -> Session:
        dsn_settings = {k: v for k, v in self.settings.items() if k in ASYNCPG_SETTINGS and k != "dbname"}
        if ":" in dsn_settings.get("host", ""):
            dsn_settings["host"] = ",".join(
                f"[{host}]" if ":" in host else host for host in dsn_settings["host"].split(",")
            )
        timeout = self.settings.get("connect_timeout", "")
        try:
            if (address := self.settings.get("hostaddr")) is not None:  # asyncpg does not support hostaddr.
                host = f"[{address}]" if ":" in address else address
                dsn_settings = {k: v for k, v in dsn_settings.items() if not k.startswith("ssl")} | {"host": host}
                more["ssl"] = _verify_full_context(self.settings)
            return await connect(
                settings,
                dsn=f"postgresql:///?{urlencode(dsn_settings)}",
                database=database or "postgres",
                password=self.password,
                timeout=max(CONNECT_TIMEOUT, int(timeout) if timeout.isdecimal() else 0),
                statement_cache_size=0,
                **more,
            )
        except (*DRIVER_ERRORS, ValueError) as error:
            raise explain_connect(error, self.address, database) from error

    @asynccontextmanager
    async def session(self, database: str, *, name: str) -> AsyncIterator[Session]:
        """Open a session for the duration of the block. On exit it is terminated at once, even during a query."""
        session = await self.connect(database, name=name)
        try:
            yield session
        finally:
            session.terminate()

    def libpq(self, database: str, *, name: str = "matriarch", options: str = "") -> tuple[str, dict[str, str]]:
        """Return a conninfo for a subprocess's --dbname, and its environment. `options` follow the user's options."""
        conninfo = {
            **_KEEPALIVE,
            "connect_timeout": str(int(CONNECT_TIMEOUT)),
            **self.settings,
            "dbname": database,
            "application_name": name,
        }
        if added := f"{as_options(self.parameters)} {options}".strip():
            conninfo["options"] = f"{self.settings.get('options', '')} {added}".strip()
        return render_conninfo(conninfo), self._environment()

    def environment(self, *, name: str = "matriarch") -> dict[str, str]:
        """Return the connection settings as environment variables, for a tool that accepts no conninfo."""
        settings = {_VARIABLES[k]: v for k, v in self.settings.items() if k in _VARIABLES}
        overrides = {
            "PGAPPNAME": name,
            "PGCONNECT_TIMEOUT": str(int(CONNECT_TIMEOUT)),
            "PGOPTIONS": as_options(self.parameters),
        }
        return self._environment() | settings | overrides

    def _environment(self) -> dict[str, str]:
        environment = {k: v for k, v in os.environ.items() if k not in _IGNORED_VARIABLES}
        environment["LC_ALL"] = "C"  # The tools' messages are parsed, so they must not be translated.
        if self.password is not None:
            environment["PGPASSWORD"] = self.password
        return environment


def _verify_full_context(settings: Mapping[str, str]) -> ssl.SSLContext:
    """Build an SSL context that behaves like libpq with `host`, `hostaddr` and verify-full. Raises OSError."""
    context = FixedHostContext(ssl.PROTOCOL_TLS_CLIENT)
    context.name = settings["host"]
    context.load_verify_locations(settings["sslrootcert"])
    context.load_cert_chain(settings["sslcert"], settings["sslkey"])
    return context


class NoDatabase(Refused):
    """The database does not exist, or has been dropped."""


def explain_connect(error: Exception, address: str, database: str | None) -> MatriarchError:
    text = safe_error_text(error)
    if "unsupported startup parameter" in text or isinstance(error, SharedBackendError):
        return Refused(
            f"{address} is a connection pooler ({text}). This command needs its own session: use the server's direct "
            "URL, which projects often keep in DIRECT_URL.",
            reason=Reason.BAD_SPEC,
        )
    if isinstance(error, asyncpg.InvalidPasswordError):
        text += ". In a URL, a % in the password must be written as %25."
    if isinstance(error, asyncpg.InvalidAuthorizationSpecificationError):
        return Refused(f"PostgreSQL at {address} refused the login: {text}", reason=Reason.CREDENTIALS_REFUSED)
    if isinstance(error, asyncpg.InvalidCatalogNameError):
        return NoDatabase(f"There is no database {database} at {address}.", reason=Reason.BAD_SPEC)
    if isinstance(error, ssl.SSLCertVerificationError):
        return Refused(
            f"The certificate of PostgreSQL at {address} is not trusted: {text}", reason=Reason.CREDENTIALS_REFUSED
        )
    if isinstance(error, ValueError | asyncpg.ClientConfigurationError):
        return Refused(f"The connection settings are invalid: {text}", reason=Reason.BAD_SPEC)
    return Unavailable(f"Cannot connect to PostgreSQL at {address}: {text}", reason=Reason.SOURCE_UNAVAILABLE)


@dataclass(frozen=True, slots=True)
class ServerFacts:
    """The version, identity and role that a server reports."""

    version: str  # 17.6
    version_number: int  # 170006
    system_identifier: str
    timeline: int
    role: Role
    address: str | None
    instance: str | None
    superuser: bool
    replay_delay: float  # Seconds. 0 on a primary, and on a standby that has replayed all the WAL it received.

    @property
    def major(self) -> int:
        return self.version_number // 10000


NOT_PROVIDED = (
    asyncpg.FeatureNotSupportedError,
    asyncpg.ObjectNotInPrerequisiteStateError,
    asyncpg.SyntaxOrAccessError,
)
"""The errors of a function that a provider has disabled, as Aurora does with those for WAL positions."""
_REPLAY_DELAY = """
    SELECT extract(epoch FROM now() - pg_catalog.pg_last_xact_replay_timestamp())::float8
    WHERE pg_catalog.pg_last_wal_receive_lsn() IS DISTINCT FROM pg_catalog.pg_last_wal_replay_lsn()
"""


async def read_server_facts(session: Session) -> ServerFacts:
    """Query the server facts that a manifest records and that a restore checks on its target."""
    (row,) = await session.fetch("""
        SELECT current_setting('server_version') AS version,
               current_setting('server_version_num')::int AS number,
               (SELECT system_identifier::text FROM pg_catalog.pg_control_system()) AS system,
               greatest((SELECT timeline_id FROM pg_catalog.pg_control_checkpoint()),
                        (SELECT min_recovery_end_timeline FROM pg_catalog.pg_control_recovery())) AS timeline,
               pg_catalog.pg_is_in_recovery() AS standby,
               host(pg_catalog.inet_server_addr()) AS address,
               nullif(current_setting('cluster_name'), '') AS instance,
               (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user) AS superuser
    """)
    delay = None
    if row["standby"]:
        with suppress(*NOT_PROVIDED):
            delay = await session.fetchval(_REPLAY_DELAY)
    return ServerFacts(
        version=row["version"].split()[0],
        version_number=row["number"],
        system_identifier=row["system"],
        timeline=row["timeline"],
        role="standby" if row["standby"] else "primary",
        address=row["address"],
        instance=row["instance"],
        superuser=row["superuser"],
        replay_delay=max(delay or 0.0, 0.0),
    )


MAX_REPLAY_DELAY = 60.0  # Seconds. A backup from a standby with more lag would be stale.
_ATTEMPTS_PER_SERVICE = 3


def not_the_primary(address: str) -> Unavailable:
    """Build the error for a backup that needs every acknowledged commit but has reached a standby."""
    return Unavailable(
        f"{address} is a standby and may not have replayed all acknowledged commits; this backup must read "
        "from the primary and will be retried.",
        reason=Reason.SOURCE_CHANGED,
    )


async def choose_server(servers: list[Server], prefer: Prefer) -> Server:
    """Select a server and pin it to the address it reported.

    The first choice is an up-to-date server with the preferred role, then any up-to-date server, then any that
    responds. A Service balances connections, so each server is tried a few times. Raises the last connection error if
    none responds, and Unavailable (SourceChanged) if `prefer` is "primary-only" and no primary was found.
    """
    role = "primary" if prefer == "primary-only" else prefer
    up_to_date: Server | None = None
    fallback: Server | None = None
    failure: MatriarchError | None = None
    for server in servers:
        attempts = _ATTEMPTS_PER_SERVICE if prefer != "any" and server.pin else 1
        for _ in range(attempts):
            try:
                session = await server.connect()
            except MatriarchError as error:
                failure = error
                break
            try:
                facts = await read_server_facts(session)
            finally:
                await session.close(timeout=5)
            pinned = server.at(facts.address)
            is_lagging = facts.replay_delay > MAX_REPLAY_DELAY
            if prefer == "any" or (facts.role == role and not is_lagging):
                return pinned
            fallback = fallback or pinned
            if up_to_date is None and not is_lagging:
                up_to_date = pinned
    if fallback is not None and prefer == "primary-only":
        raise not_the_primary(fallback.address)
    if fallback is not None:
        return up_to_date or fallback
    assert failure is not None
    raise failure
