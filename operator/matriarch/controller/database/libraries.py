"""Track which extensions of a cluster need a preloaded library.

Database resources alone are not enough: deleting one keeps its extensions, and a restored cluster has none. So the
installed extensions are also recorded in an annotation on the DatabaseCluster. A Restore derives it from a logical
backup, or copies it from the source cluster. Without either it writes `UNKNOWN`, and the databases are scanned once.
"""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.database import Database
from matriarch.controller import sql
from matriarch.controller.database.availability import not_writable, unsupported
from matriarch.controller.database.spec import desired_database, list_databases, managers
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.decide.database.desired import spec_problems
from matriarch.decide.database.libraries import (
    PRELOADED_FOR,
    PRELOADED_FOR_UNKNOWN,
    ExtensionUse,
    Preload,
    decode_uses,
    derive_preload,
    encode_uses,
)
from matriarch.postgres.config.preload import EXTENSION_LIBRARIES

SCAN = "ExtensionScan"  # the kind of a queue key; its name is the cluster's
_SCAN_POLL = 3.0
_DATABASES = "SELECT datname, pg_get_userbyid(datdba) FROM pg_database WHERE datallowconn AND datconnlimit <> -2"
_SUPERUSER_JOBS = "SELECT jobid FROM cron.job JOIN pg_roles ON rolname = username WHERE rolsuper LIMIT 1"


async def cluster_preload(cluster: DatabaseCluster, env: Env) -> Preload:
    """Return the libraries and settings that the cluster's databases need."""
    if _needs_scan(cluster):
        env.enqueue(SCAN, cluster.metadata.namespace, cluster.metadata.name)
    if unsupported(cluster):
        return Preload()
    uses = extension_uses(cluster, await list_databases(env, cluster))
    return derive_preload(uses, superuser_access=bool(cluster.spec.superuser_access))


def extension_uses(cluster: DatabaseCluster, databases: Iterable[Database]) -> list[ExtensionUse]:
    """Return the installed extensions that need a library, followed by the declared ones."""
    uses = _recorded(cluster)
    for database in managers(databases).values():
        desired = desired_database(database, cluster)
        if not spec_problems(desired):
            owner = desired.owner or database.status.owner or desired.application_owner
            uses += _uses(desired.name, owner, [extension.name for extension in desired.all_extensions])
    return uses


async def record_extensions(
    env: Env, cluster: DatabaseCluster, database: str, owner: str, extensions: Iterable[str]
) -> None:
    """Replace the record of one database. Raises Conflict if the cluster has changed since it was read."""
    before = _recorded(cluster)
    superuser_jobs = any(use.superuser_jobs for use in before if use.database == database)
    others = [use for use in before if use.database != database]
    after = sorted(others + _uses(database, owner, extensions, superuser_jobs=superuser_jobs))
    if after != before and not _needs_scan(cluster):
        await _write(env, cluster, after)


@reconciles(SCAN)
async def scan_extensions(key: Key, env: Env) -> float | None:
    """Record the extensions in all databases of a restored cluster."""
    resource = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if resource is None or not _needs_scan(cluster := DatabaseCluster.model_validate(resource)):
        return None
    if await not_writable(cluster, env):
        return _SCAN_POLL
    async with sql.connect(env, resource, "postgres") as connection:
        databases = await connection.fetch(_DATABASES)
    uses = []
    for database, owner in databases:
        async with sql.connect(env, resource, database) as connection:
            installed = [row[0] for row in await connection.fetch("SELECT extname FROM pg_extension")]
            superuser_jobs = "pg_cron" in installed and bool(await connection.fetch(_SUPERUSER_JOBS))
        uses += _uses(database, owner, installed, superuser_jobs=superuser_jobs)
    await _write(env, cluster, sorted(uses))
    return None


def _needs_scan(cluster: DatabaseCluster) -> bool:
    return cluster.metadata.annotations.get(PRELOADED_FOR) == PRELOADED_FOR_UNKNOWN


def _uses(database: str, owner: str, extensions: Iterable[str], *, superuser_jobs: bool = False) -> list[ExtensionUse]:
    return [
        ExtensionUse(name, database, owner, superuser_jobs and name == "pg_cron")
        for name in extensions
        if name in EXTENSION_LIBRARIES
    ]


def _recorded(cluster: DatabaseCluster) -> list[ExtensionUse]:
    return decode_uses(cluster.metadata.annotations.get(PRELOADED_FOR))


async def _write(env: Env, cluster: DatabaseCluster, uses: list[ExtensionUse]) -> None:
    metadata = cluster.metadata
    value = encode_uses(uses)
    patch = {"metadata": {"resourceVersion": metadata.resource_version, "annotations": {PRELOADED_FOR: value}}}
    await env.kube.patch("DatabaseCluster", metadata.namespace, metadata.name, patch)
