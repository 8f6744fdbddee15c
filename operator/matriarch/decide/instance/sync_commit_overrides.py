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


def warnings(overrides: Sequence[SyncCommitOverride]) -> tuple[str, ...]:
    """Return a warning for each override, with what it applies to, its effect, and how to undo it."""
    messages = [_message(override) for override in overrides[:MAX_REPORTED]]
    if len(overrides) > MAX_REPORTED:
        messages.append(
            f"{len(overrides) - MAX_REPORTED} more settings of synchronous_commit in pg_db_role_setting have the same "
            "effect"
        )
    return tuple(messages)


def _message(override: SyncCommitOverride) -> str:
    if override.subscription:
        return (
            f"a failover may lose changes that subscription {override.subscription} of database {override.database} "
            f"has received, because its synchronous_commit is {override.value}; if that is unintended, run: "
            f"ALTER SUBSCRIPTION {override.subscription} SET (synchronous_commit = on)"
        )
    scopes = []
    if override.role:
        scopes.append(f"role {override.role}")
    if override.database:
        scopes.append(f"database {override.database}")
    subject = " in ".join(scopes) or "all roles"
    if override.role or not override.database:
        in_database = f" IN DATABASE {override.database}" if override.database else ""
        undo = f"ALTER ROLE {override.role or 'ALL'}{in_database} RESET synchronous_commit"
    else:
        undo = f"ALTER DATABASE {override.database} RESET synchronous_commit"
    return (
        f"a failover may lose acknowledged writes of {subject}, whose "
        f"synchronous_commit is {override.value}; if that is unintended, run: {undo}"
    )
