"""Make the poolers replace their server connections after a deploy.

PgBouncer shares prepared statements between clients. One whose result type has changed fails for every client, even a
new one, until the server connection reaches the end of its lifetime.
"""

from __future__ import annotations

from contextlib import suppress

from matriarch.api.migration import Migration
from matriarch.controller.env import Env
from matriarch.decide.migration.facts import Run
from matriarch.decide.objects import annotations_of
from matriarch.kube.errors import NotFound
from matriarch.postgres.config.pgbouncer import SCHEMA_REVISION
from matriarch.resources import names


async def announce_deploy(env: Env, migration: Migration, run: Run) -> None:
    namespace = migration.metadata.namespace
    name = names.pooler(migration.spec.cluster)
    revision = f"{migration.metadata.uid}/{run.number}"
    config_map = await env.kube.get("ConfigMap", namespace, name)  # None if the cluster has no pooler
    if config_map is None or annotations_of(config_map).get(SCHEMA_REVISION) == revision:
        return
    with suppress(NotFound):
        await env.kube.patch("ConfigMap", namespace, name, {"metadata": {"annotations": {SCHEMA_REVISION: revision}}})
