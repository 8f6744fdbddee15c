"""Render PgBouncer's configuration. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from matriarch.postgres.config.pgbouncer_parameters import ini_values

POOLER_ROLE = "matriarch_pooler"
"""PgBouncer's own role, which can only look up clients' password verifiers. It logs in with a certificate."""
LOOKUP_SCHEMA = "matriarch_pooler"
LOOKUP = f"{LOOKUP_SCHEMA}.lookup"
LOOKUP_DATABASE = "postgres"

CONSOLE_USER = "pgbouncer"
"""The user name under which PgBouncer's own OS user can open the admin console over the Unix socket."""
SCHEMA_REVISION = "matriarch.dev/schema-revision"
"""The annotation on the poolers' ConfigMap that changes after each deploy of a Migration."""
CONSOLE_DATABASE = "pgbouncer"

RELAY_PORT = 5433
"""Names the Unix socket of the PgBouncer that connects to the other side of an Import."""
_RELAY_DATABASE = "relay"
_RELAY_CONNECTIONS = "10000"  # the main PgBouncer sets the real limit
SET_READ_ONLY = "SET default_transaction_read_only = on"
"""For the clients of the `ro` pooler, which are forwarded to the other side's primary."""

Destination = Literal["local", "relay", "default"]
"""Where an imported database leads. It is `default` after the import."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pool:
    """The settings that differ between poolers. Times are in milliseconds."""

    host: str
    """The name of the backend Service, as it appears in the server's certificate."""
    mode: str
    minimum: int
    maximum: int
    clients: int
    acquire: int
    connect: int
    idle: int
    lifetime: int
    reset: bool
    """Whether session state is discarded after every transaction. Session mode always discards it between clients."""
    read_only: bool = False
    parameters: Mapping[str, str] = field(default_factory=dict)
    """The user's settings, as in the spec."""
    client_tls: Mapping[str, str] = field(default_factory=dict)


_RESET = (
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET idle_in_transaction_session_timeout = 100; SAVEPOINT pooler_reset; "
    "RESET ALL; RESET ROLE; CLOSE ALL; UNLISTEN *; DEALLOCATE ALL; DISCARD TEMP; DISCARD SEQUENCES; DISCARD PLANS; "
    "SELECT pg_catalog.pg_advisory_unlock_all(); COMMIT"
)
"""The steps of DISCARD ALL, in a form that fails closed. PgBouncer ignores an error of its reset query, but never hands
out a connection in an aborted transaction, and the timeout then closes that connection.

Plans are discarded because a function that is wrongly marked IMMUTABLE leaves the tenant in them. PgBouncer notices
DEALLOCATE ALL, and prepares a client's protocol-level statements again without another round trip.
"""
_NOTHING = f"SCRAM-SHA-256$4096:{'A' * 22}==${'A' * 43}=:{'A' * 43}="
"""A SCRAM verifier that no password matches. An MD5 hash would not be safe, because knowing it is enough to log in."""
_AUTH_QUERY = f"SELECT $1::text, coalesce((SELECT passwd FROM {LOOKUP}($1::text)), '{_NOTHING}')"  # noqa: S608
"""The `auth_query`, which always returns a row. Without a row, PgBouncer falls back on its cached password, which is
empty for its own role and for a login that has ended.
"""


def render(pool: Pool, *, socket_dir: str, tls_folder: str) -> str:
    """Render pgbouncer.ini.

    In `tls_folder`, tls.crt is the pooler's login to PostgreSQL, server-ca.crt verifies PostgreSQL, and server.crt is
    what clients see.
    """
    server = f"host={pool.host} port=5432"
    reset = {}
    if pool.reset and pool.mode == "transaction":
        # A changed connect_query makes a reload retire the existing connections, which may still have a tenant.
        server += " connect_query='RESET ALL'"
        reset = {"server_reset_query": _RESET, "server_reset_query_always": "1"}
    return _ini(
        {
            "databases": {"*": server},
            "pgbouncer": {
                "listen_addr": "*",
                "listen_port": "5432",
                "unix_socket_dir": socket_dir,
                "unix_socket_mode": "0700",
                "pool_mode": pool.mode,
                **reset,
                "min_pool_size": str(pool.minimum),
                "default_pool_size": str(pool.maximum),
                "max_client_conn": str(pool.clients),
                "query_wait_timeout": _seconds(pool.acquire),
                "server_connect_timeout": _seconds(pool.connect),
                "server_idle_timeout": _seconds(pool.idle),
                "server_lifetime": _seconds(pool.lifetime),
                # A failover is shorter than the default of 15 s between login attempts.
                "server_login_retry": "0.1",
                "dns_nxdomain_ttl": "1",
                # A query to a server that failed silently must not wait for the kernel's 15-minute timeout.
                "tcp_keepalive": "1",
                "tcp_keepidle": "2",
                "tcp_keepintvl": "1",
                "tcp_keepcnt": "3",
                # This also ends a COPY into a live server that is not reading. The write pooler can wait, because its
                # gate closes the connections to a replaced primary. Nothing else detects a lost replica.
                "tcp_user_timeout": "5000" if pool.read_only else "30000",
                "auth_type": "md5",  # uses SCRAM, except for older MD5 hashes
                "auth_user": POOLER_ROLE,
                "auth_dbname": LOOKUP_DATABASE,
                "auth_query": _AUTH_QUERY,
                "server_tls_sslmode": "verify-full",
                "server_tls_ca_file": f"{tls_folder}/server-ca.crt",
                "server_tls_cert_file": f"{tls_folder}/tls.crt",
                "server_tls_key_file": f"{tls_folder}/tls.key",
                "client_tls_sslmode": "require",
                "client_tls_ca_file": f"{tls_folder}/ca.crt",
                "client_tls_cert_file": f"{tls_folder}/server.crt",
                "client_tls_key_file": f"{tls_folder}/server.key",
                "max_prepared_statements": "200",
                "ignore_startup_parameters": "extra_float_digits",
                "log_connections": "0",
                "log_disconnections": "0",
                "log_stats": "0",
                **pool.client_tls,
                **ini_values(pool.parameters),
            },
        }
    )


def with_resolver(settings: str, resolv_conf: str) -> str:
    """Make a rendered pgbouncer.ini ask the name server in `resolv_conf` for each new server connection."""
    return settings.replace("[pgbouncer]\n", f"[pgbouncer]\nresolv_conf = {resolv_conf}\ndns_max_ttl = 0\n")


def with_databases(settings: str, entries: Mapping[str, Destination], socket_dir: str, *, read_only: bool) -> str:
    """Add the entries of imported databases to a rendered pgbouncer.ini."""
    if read_only and "relay" in entries.values():
        settings = settings.replace(_RESET, _RESET.replace("RESET ALL;", f"RESET ALL; {SET_READ_ONLY};"))
    default = next(line for line in settings.splitlines() if line.startswith("* = "))
    default_server = default.removeprefix("* = ")
    # PgBouncer would keep starting logins for the minimum while the database is paused, and count each as failed.
    servers = {
        "default": default_server,
        "local": f"{default_server} min_pool_size=0",
        "relay": f"host={socket_dir} port={RELAY_PORT} dbname={_RELAY_DATABASE} min_pool_size=0",
    }
    database_lines = [f"{name} = {servers[target]}" for name, target in entries.items()]
    return settings.replace(default, "\n".join([*database_lines, default]))


def render_relay(server: Mapping[str, str], socket_dir: str, users_file: str, sslmode: str, ca_file: str) -> str:
    """Render the relay's pgbouncer.ini. It has no TCP port, and admits only the users in `users_file`."""
    quoted = {name: value.replace("'", "''") for name, value in server.items()}
    return _ini(
        {
            "databases": {_RELAY_DATABASE: " ".join(f"{name}='{value}'" for name, value in quoted.items())},
            "pgbouncer": {
                "listen_port": str(RELAY_PORT),
                "unix_socket_dir": socket_dir,
                "unix_socket_mode": "0700",
                "auth_type": "trust",
                "auth_file": users_file,
                "pool_mode": "session",
                "default_pool_size": _RELAY_CONNECTIONS,
                "max_client_conn": _RELAY_CONNECTIONS,
                "max_prepared_statements": "0",
                "server_lifetime": "0",  # a connection ends with its client, so a hold leaves none on the server
                "server_reset_query": "",
                "server_login_retry": "0.1",
                "server_tls_sslmode": sslmode,
                "server_tls_ca_file": ca_file,
                "dns_nxdomain_ttl": "1",
                "tcp_keepidle": "10",
                "tcp_keepintvl": "5",
                "tcp_keepcnt": "3",
                "tcp_user_timeout": "25000",
                "log_connections": "0",
                "log_disconnections": "0",
                "log_stats": "0",
            },
        }
    )


def _seconds(milliseconds: int) -> str:
    return f"{milliseconds / 1000:g}"


def _ini(sections: Mapping[str, Mapping[str, str]]) -> str:
    lines = ["; Written by Matriarch; changes are overwritten."]
    for section, values in sections.items():
        lines.append(f"[{section}]")
        lines += [f"{name} = {value}" for name, value in values.items()]
    return "\n".join(lines) + "\n"
