"""Let every role of the coordinator query the shards.

Citus connects to a shard as the client's current role, with a password from `member_passwords`. The operator knows only
the passwords of the superuser and the owner. Every other role is therefore mirrored to the shards with a password that
is derived from the superuser's. Its real password, expiry and right to log in count only on the coordinator.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
from collections.abc import Collection, Mapping

import asyncpg

from matriarch.postgres import scram
from matriarch.postgres.member_passwords import derived_password
from matriarch.postgres.sql import literal, quote
from matriarch.sql.roles import Role, read_roles
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members

_SUPERUSER = "postgres"
_MIRRORED = ("SUPERUSER", "BYPASSRLS")
_SAVE_AUTHINFO = """
    INSERT INTO pg_dist_authinfo VALUES (0, $1, '')
    ON CONFLICT (rolename, nodeid) DO UPDATE SET authinfo = excluded.authinfo
"""


async def read_user_roles(session: Connection) -> dict[str, Role]:
    """Return the users' roles, including the owner."""
    return {name: role for name, role in (await read_roles(session, passwords=True)).items() if not role.is_reserved}


def shard_passwords(members: Members, roles: Mapping[str, Role]) -> dict[str, str]:
    """Return the password of each role on the shards."""
    derived = dict.fromkeys(roles, derived_password(members.superuser_password))
    return derived | {_SUPERUSER: members.superuser_password, members.topology.owner: members.owner_password}


async def record_roles(session: Connection, names: Collection[str]) -> None:
    """Record the mirrored roles in `pg_dist_authinfo`. Their passwords are only in the password file."""
    stored = await _read_authinfo(session)
    for name in names:
        if stored.get(name) != "":  # Restored catalogs of early releases have a password here.
            await session.execute(_SAVE_AUTHINFO, name)
    for name in stored.keys() - names:
        await session.execute("DELETE FROM pg_dist_authinfo WHERE nodeid = 0 AND rolename = $1", name)


async def _read_authinfo(session: Connection) -> dict[str, str]:
    rows = await session.fetch("SELECT rolename, authinfo FROM pg_dist_authinfo WHERE nodeid = 0")
    return {row[0]: row[1] for row in rows}


async def mirror_roles(shard: Connection, roles: Mapping[str, Role], passwords: Mapping[str, str], owner: str) -> None:
    """Give a shard the coordinator's roles, and drop the mirrored ones that the coordinator no longer has."""
    present = await read_user_roles(shard)
    await shard.execute("SET citus.enable_ddl_propagation = off")
    for statement in plan_roles(roles, present, passwords, owner):
        await shard.execute(statement)
    for name in (await _read_authinfo(shard)).keys() & present.keys() - roles.keys():
        with contextlib.suppress(asyncpg.DependentObjectsStillExistError):  # It stays, and its password is forgotten.
            await shard.execute(f"DROP ROLE {quote(name)}")
    await record_roles(shard, passwords)


def plan_roles(
    roles: Mapping[str, Role], present: Mapping[str, Role], passwords: Mapping[str, str], owner: str
) -> list[str]:
    """Return the statements that make a shard's roles (`present`) match the coordinator's. Pure."""
    changes = []
    grants = []
    for name, role in roles.items():
        found = present.get(name)
        verifier = _verifier(passwords[name])
        options = role.attributes_sql(_MIRRORED)
        outdated = found is None or found.attributes_sql(_MIRRORED) != options
        if name != owner:  # The shard's agent sets the owner's password.
            is_unlimited = found and found.login and not found.expires and found.connection_limit == -1
            outdated = outdated or found is None or not is_unlimited or found.verifier != verifier
            options += f" LOGIN CONNECTION LIMIT -1 PASSWORD {literal(verifier)} VALID UNTIL 'infinity'"
        if outdated:
            changes.append(f"{'ALTER' if found else 'CREATE'} ROLE {quote(name)} {options}")
        wanted = {each.role for each in role.memberships if each.inherit}
        held = [(each.role, each.grantor) for each in found.memberships if each.inherit] if found else []
        grants += [
            f"REVOKE {quote(granted)} FROM {quote(name)} GRANTED BY {quote(grantor)} CASCADE"
            for granted, grantor in held
            if granted not in wanted
        ]
        missing = wanted - {granted for granted, _ in held}
        grants += [f"GRANT {quote(granted)} TO {quote(name)} WITH INHERIT TRUE" for granted in sorted(missing)]
    return changes + sorted(grants, key=lambda statement: statement.startswith("GRANT"))


@functools.lru_cache(maxsize=4096)
def _verifier(password: str) -> str:
    """Return the same verifier each time, so that a comparison shows whether a shard has the password."""
    return scram.verifier(password, hashlib.sha256(f"salt {password}".encode()).digest()[:16])
