"""Apply the roles' security labels in the restored databases, or fail the restore.

PostgreSQL Anonymizer masks data for the roles that have its label. Roles are created from the database `postgres`, but
such a provider is usually loaded only in the application's database, so the roles' own SQL skips the label.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.logical.roles import SKIP_MARKER
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql.server import Session

SKIPPED_LABEL = f"{SKIP_MARKER}SECURITY LABEL FOR "

_NAME = r'"(?:[^"]|"")*"'
_STRING = r"'(?:[^']|'')*'"
# Names, strings and comments are consumed, because any role can give itself a setting whose value resembles a label.
_LABEL = re.compile(
    rf"SECURITY LABEL FOR (?P<provider>{_NAME}) ON ROLE (?P<role>{_NAME}) IS E?{_STRING}|{_NAME}|{_STRING}|--.*"
)
_LACKS_LABEL = """
    SELECT NOT EXISTS (SELECT FROM pg_catalog.pg_shseclabel
                       WHERE objoid = r.oid AND classoid = 'pg_catalog.pg_authid'::regclass AND provider = $2)
    FROM pg_catalog.pg_roles r WHERE rolname = $1
"""


@dataclass(slots=True)
class RoleLabel:
    provider: str
    role: str
    statement: str
    error: str = ""  # of the last attempt


async def missing_labels(session: Session, roles_sql: str, created: Collection[str], origin: str) -> list[RoleLabel]:
    """Return the backup's labels that the server lacks. `origin` is the system identifier of the backup's server.

    On that server, a role that still exists stays as it is: its label was removed on purpose.
    """
    labels = []
    for match in _LABEL.finditer(roles_sql):
        if match["role"]:
            label = RoleLabel(_unquote(match["provider"]), _unquote(match["role"]), match[0])
            if await session.fetchval(_LACKS_LABEL, label.role, label.provider):
                labels.append(label)
    if labels and origin == await session.fetchval("SELECT system_identifier::text FROM pg_control_system()"):
        return [label for label in labels if label.role in created]
    return labels


async def apply_labels(session: Session, labels: Sequence[RoleLabel]) -> list[RoleLabel]:
    """Return the labels that this database does not accept."""
    rejected = []
    for label in labels:
        try:
            async with session.transaction():
                await session.execute(label.statement)
        except (asyncpg.DataError, asyncpg.SyntaxOrAccessError, asyncpg.InternalServerError) as error:
            label.error = str(error)
            rejected.append(label)
    return rejected


def judge_rejected(labels: Sequence[RoleLabel], extensions: Collection[str]) -> list[str]:
    """Raise Refused if one of the restored `extensions` would lack its label. Return warnings about the others.

    A backup has all roles of its server, so the other labels belong to databases that are not restored.
    """
    for label in labels:
        if label.provider in extensions:
            raise Refused(
                f"The role {label.role} cannot get its security label for {label.provider}, and could read data that "
                f"the label hides: {label.error}. Add {label.provider} to the target's session_preload_libraries or "
                "shared_preload_libraries, and restore again. The backup is intact.",
                reason=Reason.RESTORE_FAILED,
            )
    return [f"{SKIP_MARKER}{label.statement} ({label.error})" for label in labels]


def _unquote(name: str) -> str:
    return name[1:-1].replace('""', '"')
