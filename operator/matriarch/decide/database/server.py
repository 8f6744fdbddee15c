"""Plan the objects that belong to the whole server: the database itself and the operator's roles for it.

A database that existed is never created again, empty. The record of its existence is a mark in the server and not in
the resource's status, so it shares the data's fate: a new cluster, a restore to an earlier time and a failover that
lost the creation all lack it. The mark has the resource's UID, so a new resource starts again.
"""

from __future__ import annotations

import re
import shlex

from matriarch.decide.database.desired import DesiredDatabase
from matriarch.decide.database.facts import ExistingDatabase, ServerFacts
from matriarch.decide.database.plan import Change, Plan, SubjectKind, missing_role, stalled
from matriarch.postgres.config.locale import DEFAULT_LOCALE
from matriarch.postgres.managed_objects import AUDIT_OWNER, AUDIT_WRITER, MARK_HOLDER, existence_mark, owner_login
from matriarch.postgres.sql import literal, quote

DATABASE_MISSING = "DatabaseMissing"


def effective_owner(desired: DesiredDatabase, facts: ServerFacts) -> str:
    return desired.owner or (facts.database.owner if facts.database else desired.application_owner)


def plan_server(desired: DesiredDatabase, facts: ServerFacts) -> Plan:
    """Return the changes that must all succeed before the database's contents are planned."""
    subject = f"database {desired.name}"
    if facts.database is None and _has_existed(desired, facts):
        return [stalled(subject, DATABASE_MISSING, _missing_message(desired))]
    owner = effective_owner(desired, facts)
    if owner not in facts.roles:
        return [missing_role(subject, owner)]
    if facts.roles[owner].superuser or facts.roles[owner].controls_server:
        message = (
            f"The owner {owner} is a superuser, can become one, or has access to the server's files or programs. SQL "
            "from a spec must not run with such privileges. Set owner to another role."
        )
        return [stalled(subject, "OwnerIsSuperuser", message)]
    plan: Plan = []
    if facts.database is None:
        create = f"CREATE DATABASE {quote(desired.name)} OWNER {quote(owner)}{_locale_options(desired)}"
        plan.append(Change(subject, (create,)))
    elif facts.database.owner != owner:
        plan.append(Change(subject, (f"ALTER DATABASE {quote(desired.name)} OWNER TO {quote(owner)}",)))
    if facts.marked_by != desired.resource_uid:
        plan.append(Change(subject, _mark(desired), is_routine=True))
    if desired.init_sql or desired.row_security or any(e.name == "pg_partman" for e in desired.extensions):
        plan += _plan_owner_login(owner, facts)
    if desired.audit.tables:
        missing = [role for role in (AUDIT_OWNER, AUDIT_WRITER) if role not in facts.roles]
        plan += [Change(f"{SubjectKind.ROLE} {role}", (f"CREATE ROLE {role} NOLOGIN",)) for role in missing]
    return plan


def _has_existed(desired: DesiredDatabase, facts: ServerFacts) -> bool:
    is_marked = bool(facts.marked_by) and facts.marked_by == desired.resource_uid
    return is_marked or desired.existed_unmarked or desired.is_application_database


def _missing_message(desired: DesiredDatabase) -> str:
    start_empty = "create it by hand" if desired.is_application_database else "delete this Database and create it again"
    return (
        f"The database {desired.name} was dropped or renamed. An empty one would take the application's writes, so "
        "none is created. Restore it with `matriarch restore --in-place`: alone from a logical backup, with "
        f"`--database {shlex.quote(desired.name)}`, or with the whole cluster to a `--target-time` before the loss. "
        f"To start empty, {start_empty}."
    )


def _mark(desired: DesiredDatabase) -> tuple[str, ...]:
    return (
        f"SELECT pg_advisory_xact_lock(hashtext({literal(MARK_HOLDER)}))",  # All marks are in one row of a catalog.
        f"ALTER ROLE {MARK_HOLDER} SET {existence_mark(desired.name)} = {literal(desired.resource_uid)}",
    )


def _locale_options(desired: DesiredDatabase) -> str:
    if desired.locale is None:
        return ""
    locale = literal(desired.locale)
    if desired.icu:
        return f" TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE {locale} LOCALE {literal(DEFAULT_LOCALE)}"
    return f" TEMPLATE template0 LOCALE_PROVIDER libc LOCALE {locale}"


def _plan_owner_login(owner: str, facts: ServerFacts) -> Plan:
    """A logical restore creates the role without login and membership, so an existing one may need both."""
    name = owner_login(owner)
    role = facts.roles.get(name)
    if role is not None and role.login and not role.superuser and role.member_of == (owner,):
        return []
    verb = "ALTER" if role else "CREATE"
    groups = role.member_of if role else ()
    statements = (
        f"{verb} ROLE {name} LOGIN NOSUPERUSER PASSWORD NULL",
        *(f"REVOKE {quote(group)} FROM {name}" for group in groups),
        f"GRANT {quote(owner)} TO {name} WITH INHERIT TRUE, SET TRUE",
        f"ALTER ROLE {name} SET role = {literal(owner)}",  # so that the owner owns what pg_partman's worker creates
    )
    return [Change(f"{SubjectKind.ROLE} {name}", statements)]


def locale_difference(desired: DesiredDatabase, existing: ExistingDatabase | None) -> str | None:
    """Return a message if an existing database has another locale. PostgreSQL cannot change it."""
    if existing is None or desired.locale is None:
        return None
    if existing.icu == desired.icu and _normalize(existing.locale) == _normalize(desired.locale):
        return None
    return (
        f"The database has the locale {existing.locale}, not {desired.locale}. A locale applies only to a new "
        "database: remove it from the spec, or move the data."
    )


def _normalize(locale: str) -> str:
    return re.sub(r"[-_]", "", locale).lower()
