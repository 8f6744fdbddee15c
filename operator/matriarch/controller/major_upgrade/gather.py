"""Gather the facts of a major upgrade from the cluster's view, and from the Job or Backup of the current step."""

from __future__ import annotations

import logging
import secrets
from dataclasses import replace

from pydantic import TypeAdapter
from pydantic.alias_generators import to_camel

from matriarch.api.cluster.major_upgrade import MajorUpgradeStatus
from matriarch.common.errors import Unavailable
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.controller import sql
from matriarch.controller.cluster.spec import findings, skips_library_check
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import read_job
from matriarch.controller.jobs.status import ABSENT, JobStatus
from matriarch.controller.maintenance.windows import restarts_held_until
from matriarch.controller.major_upgrade.children import child_name
from matriarch.controller.operations import import_hold
from matriarch.decide.backup.outcome import backup_outcome
from matriarch.decide.cluster import old_image
from matriarch.decide.ha.lease import UPGRADE_PREFIX
from matriarch.decide.major_upgrade.facts import (
    BACKUP_STEPS,
    JOB_STEPS,
    RETRY_ANNOTATION,
    Phase,
    Upgrade,
    UpgradeFacts,
    UpgradeStep,
)
from matriarch.decide.major_upgrade.space import UpgradeSpace
from matriarch.decide.operations.holder import UPGRADE, Operation, find_holder
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.resources.members import PARENT_LABEL
from matriarch.sql.sessions import DRIVER_ERRORS

log = logging.getLogger(__name__)

_UPGRADE = TypeAdapter(Upgrade)


def from_status(status: MajorUpgradeStatus | None) -> Upgrade | None:
    return _UPGRADE.validate_python(status.model_dump(by_alias=False)) if status is not None else None


def to_status(upgrade: Upgrade) -> dict[str, object]:
    fields = _UPGRADE.dump_python(upgrade, mode="json", exclude_none=True)
    return {to_camel(name): value for name, value in fields.items()}


async def gather(view: ClusterView, spec_version: str, verdict: Verdict, env: Env) -> tuple[UpgradeFacts, JobStatus]:
    blueprint = view.blueprint
    cluster = view.facts
    upgrade = from_status(blueprint.cluster.status.major_upgrade)
    lease = cluster.lease
    step = upgrade.step if upgrade is not None and upgrade.phase is Phase.RUNNING else None
    primary = cluster.primary
    hold = lease.filling if lease is not None and lease.suspended else None
    facts = UpgradeFacts(
        now=view.now.replace(microsecond=0),
        data_version=blueprint.defaults.version,
        spec_version=spec_version,
        upgrade=upgrade,
        new_id=UPGRADE_PREFIX + secrets.token_hex(3),
        retry=blueprint.cluster.metadata.annotations.get(RETRY_ANNOTATION, "")[:MAX_SHORT_TEXT] or None,
        refusal=_refusal(view, spec_version, env) or await _awaited_import(view, spec_version, step, env),
        cluster=verdict,
        healthy=verdict.readiness is Readiness.READY and cluster.serving and not cluster.desired.hibernate,
        held_epoch=hold.epoch if hold is not None and upgrade is not None and hold.restore == upgrade.id else None,
        primary_has_pod=primary is not None and primary.pod is not None,
        primary_runs=primary is not None and primary.agent is not None and primary.agent.role == "primary",
    )
    job = ABSENT
    if upgrade is None or step is None:
        return facts, job
    if step in JOB_STEPS:
        job = await read_job(
            env,
            blueprint.namespace,
            child_name(blueprint.name, upgrade, step),
            blueprint.cluster.metadata.uid,
            view.now,
        )
        facts = replace(facts, job=job.job, result=job.result)
        if step is UpgradeStep.CHECK and job.job is not None and not job.active:
            facts = replace(facts, space=await _read_space(view, env))
    elif step in BACKUP_STEPS:
        name = child_name(blueprint.name, upgrade, step)
        facts = replace(facts, backup=backup_outcome(name, await env.kube.get("Backup", blueprint.namespace, name)))
    elif step in (UpgradeStep.WAIT, UpgradeStep.STOP):
        busy = cluster.closed_for or str(
            find_holder(Operation(UPGRADE, blueprint.name, view.now), cluster.operations) or ""
        )
        facts = replace(
            facts,
            busy=busy,
            window_opens=await restarts_held_until(env.kube, blueprint.namespace, blueprint.name, view.now),
        )
    return facts, job


async def _read_space(view: ClusterView, env: Env) -> UpgradeSpace | None:
    """Ask the primary. A Job cannot measure its volume, because many storage drivers refuse a second mount."""
    agent = view.facts.primary_agent
    if agent is None or agent.free_bytes is None:
        return None
    try:
        async with sql.connect(env, view.resource, "postgres") as connection:
            database_bytes = await connection.fetchval("SELECT sum(pg_database_size(oid))::bigint FROM pg_database")
    except (Unavailable, *DRIVER_ERRORS) as error:
        log.warning("cannot read the size of cluster %s/%s: %s", view.blueprint.namespace, view.blueprint.name, error)
        return None
    return UpgradeSpace(database_bytes=database_bytes, free_bytes=agent.free_bytes)


def _refusal(view: ClusterView, version: str, env: Env) -> str:
    """Return why this cluster cannot be upgraded, as far as its spec shows."""
    blueprint = view.blueprint
    if int(version) <= int(blueprint.defaults.version):
        return ""
    if (old := old_image.condition(view.facts)) is not None:
        return old.message
    if view.facts.follows:
        return "A replica cluster cannot be upgraded: upgrade its source, and create it again."
    if PARENT_LABEL in blueprint.cluster.metadata.labels:
        return "A member of a multi-primary or sharded cluster cannot be upgraded."
    if blueprint.cluster.spec.backup is None:
        return "An upgrade is rehearsed on a backup: add a store to spec.backup."
    if not (blueprint.cluster.spec.image or env.settings.postgres_images.get(version)):
        return f"This operator has no image for PostgreSQL {version}: add one to postgres.images in its Helm values."
    invalid = findings(replace(blueprint.defaults, version=version), own_image=skips_library_check(blueprint.cluster))
    return " ".join(f"On PostgreSQL {version}, {finding.message.rstrip('.')}." for finding in invalid)


async def _awaited_import(view: ClusterView, version: str, step: UpgradeStep | None, env: Env) -> str:
    """pg_upgrade would lose an Import's slot. An upgrade that has started goes first."""
    blueprint = view.blueprint
    if step is not None or int(version) <= int(blueprint.defaults.version):
        return ""
    held = await import_hold(env, blueprint.namespace, blueprint.name, UPGRADE)
    return held.message if held else ""
