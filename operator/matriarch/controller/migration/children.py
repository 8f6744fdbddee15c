"""Build what a run of a Migration creates: its Jobs, its Backup and its Restore."""

from __future__ import annotations

from dataclasses import replace
from typing import Literal

from matriarch.api.backup.spec import Backup
from matriarch.api.migration import Migration, MigrationSpec, RehearsalSettings
from matriarch.common.errors import Refused
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import job_template, memory_limit
from matriarch.controller.migration.gather import backup_name, child_name
from matriarch.controller.migration.target import TargetDatabase
from matriarch.controller.migration.variables import rehearsal_variables, sqlite_rehearsal_command
from matriarch.controller.schedule.drill_job import temporary_copy
from matriarch.decide.migration.backups import max_increments, must_be_incremental
from matriarch.decide.migration.deploy_backups import BEFORE_DEPLOY, PendingDeploy
from matriarch.decide.migration.facts import MigrationStep, Run
from matriarch.decide.objects import child_metadata, without_none
from matriarch.jobs.migration_spec import MigrateTask, MigrationOptions, RehearseTask
from matriarch.jobs.topology_spec import Topology
from matriarch.kube.client import Object
from matriarch.resources import names, sqlite
from matriarch.resources.backup import INCREMENTAL_ONLY, MIGRATION, backup_resource
from matriarch.resources.jobs.drill_job import FOLDER, drill_job
from matriarch.resources.jobs.job import DEADLINE, job
from matriarch.resources.jobs.migration_job import MigrationJobTemplate, ToolLogin, migration_job


def step_job(
    env: Env,
    resource: Object,
    migration: Migration,
    run: Run,
    cluster: BackupContext,
    target: TargetDatabase,
    topology: Topology | None = None,
    *,
    tool_login: ToolLogin | None = None,
) -> Object:
    """Return the Job of the run's current step. Raises Refused if it cannot be built."""
    assert run.step is not None
    assert cluster.cluster is not None
    is_sqlite = cluster.cluster.spec.engine == "sqlite"
    extras = MigrationJobTemplate(spec=migration.spec, tool_memory=memory_limit("1Gi", cluster.cluster.spec.backup))
    if run.step is MigrationStep.REHEARSE:
        spec = _rehearsal_spec(migration.spec, cluster, target)
        extras = replace(extras, spec=spec, database_volume="drill" if is_sqlite else None)
        return migration_job(_rehearsal_job(env, resource, migration, run, cluster, target), extras)
    action: Literal["check", "deploy"] = "deploy" if run.step is MigrationStep.DEPLOY else "check"
    history = migration.status.history
    task = MigrateTask(
        action=action,
        options=_options(migration, pinned=action == "deploy"),
        sqlite_path=sqlite.DATABASE_PATH if is_sqlite else None,
        resolve=run.resolve if run.step is MigrationStep.CHECK else None,
        applied_before=history.applied_count if history is not None and action == "deploy" else None,
        topology=topology,
    )
    template = job_template(env, cluster, None, task, name=child_name(migration, run, run.step), owner=resource)
    manifest = job(replace(template, account=None))
    extras = replace(extras, deploys=action == "deploy", tool_login=tool_login)
    if is_sqlite:
        sqlite.attach_volume(manifest["spec"]["template"], cluster.name)
        return migration_job(manifest, replace(extras, database_volume="sqlite"))
    superuser = names.superuser_secret(cluster.name, template.password_sources) if topology is not None else None
    credentials = names.app_secret(cluster.name, template.password_sources)
    return migration_job(manifest, replace(extras, credentials=credentials, superuser=superuser))


def _rehearsal_spec(spec: MigrationSpec, cluster: BackupContext, target: TargetDatabase) -> MigrationSpec:
    """Return the spec with a command and variables that lead to the copy."""
    app_secret = names.app_secret(cluster.name, names.password_sources(cluster.cluster_object))
    variables = spec.env or ()
    if cluster.is_sqlite and spec.command:
        spec = spec.model_copy(update={"command": sqlite_rehearsal_command(spec.command, variables, app_secret)})
    replaced_secret = "" if cluster.is_sqlite else app_secret
    confined = rehearsal_variables(variables, replaced_secret, database=target.name, role=target.owner)
    return spec.model_copy(update={"env": confined})


def _rehearsal_job(
    env: Env, resource: Object, migration: Migration, run: Run, cluster: BackupContext, target: TargetDatabase
) -> Object:
    """Return a drill's Job, which can read the store and has no access to the cluster."""
    name = backup_name(migration, run)
    backup = next((Backup.model_validate(b) for b in cluster.backups if b["metadata"]["name"] == name), None)
    location = store.present_location(backup, cluster.cluster) if backup is not None else None
    if backup is None or location is None:
        raise Refused(f"Backup {name} was deleted before the rehearsal.")
    task = RehearseTask(
        options=_options(migration, pinned=True),
        backup=backup.status.backup_name or "",
        manifest_sha256=backup.status.manifest_sha256,
        allow_unencrypted=location.key is None,
        database=target.name,
        role=target.owner,
        folder=FOLDER,
    )
    settings = migration.spec.rehearsal or RehearsalSettings()
    drill = temporary_copy(backup, settings.storage, settings.resources, DEADLINE, clones=1)
    template = job_template(
        env, cluster, location, task, name=child_name(migration, run, MigrationStep.REHEARSE), owner=resource
    )
    return drill_job(template, drill)


def _options(migration: Migration, *, pinned: bool) -> MigrationOptions:
    spec = migration.spec
    defaults = MigrationOptions(tool="prisma")
    return MigrationOptions(
        tool=spec.tool or defaults.tool,
        flat=spec.source.config_map is not None,
        image=spec.source.image.name if spec.source.image else "",
        schema=spec.database_schema,
        source_digest=migration.status.source_digest if pinned else None,
        allow_destructive=(*(spec.allow_destructive or ()), *(migration.status.verified_lossless or ())),
        allow_missing=bool(spec.allow_missing),
        lock_timeout=spec.lock_timeout_seconds or defaults.lock_timeout,
        statement_timeout=spec.statement_timeout_seconds or defaults.statement_timeout,
        placeholders=spec.placeholders or None,
    )


def backup_manifest(migration: Migration, run: Run) -> Object:
    """Return the Backup of the run's current step. It has no owner, so it outlives the Migration."""
    metadata = migration.metadata
    settings = migration.spec.backup
    spec: Object = {
        "cluster": migration.spec.cluster,
        "target": "primary",
        "store": settings.store if settings else None,
    }
    annotations = {MIGRATION: metadata.name}
    if not run.is_preparing:  # The earlier backups of a run lack the application's last writes.
        annotations[BEFORE_DEPLOY] = _pending_deploy(migration).describe()
    if migration.spec.backup_method == "physical":
        spec |= {"method": "physical", "incremental": {"maxIncrements": max_increments(run)}}
        if must_be_incremental(run):
            annotations[INCREMENTAL_ONLY] = "true"
    return backup_resource(metadata.namespace, backup_name(migration, run), spec, annotations)


def _pending_deploy(migration: Migration) -> PendingDeploy:
    history = migration.status.history
    if history is not None and history.pending:
        return PendingDeploy(history.pending[0], history.pending_count or 1)
    image = migration.spec.source.image
    return PendingDeploy(image.name) if image is not None else PendingDeploy()


def restore_manifest(migration: Migration, run: Run) -> Object:
    """Return the Restore after a failed deploy. It is deleted with the Migration, when the application starts again."""
    name = child_name(migration, run)
    cluster = migration.spec.cluster
    database = migration.spec.restored_database
    confirmation = cluster if database is None else f"{cluster}/{database}"
    spec = {
        "source": {"backup": {"name": name}},
        "target": {"cluster": cluster},
        "database": database,
        "inPlace": {"confirm": confirmation, "applicationSelector": {"matchLabels": run.selector}},
    }
    return {
        "kind": "Restore",
        "metadata": child_metadata(migration.reference, name, controller=False),
        "spec": without_none(spec),
    }
