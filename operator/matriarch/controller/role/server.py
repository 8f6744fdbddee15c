"""Apply and drop roles on one PostgreSQL server. A role whose statements fail does not affect the others."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field

import asyncpg

from matriarch.api.role import is_superuser_equivalent
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.role.catalog import read_database, read_roles
from matriarch.decide.role.definition import Roles, definition_changes, membership_changes, reachable_roles
from matriarch.decide.role.facts import Change, DesiredRole
from matriarch.decide.role.privileges import missing_objects, privilege_changes
from matriarch.decide.role.rotation import login_roles
from matriarch.decide.verdict import Verdict
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection

Connect = Callable[[str], AbstractAsyncContextManager[Connection]]
"""Opens a superuser session in the database of that name."""

_HIDE_VERIFIERS = """
SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_error_statement = panic;
SET pg_stat_statements.track = none
"""
_CONNECTION_LOST = ("08", "57P", "25006")  # SQLSTATE prefixes that `open_session` reports as Unavailable
_CONTENTION = ("55P03", "57014", "40", "XX000")  # timeouts, deadlocks and "tuple concurrently updated"

# The databases in which the roles $1 have objects or privileges, and whether they own anything there.
# Default privileges count as owned objects, but contain no data.
_DEPENDENCIES = """
SELECT datname, bool_or(deptype = 'o' AND classid <> 'pg_default_acl'::regclass) AS owns
FROM pg_shdepend JOIN pg_roles r ON r.oid = refobjid
LEFT JOIN pg_database d ON d.oid = CASE classid WHEN 'pg_database'::regclass THEN objid ELSE dbid END
WHERE refclassid = 'pg_authid'::regclass AND rolname = ANY($1) GROUP BY datname
"""
_FAIL_IF_OWNER = """
BEGIN
    IF EXISTS (SELECT FROM pg_shdepend JOIN pg_roles r ON r.oid = refobjid
               WHERE rolname IN ({names}) AND deptype = 'o' AND classid <> 'pg_default_acl'::regclass) THEN
        RAISE 'the role has just become the owner of an object';
    END IF;
END
"""


@dataclass(slots=True)
class Outcome:
    """What happened to one role, on all servers so far."""

    is_defined: bool = True  # the role exists, and its credentials work
    changes: list[Change] = field(default_factory=list)
    absences: list[set[str]] = field(default_factory=list)  # for each server, the objects that it lacks
    failure: Verdict | None = None

    @property
    def missing(self) -> list[str]:
        """The objects that no server has. A shard lacks the tables that are not sharded."""
        return sorted(set.intersection(*self.absences)) if self.absences else []


async def apply_roles(
    connect: Connect, home: str, desired: Sequence[DesiredRole], outcomes: Mapping[str, Outcome]
) -> None:
    """Bring the roles to their desired state, and record the results in `outcomes`, by role name.

    Global statements run in the database `home`, because Citus passes them on only from there. Raises Unavailable.
    """
    for role in desired:
        outcomes[role.name].absences.append(set())
    async with connect(home) as connection:
        await _define(connection, desired, outcomes)

    by_database = defaultdict(list)
    for role in desired:
        if outcomes[role.name].is_defined:
            by_database[role.database].append(role)
    for database, roles in by_database.items():
        try:
            async with connect(database) as connection:
                await _grant(connection, roles, outcomes)
        except Unavailable as error:
            if database == home:
                raise
            for role in roles:
                outcomes[role.name].failure = Verdict.working(error.reason, f"Waiting: {error}.")


async def drop_role(connect: Connect, home: str, name: str) -> None:
    """Drop the role and its login roles. Raises Refused if they own objects, and Unavailable."""
    async with connect(home) as connection:
        rows = await connection.fetch(
            "SELECT rolname FROM pg_roles WHERE rolname = ANY($1)", [name, *login_roles(name)]
        )
        names = [row[0] for row in rows]
        dependencies = await connection.fetch(_DEPENDENCIES, names)
    if owned := [row["datname"] or home for row in dependencies if row["owns"]]:
        raise Refused(
            f"Role {quote(name)} owns objects in database {', '.join(owned)}, and data is never dropped with a role. "
            "Run REASSIGN OWNED there, or set deletionPolicy to Retain.",
            reason="DropBlocked",
        )
    if not names:
        return

    roles = ", ".join(map(quote, names))
    # An object that was created since the check keeps its owner: a SECURITY DEFINER function or a view would act with
    # the privileges of any role that took it over. DROP OWNED then removes only privileges.
    recheck = _FAIL_IF_OWNER.format(names=", ".join(map(literal, names)))
    revoke = f"DO {literal(recheck)}; DROP OWNED BY {roles}"
    other_databases = {row["datname"] for row in dependencies} - {None, home}
    scripts = dict.fromkeys(other_databases, revoke)
    scripts[home] = f"{revoke}; DROP ROLE {roles}"
    for database, sql in scripts.items():
        async with connect(database) as connection:
            if (failure := await _execute(connection, sql)) is not None:
                raise Refused(f"{failure.message} To keep it, set deletionPolicy to Retain.", reason="DropBlocked")


async def _define(connection: Connection, desired: Sequence[DesiredRole], outcomes: Mapping[str, Outcome]) -> None:
    """Create or alter the roles, and then set their memberships."""
    roles = await read_roles(connection)
    plans = await asyncio.to_thread(lambda: [definition_changes(role, roles) for role in desired])  # hashes passwords
    if any(plans):
        await connection.execute(_HIDE_VERIFIERS)
    for role, changes in zip(desired, plans, strict=True):
        outcome = outcomes[role.name]
        if (refusal := _adoption_refusal(role, roles)) is not None:
            outcome.is_defined = False
            outcome.failure = Verdict.stalled("SuperuserRefused", refusal)
        elif not await _apply(connection, changes, outcome):
            outcome.is_defined = False

    # Read the roles again, because a membership can name one that was just created.
    if any(plans):
        roles = await read_roles(connection)
    for role in desired:
        outcome = outcomes[role.name]
        if not outcome.is_defined:
            continue
        outcome.absences[-1] |= {f"role {quote(group)}" for group in role.member_of or () if group not in roles}
        if (superuser := _reachable_superuser(role.member_of, roles)) is not None:
            message = f"memberOf leads to {quote(superuser)}, which amounts to superuser access. Remove that entry."
            outcome.failure = Verdict.stalled("SuperuserRefused", message)
        else:
            await _apply(connection, membership_changes(role, roles), outcome)


def _adoption_refusal(role: DesiredRole, roles: Roles) -> str | None:
    """Return a message if adopting an existing role would give superuser access."""
    if role.is_managed:
        return None
    if role.name in roles and "SUPERUSER" in roles[role.name].attributes:
        return f"Role {quote(role.name)} is a superuser. Run ALTER ROLE ... NOSUPERUSER to adopt it."
    if (superuser := _retained_superuser(role, roles)) is not None:
        return f"Role {quote(role.name)} belongs to {quote(superuser)}. Revoke that membership to adopt it."
    return None


def _retained_superuser(role: DesiredRole, roles: Roles) -> str | None:
    """A refused `memberOf` revokes nothing, so an adopted role would get a new password and keep such a membership."""
    is_refused = _reachable_superuser(role.member_of, roles) is not None
    return _reachable_superuser(frozenset({role.name}), roles) if is_refused else None


def _reachable_superuser(member_of: frozenset[str] | None, roles: Roles) -> str | None:
    groups = sorted(reachable_roles(member_of or frozenset(), roles))
    return next((g for g in groups if "SUPERUSER" in roles[g].attributes or is_superuser_equivalent(g)), None)


async def _grant(connection: Connection, desired: Sequence[DesiredRole], outcomes: Mapping[str, Outcome]) -> None:
    schemas = {schema for role in desired for schema in role.schemas}
    catalog = await read_database(connection, [role.name for role in desired], sorted(schemas))
    plans = await asyncio.to_thread(lambda: [privilege_changes(role, catalog) for role in desired])
    contention: Verdict | None = None
    for role, changes in zip(desired, plans, strict=True):
        outcome = outcomes[role.name]
        outcome.absences[-1].update(missing_objects(role, catalog))
        if changes and contention is not None:  # Each further role would wait for the same lock.
            outcome.failure = contention
        elif not await _apply(connection, changes, outcome):
            contention = outcome.failure if outcome.failure and outcome.failure.reason == "DatabaseBusy" else None


async def _apply(connection: Connection, changes: list[Change], outcome: Outcome) -> bool:
    """Run the changes in one transaction, and return whether it committed."""
    if changes and (failure := await _execute(connection, ";\n".join(c.sql for c in changes))) is not None:
        outcome.failure = failure
        return False
    outcome.changes += changes
    return True


async def _execute(connection: Connection, sql: str) -> Verdict | None:
    """Run the SQL, and return why it failed, or None. A lost connection raises."""
    try:
        await connection.execute(sql)
    except asyncpg.PostgresError as error:
        state = error.sqlstate or ""
        cause = error.args[0]
        if state.startswith(_CONNECTION_LOST):
            raise
        if state.startswith(_CONTENTION):
            return Verdict.working("DatabaseBusy", f"A statement will be retried: {cause}.")
        return Verdict.stalled("StatementFailed", f"PostgreSQL rejected a statement: {cause}.")
    return None
