"""Read what a server contains, and refuse what an upgrade would lose or could not run."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.major_upgrade import attribute_versions
from matriarch.postgres.minimum_versions import find_outdated
from matriarch.sql.reindex.databases import CLIENT_NAME, read_databases
from matriarch.sql.server import Server

_MAX_LISTED = 10  # items that are reported individually
# pg_upgrade keeps an extension's SQL objects, but these libraries run only with the objects of their own version.
_SAME_VERSION_ONLY = ("age", "timescaledb")


@dataclass(frozen=True, slots=True, kw_only=True)
class Contents:
    extensions: Mapping[str, list[str]]  # the databases that have each extension
    extension_versions: Collection[tuple[str, str, str]]  # name, installed version, database
    tablespaces: list[str]
    logical_slots: list[str]  # without Matriarch's own, whose consumers start again with a new copy
    superuser: str  # the role that initdb created
    has_attribute_versions: bool
    versioned_columns: list[str]  # see attribute_versions.py


@dataclass(frozen=True, slots=True, kw_only=True)
class Capabilities:
    """What a server of the new version can run."""

    version: str
    extensions: Mapping[str, str]  # the default version of each
    has_attribute_versions: bool


async def read_contents(server: Server) -> Contents:
    extensions: dict[str, list[str]] = {}
    versions: list[tuple[str, str, str]] = []
    columns: list[str] = []
    for database in await read_databases(server):
        async with server.session(database, name=CLIENT_NAME) as session:
            for name, version in await session.fetch("SELECT extname, extversion FROM pg_extension ORDER BY 1"):
                versions.append((name, version, database))
                extensions.setdefault(name, []).append(database)
            columns += [f"{name} in {database}" for name in await attribute_versions.find_dependent_columns(session)]
    async with server.session("postgres", name=CLIENT_NAME) as session:
        (row,) = await session.fetch("""
            SELECT ARRAY(SELECT spcname FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')) AS spaces,
                   ARRAY(SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary
                         AND NOT starts_with(slot_name, 'matriarch_')) AS slots,
                   (SELECT rolname FROM pg_roles WHERE oid = 10) AS superuser
        """)
        has_attribute_versions = await attribute_versions.are_supported(session)
    return Contents(
        extensions=extensions,
        extension_versions=versions,
        tablespaces=row["spaces"],
        logical_slots=row["slots"],
        superuser=row["superuser"],
        has_attribute_versions=has_attribute_versions,
        versioned_columns=columns[:_MAX_LISTED],
    )


async def read_capabilities(server: Server) -> Capabilities:
    async with server.session("postgres", name=CLIENT_NAME) as session:
        available = await session.fetch("SELECT name, default_version FROM pg_available_extensions")
        return Capabilities(
            version=await session.fetchval("SHOW server_version"),
            extensions={row[0]: row[1] for row in available},
            has_attribute_versions=await attribute_versions.are_supported(session),
        )


def require_upgradable(contents: Contents, target: Capabilities) -> None:
    """Raise Refused unless everything can move to the `target`."""
    missing = {
        name: databases for name, databases in sorted(contents.extensions.items()) if name not in target.extensions
    }
    if missing:
        listed = "; ".join(f"{name} in {', '.join(databases)}" for name, databases in missing.items())
        raise Refused(
            f"The image lacks these extensions for PostgreSQL {target.version}: {listed}. Drop them, or set spec.image "
            "to an image that has them.",
            reason=Reason.EXTENSION_MISSING,
        )
    if mismatched := [
        f"{name} {version} in {database} (the image has {target.extensions[name]})"
        for name, version, database in contents.extension_versions
        if name in _SAME_VERSION_ONLY and version != target.extensions[name]
    ]:
        raise Refused(
            f"These extensions must have the same version on PostgreSQL {target.version}: {'; '.join(mismatched)}. "
            "Move their data into plain tables and drop them, or set spec.image to an image with matching versions.",
            reason=Reason.NOT_UPGRADABLE,
        )
    if contents.versioned_columns and not target.has_attribute_versions:
        raise Refused(
            f"PostgreSQL {target.version} is older than the format of the composite values in "
            f"{', '.join(contents.versioned_columns)}. Use an image with a minor release from November 2026 or later, "
            "or restore a logical backup into a new cluster.",
            reason=Reason.NOT_UPGRADABLE,
        )
    if contents.tablespaces:
        raise tablespace_error(contents.tablespaces)
    if contents.logical_slots:
        raise Refused(
            f"Matriarch does not carry logical replication slots over: {', '.join(contents.logical_slots)}. Stop "
            "writes, let their consumers catch up, and drop the slots. Create them again before writes resume.",
            reason=Reason.NOT_UPGRADABLE,
        )


def security_warnings(contents: Contents, target: Capabilities) -> list[str]:
    """Warn if the target's server, or its release of an extension that is in use, lacks published fixes."""
    used = {name: version for name, version in target.extensions.items() if name in contents.extensions}
    return [
        f"In the new image, {outdated}. Use a current image, built with PACKAGE_SOURCE=pgdg."
        for outdated in find_outdated(target.version, used)
    ]


def tablespace_error(names: list[str]) -> Refused:
    return Refused(
        f"Tablespaces cannot be upgraded: {', '.join(names)}. Move their objects to pg_default and drop them.",
        reason=Reason.NOT_UPGRADABLE,
    )
