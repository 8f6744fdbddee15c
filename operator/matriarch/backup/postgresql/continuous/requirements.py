"""Check that a server's WAL can be archived through a connection, and describe what that means for the server."""

from __future__ import annotations

import asyncpg

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.backup_privileges import BACKUP_MODE_FUNCTIONS, CONNECTION_FUNCTIONS
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.providers import PROVIDER_ROLE
from matriarch.sql.server import ServerFacts, Session

URL_SETTING = "BACKUP_CONTINUOUS_URL"
SLOT_PREFIX = "matriarch_archive_"
OLDEST_MAJOR = 15

_FUNCTIONS = (*BACKUP_MODE_FUNCTIONS, *CONNECTION_FUNCTIONS, "pg_switch_wal()")
_SCHEDULE_CONTINUES = "Scheduled backups continue."

_SERVER = """
SELECT rolname, rolsuper OR rolreplication AS can_create_slots,
       ARRAY(SELECT f FROM unnest($1::text[]) f WHERE NOT pg_catalog.has_function_privilege(f, 'EXECUTE')) AS denied,
       ARRAY(SELECT rolname::text FROM pg_catalog.pg_roles) AS roles,
       current_setting('wal_level') AS wal_level,
       current_setting('max_replication_slots')::int AS max_slots,
       (SELECT bytes_per_wal_segment FROM pg_catalog.pg_control_init()) AS segment_size
  FROM pg_catalog.pg_roles WHERE rolname = current_user
"""
_OTHER_READERS = """
SELECT ARRAY(SELECT slot_name::text FROM pg_catalog.pg_replication_slots WHERE NOT temporary ORDER BY 1),
       current_setting('archive_mode') <> 'off'
"""


async def require_archivable(session: Session, facts: ServerFacts) -> None:
    """Raise Refused with the first obstacle. The session must be in the database `postgres`."""
    if facts.major < OLDEST_MAJOR:
        problem = f"Continuous backups need PostgreSQL {OLDEST_MAJOR} or later, but the server runs {facts.version}."
        raise _refusal(problem, Reason.VERSION_UNSUPPORTED)
    (server,) = await session.fetch(_SERVER, _FUNCTIONS)
    _require_privileges(server)
    if facts.role != "primary":
        raise _refusal("Continuous backups need the primary, but this server is a standby.", Reason.TARGET_IS_REPLICA)
    if server["wal_level"] == "minimal" or server["max_slots"] == 0:
        raise _refusal(
            "Continuous backups need a replication slot. Remove wal_level = minimal and max_replication_slots = 0 "
            "from the server's settings, and restart it.",
            Reason.BAD_SPEC,
        )
    if server["segment_size"] != SEGMENT_SIZE:
        problem = f"Continuous backups need WAL segments of 16 MiB, not {server['segment_size'] >> 20} MiB."
        raise _refusal(problem, Reason.BAD_SPEC)


def _require_privileges(server: asyncpg.Record) -> None:
    lacking = [function.partition("(")[0] for function in server["denied"]]
    if not server["can_create_slots"]:
        lacking.append("replication slots")
    if not lacking:
        return
    if provider_role := next(filter(PROVIDER_ROLE.match, server["roles"]), None):
        raise _refusal(
            f"This is a hosted database (it has the role {provider_role}), and providers do not let a client read the "
            "server's files. Use the provider's point-in-time recovery, and switch continuous backups off.",
            "HostedDatabase",
        )
    # The advice is for a separate login, because the application's own must not be able to read every database.
    raise Refused(
        f"The role {server['rolname']} may not use {', '.join(lacking)}, which continuous backups need. "
        f"{_SCHEDULE_CONTINUES} As a superuser, create a separate login in the database postgres, and give it a "
        "password: CREATE ROLE continuous_backup LOGIN REPLICATION; "
        f"GRANT EXECUTE ON FUNCTION {', '.join(_FUNCTIONS)} TO continuous_backup; "
        f"Then set {URL_SETTING} to that login's URL. It can read all data on the server, so the application must "
        "not use it.",
        reason=Reason.PERMISSION_DENIED,
    )


def _refusal(problem: str, reason: str) -> Refused:
    return Refused(f"{problem} {_SCHEDULE_CONTINUES}", reason=reason)


async def side_effects(session: Session) -> list[str]:
    """Return warnings about the other readers of the WAL, which get a whole segment for each switch."""
    ((slots, is_archiving),) = await session.fetch(_OTHER_READERS)
    more_wal = "Continuous backups close up to 80 WAL segments of 16 MiB an hour."
    warnings = []
    if slots:
        warnings.append(
            f"{more_wal} The replication slots {', '.join(slots)} retain them all while they are inactive; limit "
            "that with max_slot_wal_keep_size."
        )
    if is_archiving:
        warnings.append(f"{more_wal} The server's own archive_command gets them all; check that it compresses them.")
    return warnings
