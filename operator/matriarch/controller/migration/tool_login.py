"""Give the deploy of `tool: command` a login of its own, whose sessions have `row_security = off`.

A statement that a policy would filter then fails instead of skipping rows. The server must apply that setting, because
Prisma, JDBC and asyncpg ignore PGOPTIONS. The login acts as the owner, like the application's after a rotation.

Outside the application's database, every Job uses this login, because the owner may have no password or no LOGIN.
"""

from __future__ import annotations

import logging
from datetime import timedelta

import asyncpg

from matriarch.api.migration import Migration
from matriarch.common import pki
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller import sql
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.migration.gather import child_name
from matriarch.controller.migration.target import TargetDatabase
from matriarch.decide.migration.facts import MigrationStep, Run
from matriarch.decide.objects import child_metadata
from matriarch.postgres.temporary_login import TOOL_LOGIN, create_tool_login, drop_login
from matriarch.resources import names
from matriarch.resources.jobs.job import DEADLINE
from matriarch.resources.jobs.migration_job import ToolLogin
from matriarch.resources.secrets import Login, credential_data, pooler_suffixes

log = logging.getLogger(__name__)

_HAS_FORCED_TABLES = "SELECT EXISTS (SELECT FROM pg_class WHERE relrowsecurity AND relforcerowsecurity)"
_CONTROLS_SERVER = """
    SELECT EXISTS (SELECT FROM pg_roles WHERE pg_has_role($1::name, oid, 'MEMBER') AND (
        rolsuper OR rolname IN ('pg_read_server_files', 'pg_write_server_files', 'pg_execute_server_program')))
"""
_CONNECTING_STEPS = (MigrationStep.CHECK, MigrationStep.DEPLOY, MigrationStep.INSPECT)
_LOGIN_TIMEOUT = timedelta(minutes=5)  # of the step's start; this outlasts a failover


async def grant_tool_login(
    env: Env, migration: Migration, run: Run, cluster: BackupContext, target: TargetDatabase
) -> ToolLogin | None:
    """Create the login and its Secret if the step needs them.

    In the application's database, a Job without them refuses tables with policies. Any other database cannot be reached
    without them, so this raises Unavailable or Refused.
    """
    if run.step not in _CONNECTING_STEPS or cluster.is_sqlite:
        return None
    if target.is_application and not (run.step is MigrationStep.DEPLOY and migration.spec.tool == "command"):
        return None
    name = child_name(migration, run, str(run.step))
    try:
        return await _create(env, migration, name, cluster, target)
    except (Unavailable, asyncpg.PostgresError) as error:
        message = f"Cannot create the login of Job {name}: {safe_error_text(error)}."
    if target.is_application:
        log.warning("%s", message)
        return None
    if cluster.now - (run.step_started_at or cluster.now) > _LOGIN_TIMEOUT:
        raise Refused(message)
    raise Unavailable(message)


async def _create(
    env: Env, migration: Migration, name: str, cluster: BackupContext, target: TargetDatabase
) -> ToolLogin:
    app_secret = names.app_secret(cluster.name, names.password_sources(cluster.cluster_object))
    application = await env.kube.get("Secret", cluster.namespace, app_secret)
    if application is None or cluster.cluster_object is None:
        raise Unavailable(f"cluster {cluster.name} has not started yet")
    login = Login(user=TOOL_LOGIN, password=pki.new_password(), database=target.name)
    usual_login = pki.text(application, "username") if target.is_application else None
    statements = create_tool_login(
        login.password,
        cluster.now + timedelta(seconds=DEADLINE),
        owner=target.owner,
        settings_of=usual_login or target.owner,
    )
    exists = await env.kube.get("Secret", cluster.namespace, name) is not None
    async with sql.connect(env, cluster.cluster_object, target.name) as connection:
        if not target.is_application and await connection.fetchval(_CONTROLS_SERVER, target.owner):
            raise Refused(
                f"The owner {target.owner} is a superuser, can become one, or has access to the server's files or "
                "programs. Set the Database's owner to another role."
            )
        is_required = not target.is_application or await connection.fetchval(_HAS_FORCED_TABLES)
        if not exists:
            await connection.execute(statements)
    authority = pki.text(application, "ca.crt")
    data = credential_data(cluster.name, cluster.namespace, login, authority, pooler_suffixes(application))
    secret = {
        "kind": "Secret",
        "metadata": child_metadata(migration.reference, name, controller=False),
        "data": application["data"] | data if target.is_application else data,
    }
    await create_if_absent(env, secret)
    return ToolLogin(name, is_required, is_only_login=not target.is_application)


async def revoke_tool_login(
    env: Env, migration: Migration, run: Run, cluster: BackupContext, target: TargetDatabase
) -> None:
    """Drop the step's login and its Secret. A login that cannot be dropped expires, and the next one replaces it."""
    name = child_name(migration, run, str(run.step))
    if run.step not in _CONNECTING_STEPS or await env.kube.get("Secret", cluster.namespace, name) is None:
        return
    if cluster.cluster_object is not None and cluster.defaults is not None:
        database = target.name if target.owner else cluster.defaults.database  # The Database may have been deleted.
        try:
            async with sql.connect(env, cluster.cluster_object, database) as connection:
                await connection.execute(drop_login(TOOL_LOGIN, objects_to=target.owner or cluster.defaults.owner))
        except (Unavailable, asyncpg.PostgresError) as error:
            log.warning("cannot drop the login of Job %s: %s", name, safe_error_text(error))
    await env.kube.delete("Secret", cluster.namespace, name)
