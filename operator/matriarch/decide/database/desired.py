"""The desired state of a database, with all defaults filled in, and the checks that need no server."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from matriarch.postgres.sql import quote

_SYSTEM_DATABASES = ("postgres", "template0", "template1")
_RESERVED_SCHEMAS = ("pg_", "matriarch_", "information_schema")
_MAX_NAME_BYTES = 63  # PostgreSQL silently truncates a longer name


@dataclass(frozen=True, slots=True)
class TableName:
    schema: str
    name: str

    @classmethod
    def parse(cls, text: str) -> TableName:
        """Split `schema.name` at its first dot. Without a dot, the table is in `public`."""
        schema, dot, name = text.partition(".")
        return cls(schema, name) if dot else cls("public", text)

    @property
    def sql(self) -> str:
        return quote(self.schema, self.name)

    def __str__(self) -> str:
        return self.name if self.schema == "public" and "." not in self.name else f"{self.schema}.{self.name}"


@dataclass(frozen=True, slots=True)
class Schema:
    name: str
    owner: str | None = None


@dataclass(frozen=True, slots=True)
class Extension:
    name: str
    version: str | None = None
    schema: str | None = None


@dataclass(frozen=True, slots=True)
class Policy:
    name: str
    command: str = "ALL"
    roles: tuple[str, ...] = ()  # empty for all roles
    using: str | None = None
    with_check: str | None = None
    restrictive: bool = False


@dataclass(frozen=True, slots=True)
class RowSecurity:
    table: TableName
    policies: tuple[Policy, ...]  # empty if row-level security is switched off


@dataclass(frozen=True, slots=True)
class Audit:
    tables: tuple[TableName, ...] = ()
    redact: tuple[str, ...] = ()
    retention_days: int = 365  # 0 keeps entries forever
    user_setting: str = "app.user_id"
    schema: str = "audit"
    pgaudit: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DesiredDatabase:
    name: str
    application_database: str
    application_owner: str
    owner: str | None = None
    locale: str | None = None
    icu: bool = False
    schemas: tuple[Schema, ...] = ()
    extensions: tuple[Extension, ...] = ()
    init_sql: str | None = None
    row_security: tuple[RowSecurity, ...] = ()
    audit: Audit = Audit()
    resource_uid: str = ""
    existed_unmarked: bool = False  # a release before 0.8 saw the database, and left no mark in the server

    @property
    def has_policies(self) -> bool:
        return any(entry.policies for entry in self.row_security)

    @property
    def is_application_database(self) -> bool:
        return self.name == self.application_database

    @property
    def all_extensions(self) -> tuple[Extension, ...]:
        """The listed extensions, and pgaudit if the audit settings need it."""
        implied = self.audit.pgaudit and all(extension.name != "pgaudit" for extension in self.extensions)
        return (*self.extensions, Extension("pgaudit")) if implied else self.extensions

    @property
    def tables(self) -> set[TableName]:
        return {*(entry.table for entry in self.row_security), *self.audit.tables}


def is_reserved_database(name: str) -> bool:
    return name in _SYSTEM_DATABASES or name.startswith("matriarch_")


def spec_problems(desired: DesiredDatabase) -> list[str]:
    """Return what makes the spec unusable, as sentences."""
    problems = [
        f"{name!r} is not a valid name: use 1 to {_MAX_NAME_BYTES} bytes, without NUL."
        for name in dict.fromkeys(_names(desired))
        if not 0 < len(name.encode()) <= _MAX_NAME_BYTES or "\0" in name
    ]
    if is_reserved_database(desired.name):
        problems.append(f"The database {desired.name} belongs to PostgreSQL or the operator: choose another name.")
    if desired.is_application_database and desired.owner not in (None, desired.application_owner):
        problems.append(
            f"{desired.name} is the cluster's application database, which belongs to {desired.application_owner}: "
            "remove owner."
        )
    owners = [desired.owner, *(schema.owner for schema in desired.schemas)]
    problems += [
        f"The role {owner} belongs to the operator: choose another owner."
        for owner in owners
        if owner and owner.startswith("matriarch_")
    ]
    schemas = [schema.name for schema in desired.schemas]
    problems += [
        f"The schema name {name} is reserved: choose another."
        for name in (*schemas, desired.audit.schema)
        if name.startswith(_RESERVED_SCHEMAS)
    ]
    used = {*schemas, *(table.schema for table in desired.tables), *(e.schema for e in desired.extensions)}
    if desired.audit.tables and desired.audit.schema in used:
        problems.append(f"The audit log needs the schema {desired.audit.schema} for itself: set another audit.schema.")
    listed = Counter(entry.table for entry in desired.row_security)
    problems += [f"rowSecurity lists {table} twice: merge the entries." for table, n in listed.items() if n > 1]
    return problems


def _names(desired: DesiredDatabase) -> list[str]:
    names = [desired.name, desired.owner, desired.audit.schema, *desired.audit.redact]
    for schema in desired.schemas:
        names += [schema.name, schema.owner]
    for extension in desired.extensions:
        names += [extension.name, extension.version, extension.schema]
    for table in sorted(desired.tables, key=str):
        names += [table.schema, table.name]
    for entry in desired.row_security:
        for policy in entry.policies:
            names += [policy.name, *policy.roles]
    return [name for name in names if name is not None]
