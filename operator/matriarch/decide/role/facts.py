"""The desired and the actual state of roles, and the changes that lead from one to the other."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple


@dataclass(frozen=True, slots=True)
class Credentials:
    """The login role that clients use now. It is the role itself until the first rotation."""

    username: str
    password: str = field(repr=False)
    salt: bytes = field(repr=False)
    previous: str | None = None  # the login role that keeps its password during the overlap
    is_new: bool = False  # the Secret is about to change, so a different password in PostgreSQL is not drift


@dataclass(frozen=True, slots=True)
class Grant:
    schema: str
    privileges: frozenset[str]
    tables: tuple[str, ...] | None = None  # None: all present and future tables
    protects_history: bool = False  # the history tables of migration tools can only be read


@dataclass(frozen=True, slots=True, kw_only=True)
class DesiredRole:
    """One role. Attributes that are absent, and fields that are None, are left as they are."""

    name: str
    database: str
    attributes: Mapping[str, bool]  # by keyword of CREATE ROLE
    connection_limit: int | None = None
    member_of: frozenset[str] | None = None
    makes_backups: bool = False
    grants: tuple[Grant, ...] = ()
    former_schemas: frozenset[str] = frozenset()  # covered by an earlier spec
    credentials: Credentials | None = None
    keeps_passwords: bool = False  # no password is set or removed; see promotion.py
    is_marked: bool = False  # it is dropped with its resource; see deleted.py
    is_managed: bool = False  # this resource has applied the role before

    @property
    def schemas(self) -> frozenset[str]:
        """The schemas in which the role has exactly the privileges of `grants`."""
        return self.former_schemas | {grant.schema for grant in self.grants}


class Membership(NamedTuple):
    role: str
    grantor: str
    admin: bool
    inherit: bool
    set: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ActualRole:
    attributes: frozenset[str] = frozenset({"INHERIT"})  # the keywords that are on
    connection_limit: int = -1
    verifier: str | None = field(default=None, repr=False)
    expires: bool = False
    comment: str | None = None
    memberships: tuple[Membership, ...] = ()
    settings: Mapping[tuple[str, str], str] = field(default_factory=dict)  # by database ("" for all) and parameter


class Target(NamedTuple):
    """An object that has privileges. The kinds TABLES and SEQUENCES are the future objects of the role `name`."""

    kind: str  # SCHEMA, TABLE, SEQUENCE, TABLES or SEQUENCES
    schema: str
    name: str = ""


class Relation(NamedTuple):
    target: Target
    owner: str
    table: str | None = None  # the table that owns this sequence
    # Only for a relation of an extension: the privileges that a role may get besides SELECT.
    delegated: frozenset[str] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseCatalog:
    """The objects and privileges of one database, limited to the schemas and roles that are managed."""

    owner: str
    may_connect: frozenset[str]
    schema_owners: Mapping[str, str]
    relations: Mapping[str, list[Relation]]  # by schema
    privileges: Mapping[str, Mapping[Target, frozenset[str]]]  # by grantee
    extension_schemas: frozenset[str] = frozenset()
    # In any schema, each with the table whose policies it lacks.
    unprotected_partitions: Mapping[Target, Target] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Change:
    """One statement. `summary` is shown to users, so it never contains a verifier."""

    sql: str = field(repr=False)
    summary: str
    is_drift: bool = True  # False for an expected step, such as a rotation
