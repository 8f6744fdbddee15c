"""Give the deploy of `tool: command` a login of its own, whose sessions have `row_security = off`.

A statement that a policy would filter then fails instead of skipping rows. The server must apply that setting, because
Prisma, JDBC and asyncpg ignore PGOPTIONS. The login acts as the owner, like the application's after a rotation.
"""

from __future__ import annotations

import logging
from datetime import timedelta

import asyncpg

from matriarch.api.migration import Migration
from matriarch.common import pki
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.migration.gather import child_name
from matriarch.decide.migration.facts import MigrationStep, Run
from matriarch.decide.objects import child_metadata
from matriarch.postgres.temporary_login import TOOL_LOGIN, create_tool_login, drop_login
from matriarch.resources import names
from matriarch.resources.jobs.job import DEADLINE
from matriarch.resources.jobs.migration_job import ToolLogin
from matriarch.resources.secrets import Login, credential_data, pooler_suffixes

log = logging.getLogger(__name__)

_HAS_FORCED_TABLES = "SELECT EXISTS (SELECT FROM pg_class WHERE relrowsecurity AND relforcerowsecurity)"


async def grant_tool_login(env: Env, migration: Migration, run: Run, cluster: BackupContext) -> ToolLogin | None:
    """Create the login and its Secret if the step needs them. Without them, the Job refuses tables with policies."""
    if run.step is not MigrationStep.DEPLOY or migration.spec.tool != "command" or cluster.is_sqlite:
        return None
    application = await env.kube.get("Secret", cluster.namespace, names.app_secret(cluster.name))
    if application is None or cluster.cluster_object is None or cluster.defaults is None:
        return None
    name = child_name(migration, run, MigrationStep.DEPLOY)
    login = Login(user=TOOL_LOGIN, password=pki.new_password(), database=cluster.defaults.database)
    statements = create_tool_login(
        login.password,
        cluster.now + timedelta(seconds=DEADLINE),
        owner=cluster.defaults.owner,
        settings_of=pki.text(application, "username") or cluster.defaults.owner,
    )
    exists = await env.kube.get("Secret", cluster.namespace, name) is not None
    try:
        async with sql.connect(env, cluster.cluster_object, login.database) as connection:
            is_required = await connection.fetchval(_HAS_FORCED_TABLES)
            if not exists:
                await connection.execute(statements)
    except (Unavailable, asyncpg.PostgresError) as error:
        log.warning("cannot create the login of Job %s: %s", name, safe_error_text(error))
        return None
    authority = pki.text(application, "ca.crt")
    poolers = pooler_suffixes(application)
    secret = {
        "kind": "Secret",
        "metadata": child_metadata(migration.reference, name, controller=False),
        "data": application["data"] | credential_data(cluster.name, cluster.namespace, login, authority, poolers),
    }
    await create_if_absent(env, secret)
    return ToolLogin(name, is_required)


async def revoke_tool_login(env: Env, migration: Migration, run: Run, cluster: BackupContext) -> None:
    """Drop the login and its Secret. A login that cannot be dropped expires, and the next deploy replaces it."""
    name = child_name(migration, run, MigrationStep.DEPLOY)
    if await env.kube.get("Secret", cluster.namespace, name) is None:
        return
    if cluster.cluster_object is not None and cluster.defaults is not None:
        try:
            async with sql.connect(env, cluster.cluster_object, cluster.defaults.database) as connection:
                await connection.execute(drop_login(TOOL_LOGIN, objects_to=cluster.defaults.owner))
        except (Unavailable, asyncpg.PostgresError) as error:
            log.warning("cannot drop the login of Job %s: %s", name, safe_error_text(error))
    await env.kube.delete("Secret", cluster.namespace, name)
