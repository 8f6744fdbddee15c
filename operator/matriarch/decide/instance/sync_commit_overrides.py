"""Warn about roles and databases whose `synchronous_commit` setting keeps commits from waiting for replicas.

Nothing else reveals this, because the server-wide setting is correct and only those sessions override it. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

MAX_REPORTED = 3
"""The most overrides to report in full, which keeps the status short."""


@dataclass(frozen=True, slots=True)
class SyncCommitOverride:
    """A row of pg_db_role_setting. Names are quoted for SQL, and an empty name means all roles or all databases."""

    role: str
    database: str
    value: str
    subscription: str = ""  # a subscription in `database`


def warnings(found: Sequence[SyncCommitOverride]) -> tuple[str, ...]:
    """Return a warning for each override, with what it applies to, its effect, and how to undo it."""
    messages = [_message(each) for each in found[:MAX_REPORTED]]
    if len(found) > MAX_REPORTED:
        messages.append(
            f"{len(found) - MAX_REPORTED} more settings of synchronous_commit in pg_db_role_setting have the same "
            "effect"
        )
    return tuple(messages)


def _message(found: SyncCommitOverride) -> str:
    if found.subscription:
        return (
            f"a failover may lose changes that subscription {found.subscription} of database {found.database} "
            f"has received, because its synchronous_commit is {found.value}; if that is unintended, run: "
            f"ALTER SUBSCRIPTION {found.subscription} SET (synchronous_commit = on)"
        )
    who = [f"role {found.role}"] if found.role else []
    who += [f"database {found.database}"] if found.database else []
    if found.role or not found.database:
        where = f" IN DATABASE {found.database}" if found.database else ""
        undo = f"ALTER ROLE {found.role or 'ALL'}{where} RESET synchronous_commit"
    else:
        undo = f"ALTER DATABASE {found.database} RESET synchronous_commit"
    return (
        f"a failover may lose acknowledged writes of {' in '.join(who) or 'all roles'}, whose "
        f"synchronous_commit is {found.value}; if that is unintended, run: {undo}"
    )
