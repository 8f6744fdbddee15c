"""Render the SQL for a short-lived login that stands in for the application's. A superuser runs it. Pure.

Such a login can have an attribute or a setting that the application's own sessions must not get.
"""

from __future__ import annotations

import hashlib
from datetime import datetime

from matriarch.postgres.role_settings import LISTS
from matriarch.postgres.scram import verifier
from matriarch.postgres.sql import literal, quote

CLEANUP_LOGIN = "matriarch_as_cleanup"
"""Bypasses row-level security for a clean-up. pg_hba.conf admits this prefix only with a certificate."""
TOOL_LOGIN = "migration_by_matriarch"
"""Runs a Migration's command. It needs a password, which pg_hba.conf rejects for the prefix `matriarch_`."""

# Each item of a list is quoted separately, as in role_settings.py. A login also skips a value that has become invalid.
_COPY_SETTINGS = """DECLARE statement text; BEGIN
    FOR statement IN
        SELECT format('ALTER ROLE %I %s SET %s TO %s', {to}, 'IN DATABASE ' || quote_ident(datname),
                      replace(quote_ident(name), '.', '"."'), coalesce(items, quote_literal(value)))
        FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase,
             unnest(setconfig) entry, split_part(entry, '=', 1) name, substr(entry, length(name) + 2) value,
             LATERAL (SELECT string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), lower(item[2]))), ', ')
                      FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^", ]+)', 'g') item
                      WHERE name IN ({lists})) list (items)
        WHERE rolname = {source}
    LOOP
        BEGIN EXECUTE statement; EXCEPTION WHEN invalid_parameter_value OR undefined_object OR invalid_name THEN END;
    END LOOP;
END"""


def create_login(name: str, options: str, *, member_of: str, settings_of: str) -> str:
    """Return statements that create the login. They replace one that an interrupted run has left."""
    copy = _COPY_SETTINGS.format(to=literal(name), source=literal(settings_of), lists=", ".join(map(literal, LISTS)))
    return f"""
        {drop_login(name, objects_to=member_of)};
        CREATE ROLE {quote(name)} LOGIN {options} IN ROLE {quote(member_of)};
        DO {literal(copy)}
    """


def create_tool_login(password: str, until: datetime, *, owner: str, settings_of: str) -> str:
    """Return statements that create TOOL_LOGIN, which acts as `owner` but fails where a policy would hide rows."""
    salt = hashlib.sha256(until.isoformat().encode()).digest()[:16]  # The password is random and used once.
    options = f"PASSWORD {literal(verifier(password, salt))} VALID UNTIL {literal(until.isoformat())}"
    return f"""
        {create_login(TOOL_LOGIN, options, member_of=owner, settings_of=settings_of)};
        ALTER ROLE {TOOL_LOGIN} SET role = {literal(owner)};
        ALTER ROLE {TOOL_LOGIN} SET row_security = off
    """


def drop_login(name: str, *, objects_to: str) -> str:
    """Return a statement that ends the login's sessions and drops it, if it exists. Run it in the login's database."""
    return "DO " + literal(f"""BEGIN
        IF pg_catalog.to_regrole({literal(quote(name))}) IS NOT NULL THEN
            PERFORM pg_catalog.pg_terminate_backend(pid, 2000) FROM pg_catalog.pg_stat_activity
            WHERE usename = {literal(name)};
            REASSIGN OWNED BY {quote(name)} TO {quote(objects_to)};
            DROP OWNED BY {quote(name)};
            DROP ROLE {quote(name)};
        END IF;
    END""")
