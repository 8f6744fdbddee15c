"""Read a server's roles, memberships and stored settings, and write the statements that create them elsewhere.

Each feature decides which roles it copies, and with which attributes. Stored backups contain these statements, and
restores recognize them by their spelling.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from matriarch.postgres.role_settings import assignment
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection

_ATTRIBUTES = {
    "SUPERUSER": "rolsuper",
    "INHERIT": "rolinherit",
    "CREATEROLE": "rolcreaterole",
    "CREATEDB": "rolcreatedb",
    "LOGIN": "rolcanlogin",
    "REPLICATION": "rolreplication",
    "BYPASSRLS": "rolbypassrls",
}
_LIBRARY_LISTS = ("local_preload_libraries", "session_preload_libraries")
# Memberships have the options INHERIT and SET since PostgreSQL 16.
_ROLES = """
    SELECT oid, rolname, {attributes}, rolconnlimit, rolpassword, rolvaliduntil::text,
           shobj_description(oid, 'pg_authid') AS comment,
           (SELECT json_agg(json_build_array(
                       pg_get_userbyid(roleid), pg_get_userbyid(grantor), admin_option,
                       coalesce(to_jsonb(m) -> 'inherit_option', 'true'),
                       coalesce(to_jsonb(m) -> 'set_option', 'true')))
            FROM pg_auth_members m WHERE member = r.oid) AS memberships
    FROM {catalog} r ORDER BY rolname
"""
_SETTINGS = """
    SELECT coalesce(rolname, ''), coalesce(datname, ''), split_part(item, '=', 1), substr(item, strpos(item, '=') + 1)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase,
         unnest(setconfig) WITH ORDINALITY items (item, position)
    WHERE $1::text[] IS NULL OR coalesce(datname, '') = ANY ($1)
    ORDER BY 2, 1, position
"""


class Membership(NamedTuple):
    role: str
    grantor: str
    admin: bool
    inherit: bool
    set: bool

    def grant_sql(self, member: str, major: int) -> str:
        """`major` is the version of the server that the membership was read from."""
        grant = f"GRANT {quote(self.role)} TO {quote(member)}"
        if major < 16:
            return f"{grant} WITH ADMIN OPTION" if self.admin else grant
        return grant + f" WITH ADMIN {self.admin}, INHERIT {self.inherit}, SET {self.set}".upper()


@dataclass(frozen=True, kw_only=True)
class Role:
    oid: int
    name: str
    attributes: frozenset[str]  # the keywords of CREATE ROLE that are on
    connection_limit: int
    verifier: str | None = field(repr=False)
    valid_until: str | None  # as text, because no datetime can be `infinity`
    comment: str | None
    memberships: tuple[Membership, ...]  # one for each role and grantor

    @property
    def superuser(self) -> bool:
        return "SUPERUSER" in self.attributes

    @property
    def login(self) -> bool:
        return "LOGIN" in self.attributes

    @property
    def expires(self) -> bool:
        return self.valid_until not in (None, "infinity")

    @property
    def is_reserved(self) -> bool:
        """Whether the role is PostgreSQL's or the operator's, and so belongs to the server and not the application."""
        return self.name == "postgres" or self.name.startswith(("pg_", "matriarch_"))

    @property
    def groups(self) -> dict[str, Membership]:
        """The memberships by role. A member that has a role from several grantors has the union of their options."""
        merged: dict[str, Membership] = {}
        for new in sorted(self.memberships):
            old = merged.get(new.role, new)
            merged[new.role] = old._replace(
                admin=old.admin or new.admin, inherit=old.inherit or new.inherit, set=old.set or new.set
            )
        return merged

    def attributes_sql(self, keywords: Iterable[str]) -> str:
        return " ".join(word if word in self.attributes else f"NO{word}" for word in keywords)

    def options_sql(self, keywords: Iterable[str] = _ATTRIBUTES, *, exists: bool = False) -> str:
        """Return the options of CREATE ROLE, or of ALTER ROLE if it `exists`. They contain the password verifier."""
        options = [self.attributes_sql(keywords)]
        if exists or self.connection_limit != -1:
            options.append(f"CONNECTION LIMIT {self.connection_limit}")
        if self.verifier is not None:
            options.append(f"PASSWORD {literal(self.verifier)}")
        if self.valid_until is not None:
            options.append(f"VALID UNTIL {literal(self.valid_until)}")
        return " ".join(options)

    def create_statements(self) -> list[str]:
        """Return the statements that create the role without its memberships and settings."""
        comment = [f"COMMENT ON ROLE {quote(self.name)} IS {literal(self.comment)}"] if self.comment else []
        return [f"CREATE ROLE {quote(self.name)} WITH {self.options_sql()}", *comment]


class StoredSetting(NamedTuple):
    """The result of ALTER ROLE … SET or ALTER DATABASE … SET. An empty role or database stands for all."""

    role: str
    database: str
    name: str
    value: str

    @property
    def subject(self) -> str:
        """What follows ALTER."""
        if self.role and self.database:
            return f"ROLE {quote(self.role)} IN DATABASE {quote(self.database)}"
        if self.database:
            return f"DATABASE {quote(self.database)}"
        return f"ROLE {quote(self.role)}" if self.role else "ROLE ALL"

    def set_sql(self) -> str:
        if self.name in _LIBRARY_LISTS and not self.value:
            # TO '' would name one library, and fail every login. TO NULL needs PostgreSQL 19.
            clear = f"PERFORM pg_catalog.set_config('{self.name}', '', true)"
            return "DO " + literal(f"BEGIN {clear}; ALTER {self.subject} SET {self.name} FROM CURRENT; END")
        clause = assignment(f"{self.name}={self.value}")
        return f"ALTER {self.subject} SET {clause}"


async def read_roles(session: Connection, *, passwords: bool) -> dict[str, Role]:
    """Return all roles, sorted by name. `passwords` needs the privilege to read pg_authid."""
    query = _ROLES.format(attributes=", ".join(_ATTRIBUTES.values()), catalog="pg_authid" if passwords else "pg_roles")
    return {
        row["rolname"]: Role(
            oid=row["oid"],
            name=row["rolname"],
            attributes=frozenset(keyword for keyword, column in _ATTRIBUTES.items() if row[column]),
            connection_limit=row["rolconnlimit"],
            verifier=row["rolpassword"] if passwords else None,
            valid_until=row["rolvaliduntil"],
            comment=row["comment"],
            memberships=tuple(Membership(*values) for values in json.loads(row["memberships"] or "[]")),
        )
        for row in await session.fetch(query)
    }


async def read_stored_settings(session: Connection, databases: Collection[str] | None = None) -> list[StoredSetting]:
    """Return the settings for `databases`, by default for any. Those for all databases (`""`) come first."""
    return [StoredSetting(*row) for row in await session.fetch(_SETTINGS, databases)]
