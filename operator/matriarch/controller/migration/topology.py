"""What differs for a Migration of a multi-primary or sharded cluster."""

from __future__ import annotations

import json

from matriarch.api.migration import Migration
from matriarch.common.digests import short_digest
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.topology import journal
from matriarch.controller.topology.access import read_members
from matriarch.decide.migration.facts import MigrationStep, Run
from matriarch.decide.verdict import Verdict
from matriarch.jobs.topology_spec import Topology
from matriarch.topology.engine import Operation


def unsupported(migration: Migration, cluster: BackupContext) -> Verdict | None:
    """Refuse the options that work on a single database only."""
    spec = migration.spec
    used = {
        "tool: command": spec.tool == "command",
        "backup.method: logical": spec.backup_method == "logical",
        "rehearse": spec.rehearse,
        "onFailure: restore": spec.on_failure == "restore",
    }
    options = [option for option, is_set in used.items() if is_set]
    if not options or not cluster.has_members:
        return None
    message = (
        f"A multi-primary or sharded cluster does not support {' or '.join(options)}. Remove it from the Migration."
    )
    return Verdict.stalled("InvalidSpec", message)


def settings_digest(cluster: BackupContext) -> str | None:
    """Return a digest of the settings that decide which tables the cluster accepts."""
    if cluster.cluster_object is None or not cluster.has_members:
        return None
    replication = cluster.cluster_object["spec"]["replication"]
    mode = replication.get("multiPrimary") or replication.get("sharded") or {}
    settings = [mode.get("tables"), mode.get("homeWriter"), *mode.get("referenceTables", ())]
    return short_digest(json.dumps(settings, sort_keys=True), length=8)


async def read_topology(cluster: BackupContext, env: Env) -> Topology | None:
    if cluster.cluster_object is None or not cluster.has_members:
        return None
    return (await read_members(cluster.cluster_object, env)).topology


async def hold_operation(migration: Migration, run: Run | None, cluster: BackupContext, env: Env) -> str | None:
    """Hold the cluster's operation while the run deploys, and release it otherwise.

    Return the type of the operation that the deploy must wait for, if there is one.
    """
    stored = await journal.read_journal(env, cluster.namespace, cluster.name) if cluster.has_members else None
    own = Operation("migrate", f"Migration/{migration.metadata.name}")
    if stored is None:
        return None
    if run is not None and run.step is MigrationStep.DEPLOY:
        await stored.begin(own)
        return stored.operation.type if stored.operation is not None and stored.operation != own else None
    if stored.operation == own:
        await stored.end()
    return None
