"""Plan the objects that belong to the whole server: the database itself and the operator's roles for it."""

from __future__ import annotations

import re

from matriarch.decide.database.desired import DesiredDatabase
from matriarch.decide.database.facts import ExistingDatabase, ServerFacts
from matriarch.decide.database.plan import Change, Plan, missing_role, stalled
from matriarch.postgres.config.locale import DEFAULT_LOCALE
from matriarch.postgres.managed_objects import AUDIT_OWNER, AUDIT_WRITER, owner_login
from matriarch.postgres.sql import literal, quote


def effective_owner(desired: DesiredDatabase, facts: ServerFacts) -> str:
    return desired.owner or (facts.database.owner if facts.database else desired.application_owner)


def plan_server(desired: DesiredDatabase, facts: ServerFacts) -> Plan:
    """Return the changes that must all succeed before the database's contents are planned."""
    subject = f"database {desired.name}"
    owner = effective_owner(desired, facts)
    if owner not in facts.roles:
        return [missing_role(subject, owner)]
    if facts.roles[owner].superuser or facts.roles[owner].controls_server:
        message = (
            f"The owner {owner} is a superuser, can become one, or has access to the server's files or programs. SQL "
            "from a spec must not run with such privileges. Set owner to another role."
        )
        return [stalled(subject, "OwnerIsSuperuser", message)]
    if facts.database is None and desired.is_application_database:
        message = (
            f"The cluster's application database {desired.name} was dropped or renamed. An empty replacement would "
            "take the application's writes, so none is created. Restore it, or create it by hand."
        )
        return [stalled(subject, "DatabaseMissing", message)]
    plan: Plan = []
    if facts.database is None:
        create = f"CREATE DATABASE {quote(desired.name)} OWNER {quote(owner)}{_locale_options(desired)}"
        plan.append(Change(subject, (create,)))
    elif facts.database.owner != owner:
        plan.append(Change(subject, (f"ALTER DATABASE {quote(desired.name)} OWNER TO {quote(owner)}",)))
    if desired.init_sql or desired.row_security or any(e.name == "pg_partman" for e in desired.extensions):
        plan += _plan_owner_login(owner, facts)
    if desired.audit.tables:
        missing = [role for role in (AUDIT_OWNER, AUDIT_WRITER) if role not in facts.roles]
        plan += [Change(f"role {role}", (f"CREATE ROLE {role} NOLOGIN",)) for role in missing]
    return plan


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
    return [Change(f"role {name}", statements)]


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
