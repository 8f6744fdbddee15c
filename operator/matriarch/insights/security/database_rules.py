"""Security rules for one PostgreSQL database: grants to PUBLIC, SECURITY DEFINER functions and extensions. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from matriarch.insights.security.facts import (
    DatabaseUser,
    DefinerFunction,
    PublicDefault,
    PublicGrant,
    UnprotectedPartitions,
)
from matriarch.postgres.minimum_versions import outdated_extension
from matriarch.postgres.sql import quote
from matriarch.reports.insights import Finding

_MAX_LISTED = 5
_OWN_SCHEMA = "matriarch"  # In a multi-primary cluster, it has functions that the application is meant to call.
_PATH_ENTRY = re.compile(r'"(?:[^"]|"")*"|[^,\s]+')
_PLAIN_ENTRY = re.compile(r'"(?:[^"]|"")+"|[a-z_][a-z0-9_]*')
_REVIEW = "The SQL knows only of the database's owner and of connected roles, so review its grants."


def _grant(what: str, users: Sequence[DatabaseUser], owner: str, prefix: str = "") -> str:
    """Return the statement that lets the users keep what PUBLIC is about to lose."""
    names = ", ".join(quote(user.name) for user in users if owner not in (user.name, quote(user.name)))
    return f"{prefix}GRANT {what} TO {names}; " if names else ""


def _revoke_from_public(grant: PublicGrant, users: Sequence[DatabaseUser]) -> str:
    """Catalog privileges are not kept. Only the owner keeps CREATE, with which a role can shadow others' objects."""
    grantees = [user for user in users if not grant.is_catalog and (user.is_owner or "CREATE" not in grant.privileges)]
    target = f"ON {grant.kind} {grant.name}"
    replacement = _grant(f"{', '.join(grant.clauses)} {target}", grantees, grant.owner)
    return f"{replacement}REVOKE {', '.join(grant.privileges)} {target} FROM PUBLIC;"


def public_grants(database: str, grants: Sequence[PublicGrant], users: Sequence[DatabaseUser]) -> Iterator[Finding]:
    for grant in grants:
        privileges = ", ".join(grant.privileges)
        yield Finding(
            "public-grant",
            "critical" if grant.is_catalog else "warning",
            grant.name,
            f"Every role has {privileges} on the {grant.kind.lower()} {grant.name}",
            f"Grant the privileges to the roles that need them, then revoke them from PUBLIC. {_REVIEW}",
            {"privileges": privileges},
            _revoke_from_public(grant, users),
            database,
        )


def public_defaults(
    database: str, defaults: Sequence[PublicDefault], users: Sequence[DatabaseUser]
) -> Iterator[Finding]:
    for default in defaults:
        scope = f" IN SCHEMA {default.schema}" if default.schema else ""
        alter = f"ALTER DEFAULT PRIVILEGES FOR ROLE {default.owner}{scope} "
        replacement = _grant(f"{', '.join(default.privileges)} ON {default.kind}", users, default.owner, alter)
        yield Finding(
            "public-default-grant",
            "warning",
            " ".join(filter(None, (default.owner, default.schema, default.kind.lower()))),
            f"Every role gets privileges on the {default.kind.lower()} that {default.owner} creates",
            f"Give the default privileges to the roles that need them, then revoke them from PUBLIC. {_REVIEW}",
            {"schema": default.schema},
            f"{replacement}{alter}REVOKE ALL ON {default.kind} FROM PUBLIC;",
            database,
        )


def definer_functions(
    database: str, functions: Sequence[DefinerFunction], grants: Sequence[PublicGrant], users: Sequence[DatabaseUser]
) -> Iterator[Finding]:
    open_schemas = {grant.name: grant for grant in grants if grant.kind == "SCHEMA"}
    for function in functions:
        is_exposed = function.owner_is_superuser and function.public_may_call
        if function.resolves_names and not _is_safe_path(function.search_path, set(open_schemas)):
            path = _working_path(function)
            open_grants = [open_schemas[schema] for schema in path if schema in open_schemas]
            revocations = "".join(f"{_revoke_from_public(grant, users)} " for grant in open_grants)
            yield Finding(
                "unsafe-security-definer",
                "critical" if is_exposed else "warning",
                function.signature,
                f"A caller of {function.signature} can make it run the caller's code as {function.owner}",
                "Set a search_path of trusted schemas that ends in pg_temp. First qualify the names outside of it.",
                {"owner": function.owner, "searchPath": function.search_path},
                f"{revocations}ALTER ROUTINE {function.signature} SET search_path = {', '.join(path)}, pg_temp;",
                database,
            )
        if is_exposed and function.schema != _OWN_SCHEMA:
            yield Finding(
                "public-security-definer",
                "warning",
                function.signature,
                f"Every role can run {function.signature} as the superuser {function.owner}",
                f"Grant EXECUTE only to the roles that need it, or give it a less privileged owner. {_REVIEW}",
                {"owner": function.owner},
                _grant(f"EXECUTE ON ROUTINE {function.signature}", users, function.owner)
                + f"REVOKE EXECUTE ON ROUTINE {function.signature} FROM PUBLIC;",
                database,
            )


def _entries(search_path: str | None) -> list[str]:
    return [entry for entry in _PATH_ENTRY.findall(search_path or "") if entry != '""']


def _working_path(function: DefinerFunction) -> list[str]:
    """Return the schemas in which the function finds its names today, so that pinning them does not break it."""
    if function.search_path is None:  # A client may add the function's schema itself, as Prisma does.
        inherited = _entries(function.session_paths[0]) if function.session_paths else ["public"]
        entries = [*inherited, function.schema]
    else:
        entries = _entries(function.search_path)
    # SET ... FROM CURRENT stores any text, and a superuser will run this SQL.
    quoted = (entry if _PLAIN_ENTRY.fullmatch(entry) else quote(entry.lower()) for entry in entries)
    return [entry for entry in dict.fromkeys(quoted) if entry != "pg_temp"] or ["pg_catalog"]


def _is_safe_path(search_path: str | None, open_schemas: set[str]) -> bool:
    """Temporary tables come first unless pg_temp is listed. An empty path forces the author to qualify names."""
    if search_path is None:
        return False
    entries = _entries(search_path)
    return not entries or (entries[-1] == "pg_temp" and open_schemas.isdisjoint(entries))


def pooled_row_security(database: str, tables: Sequence[str]) -> Iterator[Finding]:
    """Report the tables with policies behind a pooler that passes session state on."""
    if tables:
        yield Finding(
            "pooled-row-security",
            "warning",
            database,
            f"{database} has row security, and the pooler passes a tenant from SET or SET ROLE on to other clients",
            "Set the tenant with SET LOCAL in each transaction. Then remove spec.pooler.resetSessions from the "
            "DatabaseCluster, or set server_reset_query_always = 1 in your own PgBouncer.",
            {"count": len(tables), "tables": ", ".join(tables[:_MAX_LISTED])},
            database=database,
        )


def unprotected_partitions(database: str, tables: Sequence[UnprotectedPartitions]) -> Iterator[Finding]:
    for table in tables:
        yield Finding(
            "unprotected-partition",
            "warning",
            table.table,
            f"Roles can bypass the policies of {table.table} by naming its partitions",
            "Revoke their privileges on the partitions, which queries on the table do not need. A DatabaseRole with "
            "a preset or grants also does so for future partitions.",
            {"roles": ", ".join(table.roles[:_MAX_LISTED]), "count": table.count, "example": table.example},
            database=database,
        )


def outdated_extensions(database: str, extensions: Sequence[tuple[str, str, str]]) -> Iterator[Finding]:
    """Each extension has its name, its packaged version and its installed version."""
    for name, packaged, installed in extensions:
        if outdated := outdated_extension(name, packaged, installed):
            steps = []
            if outdated_extension(name, packaged):
                steps.append(f"Use an image or package with {name} {outdated.minimum.version} or later.")
            if outdated.minimum.needs_update:
                steps.append(f"Raise the extension's version in the Database, or run ALTER EXTENSION {name} UPDATE.")
            yield Finding(
                f"outdated-{name.replace('_', '-')}",
                "warning",
                name,
                str(outdated),
                " ".join(steps),
                {"version": outdated.version},
                database=database,
            )
