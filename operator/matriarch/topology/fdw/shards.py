"""Connect the coordinator to its shards, and keep their addresses and passwords current."""

from __future__ import annotations

import os
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.jobs.topology_spec import Member, Topology
from matriarch.postgres import scram
from matriarch.postgres.member_passwords import derived_password
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members
from matriarch.topology.fdw.coordinator import Catalog, is_installed
from matriarch.topology.fdw.installation import ALLOW_DDL, SHARD_ROLE, shard_script

_SALT_BYTES = 16
_MAPPING_OPTIONS = {
    "user": SHARD_ROLE,
    "password_required": "false",
}  # The password file has the password.
_FDW_OPTIONS = {"async_capable": "true", "fetch_size": "1000"}
_STATE = """
SELECT version, digest, ARRAY(SELECT substr(nspname, 12)::int FROM pg_namespace WHERE nspname ~ '^matriarch_b[0-9]+$'),
    'matriarch_move' IN (SELECT subname FROM pg_subscription UNION ALL SELECT pubname FROM pg_publication)
FROM matriarch_fdw.state
"""


@dataclass(frozen=True, slots=True)
class ShardState:
    version: int
    digest: str  # of the last migration step
    buckets: list[int]
    replicates: bool  # It has the publication or the subscription of a move.


def connection_options(topology: Topology, shard: Member) -> dict[str, str]:
    """Return libpq's options. The timeouts end a connection to a primary whose node is lost."""
    return {
        "host": shard.host,
        "port": str(shard.port),
        "dbname": topology.database,
        "sslmode": "verify-full",
        "sslrootcert": topology.ca_file,
        "connect_timeout": "5",
        "tcp_user_timeout": "10000",
        "keepalives_idle": "5",
        "keepalives_interval": "2",
    }


async def read_shard(session: Connection) -> ShardState | None:
    """Return None if the engine has not set up this database."""
    if not await is_installed(session):
        return None
    return ShardState(*(await session.fetch(_STATE))[0])


async def update_address(coordinator: Connection, catalog: Catalog, topology: Topology, shard: Member) -> None:
    current = catalog.servers[shard.name]
    changes = []
    for name, value in connection_options(topology, shard).items():
        if current.get(name) != value:
            action = "SET" if name in current else "ADD"
            changes.append(f"{action} {name} {literal(value)}")
    if changes:
        await coordinator.execute(f"ALTER SERVER {quote(shard.name)} OPTIONS ({', '.join(changes)})")


async def update_role_password(shard: Connection, password: str) -> None:
    stored = await shard.fetchval("SELECT rolpassword FROM pg_authid WHERE rolname = $1", SHARD_ROLE)
    if not scram.matches(password, stored):
        verifier = scram.verifier(password, os.urandom(_SALT_BYTES))
        await shard.execute(f"ALTER ROLE {SHARD_ROLE} PASSWORD {literal(verifier)}")


async def update_mapping(coordinator: Connection, shard: str) -> None:
    query = "SELECT umoptions FROM pg_user_mappings WHERE srvname = $1 AND umuser = 0"
    options = {f"{name}={value}" for name, value in _MAPPING_OPTIONS.items()}
    if options != set(await coordinator.fetchval(query, shard) or ()):
        server = f"USER MAPPING IF EXISTS FOR PUBLIC SERVER {quote(shard)}"
        await coordinator.execute(f"DROP {server}; {_create_mapping(shard)}")


def _create_mapping(shard: str) -> str:
    options = _options_sql(_MAPPING_OPTIONS)
    return f"CREATE USER MAPPING FOR PUBLIC SERVER {quote(shard)} OPTIONS ({options})"


def _options_sql(options: dict[str, str]) -> str:
    return ", ".join(f"{name} {literal(value)}" for name, value in options.items())


async def join(members: Members, coordinator: Connection, catalog: Catalog, shard: Member) -> None:
    """Prepare an empty shard and register it. It has no buckets yet. Raises Refused if it has some."""
    topology = members.topology
    async with members.connect(shard) as session:
        if await session.fetchval("SELECT count(*) FROM pg_tables WHERE schemaname ~ '^matriarch_b[0-9]+$'"):
            raise Refused(
                f"Shard {shard.name} has sharded tables that the coordinator does not know. Restore all members from "
                "one backup.",
                reason="ShardMismatch",
            )
        if not await is_installed(session):
            await session.execute(shard_script(topology.owner))
        await update_role_password(session, derived_password(members.superuser_password))
    async with members.connect(shard, as_owner=True) as session:
        last_applied = await session.fetchval("SELECT shared FROM matriarch_fdw.state")
        await session.execute(ALLOW_DDL)
        query = "SELECT number, search_path, statement FROM matriarch_fdw.shared WHERE number > $1 ORDER BY 1"
        for number, search_path, statement in await coordinator.fetch(query, last_applied):
            async with session.transaction():
                await session.execute("SELECT set_config('search_path', $1, true)", search_path)
                await session.execute(statement)
                await session.execute("UPDATE matriarch_fdw.state SET shared = $1", number)
        await session.execute("UPDATE matriarch_fdw.state SET version = $1", catalog.version)
    options = connection_options(topology, shard) | _FDW_OPTIONS
    await coordinator.execute(
        f"CREATE SERVER {quote(shard.name)} TYPE 'matriarch shard' FOREIGN DATA WRAPPER postgres_fdw "
        f"OPTIONS ({_options_sql(options)});"
        f"GRANT USAGE ON FOREIGN SERVER {quote(shard.name)} TO {quote(topology.owner)};" + _create_mapping(shard.name)
    )


async def leave(coordinator: Connection, shard: str) -> None:
    """Unregister a shard. PostgreSQL refuses if a foreign table still uses it."""
    server = quote(shard)
    await coordinator.execute(f"DROP USER MAPPING IF EXISTS FOR PUBLIC SERVER {server}; DROP SERVER {server}")
