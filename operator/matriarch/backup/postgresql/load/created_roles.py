"""Report the roles of a restore that need attention: new superusers, and logins without a password."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from matriarch.jobs.result import RestoreResult
from matriarch.sql.server import Session


async def add_to_result(session: Session, created: Collection[str], result: RestoreResult) -> RestoreResult:
    rows = await session.fetch(
        "SELECT rolname, rolsuper, rolcanlogin AND rolpassword IS NULL FROM pg_catalog.pg_authid "
        "WHERE rolname = ANY ($1) ORDER BY 1",
        list(created),
    )
    return replace(
        result,
        superusers=tuple(name for name, superuser, _ in rows if superuser),
        roles_without_password=tuple(name for name, _, no_password in rows if no_password),
    )


def warnings(result: RestoreResult, limit: int | None = None) -> tuple[str, ...]:
    """Return a warning for each list, with at most `limit` names."""
    lists = (
        ("superusers", result.superusers, "Run ALTER ROLE … NOSUPERUSER NOLOGIN for those that you do not need"),
        ("roles without a password", result.roles_without_password, "Set one with ALTER ROLE … PASSWORD"),
    )
    return tuple(
        f"The restore created {title} ({len(names)}): {', '.join(names[:limit])}. {advice}."
        for title, names, advice in lists
        if names
    )
