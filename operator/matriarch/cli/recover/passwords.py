"""Replace the passwords that a restored copy took over from an attacked cluster.

The operator gives the application's owner and `postgres` new passwords by itself, and Matriarch's own roles have none.
"""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Collection, Mapping

from matriarch.cli.kubernetes.cluster import API, get_cluster
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.cli.recover.context import MANAGER, Context, done
from matriarch.cli.recover.isolation import end_client_sessions
from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, NotFound
from matriarch.postgres.scram import verifier
from matriarch.postgres.sql import literal, quote
from matriarch.resources import names
from matriarch.sql.sessions import Connection

_KEY = "passwords.json"  # role names are not valid as keys of a Secret
# A role that cannot log in is included, because it could be enabled again.
_ROLES = "SELECT rolname FROM pg_authid WHERE rolpassword IS NOT NULL AND rolname <> ALL ($1::name[]) ORDER BY 1"
_SUPERUSERS = "SELECT rolname FROM pg_roles WHERE rolsuper AND rolname <> 'postgres' ORDER BY 1"


async def replace_passwords(context: Context, step: RecoveryStep) -> StepResult:
    kube = context.kube
    namespace = context.namespace
    name = step.subject
    primary = await context.wait_for_primary(name)
    cluster = await get_cluster(kube, namespace, name)
    application = pki.text(await kube.get("Secret", namespace, names.app_secret(name)), "username")
    notes = [f"{name} has a new CA, new certificates, and a new password for {application}."]
    async with superuser_session(kube, namespace, primary) as session:
        if roles := await roles_with_passwords(session, except_for=("postgres", application)):
            await set_passwords(session, await _stored_passwords(context, cluster, roles))
            notes.append(f"The Secret {name}-role-passwords has the new passwords of: {', '.join(roles)}.")
        await end_client_sessions(session)
        if superusers := [role for (role,) in await session.fetch(_SUPERUSERS)]:
            notes.append(f"Check that you know these superusers: {', '.join(superusers)}.")
    if declared := await _declared_roles(context):
        notes.append(
            f"These DatabaseRoles still have their old passwords: {', '.join(declared)}. Delete or change their "
            f"Secrets before you declare them for {name}."
        )
    return done(*notes)


async def roles_with_passwords(session: Connection, *, except_for: Collection[str]) -> list[str]:
    return [role for (role,) in await session.fetch(_ROLES, list(except_for))]


async def set_passwords(session: Connection, passwords: Mapping[str, str]) -> None:
    """Only verifiers are sent, so that no password can reach a log."""
    async with session.transaction():
        for role, password in passwords.items():
            await session.execute(f"ALTER ROLE {quote(role)} PASSWORD {literal(verifier(password, os.urandom(16)))}")


async def _stored_passwords(context: Context, cluster: Object, roles: list[str]) -> dict[str, str]:
    """Generate the passwords and store them before they are set. A repeated step uses the same ones."""
    owner = cluster["metadata"]
    name = f"{owner['name']}-role-passwords"
    found = await context.kube.get("Secret", context.namespace, name)
    if found is not None and all(ref["uid"] != owner["uid"] for ref in found["metadata"].get("ownerReferences", ())):
        raise Refused(f"The Secret {name} belongs to something else. Delete or rename it.", reason="NameTaken")
    stored = json.loads(pki.text(found, _KEY) or "{}")
    passwords = {role: stored.get(role) or secrets.token_urlsafe(24) for role in roles}
    reference = {"apiVersion": API, "kind": "DatabaseCluster", "name": owner["name"], "uid": owner["uid"]}
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "namespace": context.namespace, "ownerReferences": [reference]},
        "stringData": {_KEY: json.dumps(passwords, indent=1)},
    }
    await context.kube.apply(secret, manager=MANAGER)
    return passwords


async def _declared_roles(context: Context) -> list[str]:
    try:
        roles = await context.kube.list("DatabaseRole", context.namespace)
    except (Forbidden, NotFound):
        return []
    return [role["metadata"]["name"] for role in roles if role["spec"].get("cluster") == context.cluster]
