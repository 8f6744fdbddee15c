"""Create, restart and drop links. A link is a failover slot on its source and a subscription on its target.

The slot, the subscription and the replication origin of a link share one name.
"""

from __future__ import annotations

import asyncio
import time

from matriarch.common.errors import Unavailable
from matriarch.jobs.topology_spec import Member, Topology
from matriarch.postgres.conninfo import pgpass_field, render_conninfo
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members

PASSWORD_FILE = "base/pgsql_tmp/pgsql_tmp_matriarch_links"  # noqa: S105 - a path
"""The links' password file, relative to the data directory.

PostgreSQL deletes it at every start, and neither standbys nor backups get it. So a new or restarted primary confirms
nothing to its sources until the engine has seen that its standbys have everything that it applied earlier. A password
in the connection string would also be logged whenever a connection fails.
"""

_WRITE_PASSWORD_FILE = f"""
COPY (SELECT string_to_table(current_setting('matriarch.passwords'), E'\\n'))
  TO PROGRAM 'umask 077 && mkdir -p base/pgsql_tmp && cat > {PASSWORD_FILE}'
  (FORMAT csv, DELIMITER E'\\1', QUOTE E'\\2')
"""
# The source ends a connection that has been cut for 10 s, which frees its slot and shows the engine the failure.
_SOURCE_TIMEOUTS = "-c tcp_user_timeout=10s -c tcp_keepalives_idle=4 -c tcp_keepalives_interval=2"
_EXIT_WAIT = 6.0  # seconds; a worker ignores signals while it connects


def link_name(source: str, target: str) -> str:
    return f"pgl_{source}_to_{target}"


def copy_name(source: str, target: str) -> str:
    """Return the name of the temporary link that fills a joining writer."""
    return f"pgl_{source}_copy_{target}"


def conninfo(topology: Topology, source: Member, *, for_copy: bool = False) -> str:
    settings = {
        "host": source.host,
        "port": str(source.port),
        "dbname": topology.database,
        "user": "postgres",
        "passfile": PASSWORD_FILE,
        "sslmode": "verify-full",
        "sslrootcert": topology.ca_file,
        "gssencmode": "disable",
    }
    if for_copy:  # A user's default timeouts must not end the copy.
        timeouts = ("statement_timeout", "transaction_timeout", "idle_in_transaction_session_timeout")
        return render_conninfo({**settings, "options": " ".join(f"-c {name}=0" for name in timeouts)})
    return render_conninfo({**settings, "tcp_user_timeout": "5000", "options": _SOURCE_TIMEOUTS})


async def commit_marker(session: Connection) -> int:
    """Commit a record that the standbys must acknowledge, and return its position, which follows all commits."""
    return int(await session.fetchval("SELECT pg_logical_emit_message(true, 'matriarch', '') - '0/0'"))


async def ensure_password(session: Connection, members: Members) -> None:
    """Let this primary's links log in to the other writers."""
    password = pgpass_field(members.superuser_password)
    lines = "\n".join(f"{m.host}:{m.port}:*:postgres:{password}" for m in members.topology.members)
    if await session.fetchval("SELECT pg_read_file($1, true)", PASSWORD_FILE) == lines + "\n":
        return
    await commit_marker(session)
    async with session.transaction():
        await session.execute("SET LOCAL log_parameter_max_length = 0; SET LOCAL log_parameter_max_length_on_error = 0")
        await session.execute("SELECT set_config('matriarch.passwords', $1, true)", lines)
        await session.execute(_WRITE_PASSWORD_FILE)


async def create_slot(source: Connection, name: str) -> None:
    await source.execute(
        "SELECT pg_create_logical_replication_slot($1, 'pglogical_output', failover => true)"
        " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)",
        name,
    )


async def end_sender(source: Connection, name: str) -> None:
    await source.execute(
        "SELECT pg_terminate_backend(active_pid, 2000) FROM pg_replication_slots WHERE slot_name = $1", name
    )


async def subscribe(target: Connection, name: str, dsn: str, position: int) -> None:
    """Subscribe to an existing slot, for the source's own transactions that commit after `position`."""
    if await target.fetchval("SELECT true FROM pglogical.subscription WHERE sub_name = $1", name):
        return
    async with target.transaction():
        await _create_subscription(target, name, dsn, copy=False)
        # This skips pglogical's initialization, which would replace the slot with one that a failover loses.
        await target.execute(
            "UPDATE pglogical.local_sync_status SET sync_status = 'r'"
            " FROM pglogical.subscription WHERE sync_subid = sub_id AND sub_name = $1",
            name,
        )
        await target.execute("SELECT pg_replication_origin_create($1)", name)
        await target.execute("SELECT pg_replication_origin_advance($1, '0/0'::pg_lsn + $2::bigint)", name, position)


async def start_copy(target: Connection, name: str, dsn: str) -> None:
    """Copy the source's schema and rows in the background, and then mirror it, with the changes of other writers."""
    async with target.transaction():
        await _create_subscription(target, name, dsn, copy=True)


async def _create_subscription(target: Connection, name: str, dsn: str, *, copy: bool) -> None:
    await target.execute(  # pglogical tests this connection, and copies through it
        "UPDATE pglogical.node_interface SET if_dsn = $1 FROM pglogical.local_node WHERE if_id = node_local_interface",
        await local_conninfo(target),
    )
    await target.execute(
        "SELECT pglogical.create_subscription($1, $2, '{default}', $3, $3, $4)",
        name,
        dsn,
        copy,
        ["all"] if copy else [],
    )
    await target.execute("UPDATE pglogical.subscription SET sub_slot_name = sub_name WHERE sub_name = $1", name)


async def local_conninfo(session: Connection) -> str:
    ((host, port, database),) = await session.fetch(
        "SELECT current_setting('unix_socket_directories'), current_setting('port'), current_database()"
    )
    options = "-c transaction_timeout=0 -c idle_in_transaction_session_timeout=0"
    return render_conninfo({"host": host, "port": port, "dbname": database, "user": "postgres", "options": options})


async def disable(target: Connection, name: str) -> None:
    """Disable a subscription, and wait until its worker has exited."""
    await target.execute("SELECT pglogical.alter_subscription_disable($1, true)", name)
    deadline = time.monotonic() + _EXIT_WAIT
    while await target.fetchval("SELECT status <> 'disabled' FROM pglogical.show_subscription_status($1)", name):
        if time.monotonic() > deadline:
            raise Unavailable(f"the worker of link {name} has not exited yet")
        await asyncio.sleep(0.02)


async def restart(target: Connection, name: str, dsn: str) -> None:
    """Reconnect a link now. By itself, pglogical can take minutes to notice a dead connection or a missing worker."""
    await disable(target, name)
    await target.execute(
        "UPDATE pglogical.node_interface SET if_dsn = $2 FROM pglogical.subscription"
        " WHERE if_id = sub_origin_if AND sub_name = $1 AND if_dsn <> $2",
        name,
        dsn,
    )
    await target.execute("SELECT pglogical.alter_subscription_enable($1, true)", name)


async def unsubscribe(target: Connection, name: str) -> None:
    """Drop a subscription, if it exists, without contacting its source.

    `pglogical.drop_subscription` would drop the remote slot, which for a restored copy belongs to the live cluster.
    """
    subscription = await target.fetchrow(
        "SELECT sub_id, sub_slot_name, node_name FROM pglogical.subscription"
        " JOIN pglogical.node ON node_id = sub_origin WHERE sub_name = $1",
        name,
    )
    if subscription is None:
        return
    await disable(target, name)
    async with target.transaction():
        await target.execute("DELETE FROM pglogical.local_sync_status WHERE sync_subid = $1", subscription["sub_id"])
        await target.execute("DELETE FROM pglogical.subscription WHERE sub_id = $1", subscription["sub_id"])
        await target.execute("SELECT pglogical.drop_node($1)", subscription["node_name"])
        await target.execute(
            "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname = $1",
            subscription["sub_slot_name"],
        )
