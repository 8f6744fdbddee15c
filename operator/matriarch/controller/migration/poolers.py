"""Make the poolers replace their server connections after a deploy.

PgBouncer shares prepared statements between clients. One whose result type has changed fails for every client, even a
new one, until the server connection reaches the end of its lifetime.
"""

from __future__ import annotations

from contextlib import suppress

from matriarch.api.migration import Migration
from matriarch.controller.env import Env
from matriarch.decide.migration.facts import Run
from matriarch.kube.errors import NotFound
from matriarch.postgres.config.pgbouncer import SCHEMA_REVISION
from matriarch.resources import names


async def announce_deploy(env: Env, migration: Migration, run: Run) -> None:
    change = {"metadata": {"annotations": {SCHEMA_REVISION: f"{migration.metadata.uid}/{run.number}"}}}
    with suppress(NotFound):  # The cluster has no pooler.
        await env.kube.patch("ConfigMap", migration.metadata.namespace, names.pooler(migration.spec.cluster), change)
