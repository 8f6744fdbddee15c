"""Give the worker access to each side, and let each side's server reach the other.

The worker is a superuser on a cluster, but a subscription stores its credentials on the other server. So each cluster
that publishes gets a login that can only read, for the duration of the import.
"""

from __future__ import annotations

import secrets
import ssl
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import asyncpg

from matriarch.common.digests import short_digest
from matriarch.jobs.import_spec import Endpoint
from matriarch.postgres.conninfo import render_conninfo
from matriarch.postgres.scram import verifier
from matriarch.postgres.sql import literal, quote
from matriarch.sql.remote_url import PUBLIC_CAS, parse_remote
from matriarch.sql.server import Server

LOGIN = "import_by_matriarch"
"""It has a password, which pg_hba.conf rejects for the prefix `matriarch_`."""

_LOGIN_EXISTS = "SELECT to_regrole($1) IS NOT NULL"
_OTHER_DATABASES = """
SELECT datname FROM pg_database
WHERE datname NOT IN ($1, 'template0', 'template1') AND (datname <> 'postgres' OR EXISTS (
    SELECT FROM pg_class c WHERE relkind = 'r' AND oid >= 16384 AND relnamespace::regnamespace::text !~ '^matriarch'
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')))
ORDER BY 1
"""
_SIZE_OF_OTHERS = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database WHERE datname <> $1"


class SideAccess:
    """One side. Its key files are written to `folder`. Raises Refused if its URL is invalid."""

    def __init__(self, endpoint: Endpoint, folder: Path) -> None:
        self.endpoint = endpoint
        self.is_cluster = bool(endpoint.certificate)
        self.remote = remote = parse_remote(endpoint.url, has_ca=bool(endpoint.ca))
        self._ca = folder / "ca.crt"
        self._certificate = folder / "client.pem"
        folder.mkdir(mode=0o700, exist_ok=True)
        for file, text in ((self._ca, endpoint.ca), (self._certificate, endpoint.certificate)):
            staged = file.with_suffix(".new")  # a running pg_dump may read the file
            staged.touch(mode=0o600)
            staged.write_text(text)
            staged.replace(file)
        settings = self._settings(str(self._ca))
        if self.is_cluster:
            settings |= {"sslcert": str(self._certificate), "sslkey": str(self._certificate)}
        self.server = Server(settings, remote.password, parameters={"role": "none"} if self.is_cluster else {})

    def conninfo(self, subscriber: SideAccess, host: str | None = None, port: int | None = None) -> str:
        """Return how the subscriber's server reaches this side. `host` and `port` apply to an outside subscriber."""
        settings = self._settings(self._ca_on_subscriber()) | {"password": self.remote.password}
        if self.is_cluster:
            settings |= {"user": LOGIN, "password": self.endpoint.replication_password}
        if not subscriber.is_cluster:
            # It has no file with our CA. With channel binding, the random password authenticates both ends.
            del settings["sslrootcert"]
            settings |= {"sslmode": "require", "channel_binding": "require"}
            settings |= {"host": host or self.remote.host, "port": str(port or self.remote.port)}
        return render_conninfo(settings)

    def pooler_tls(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self._ca)
        context.load_cert_chain(self._certificate)
        return context

    async def trust(self, publisher: SideAccess) -> None:
        """Put the publisher's CA into a file on this cluster's primary. A new primary or Pod needs it again."""
        if not (self.is_cluster and publisher.endpoint.ca):
            return
        path = publisher._ca_on_subscriber()
        lines = publisher.endpoint.ca.splitlines()
        async with self._session() as session:
            stored = await session.fetchval("SELECT pg_read_file($1, true)", path) or ""
            if stored.splitlines() != lines:
                await session.execute(
                    f"COPY (SELECT unnest(ARRAY[{', '.join(map(literal, lines))}])) TO {literal(path)}"
                )

    async def create_login(self, *, reads_tables: bool) -> None:
        if not self.is_cluster:
            return
        password = literal(verifier(self.endpoint.replication_password, secrets.token_bytes(16)))
        async with self._session() as session, session.transaction():
            await session.execute("SET LOCAL log_statement = none; SET LOCAL pg_stat_statements.track = none")
            if not await session.fetchval(_LOGIN_EXISTS, LOGIN):
                await session.execute(f"CREATE ROLE {LOGIN}")
            await session.execute(f"ALTER ROLE {LOGIN} LOGIN REPLICATION BYPASSRLS PASSWORD {password}")
            if reads_tables:
                await session.execute(f"GRANT pg_read_all_data TO {LOGIN}")
            database = self.remote.database
            if not await session.fetchval("SELECT has_database_privilege($1, $2, 'CONNECT')", LOGIN, database):
                await session.execute(f"GRANT CONNECT ON DATABASE {quote(database)} TO {LOGIN}")

    async def drop_login(self) -> None:
        if self.is_cluster:
            async with self._session() as session:
                if await session.fetchval(_LOGIN_EXISTS, LOGIN):
                    await session.execute(f"DROP OWNED BY {LOGIN}; DROP ROLE {LOGIN}")

    async def other_databases(self) -> list[str]:
        """Return a cluster's further databases. `postgres` counts only if it has tables of a user."""
        if not self.is_cluster:
            return []
        async with self._session() as session:
            return [row[0] for row in await session.fetch(_OTHER_DATABASES, self.remote.database)]

    async def size_of_other_databases(self) -> int:
        async with self._session() as session:
            return int(await session.fetchval(_SIZE_OF_OTHERS, self.remote.database))

    def _session(self) -> AbstractAsyncContextManager[asyncpg.Connection]:
        return self.server.session("postgres", name="matriarch import")

    def _settings(self, ca_file: str) -> dict[str, str]:
        remote = self.remote
        settings = {"host": remote.host, "port": str(remote.port), "dbname": remote.database, "user": remote.user}
        tls = {"sslrootcert": ca_file if self.endpoint.ca else PUBLIC_CAS} if remote.verifies else {}
        return {**settings, "sslmode": remote.sslmode, **tls}

    def _ca_on_subscriber(self) -> str:
        digest = short_digest(f"{self.remote.host}:{self.remote.port}")
        return f"/tmp/matriarch-import-{digest}.crt"  # noqa: S108 - a volume that is private to the instance's Pod
