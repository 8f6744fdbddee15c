"""Convert Database resources into the desired state, and find the resource that manages each database."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from pydantic import ValidationError

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.database import AuditTrail, Database, RowPolicy
from matriarch.controller.env import Env
from matriarch.decide.database.desired import Audit, DesiredDatabase, Extension, Policy, RowSecurity, Schema, TableName
from matriarch.kube.listing import list_if_installed


def desired_database(database: Database, cluster: DatabaseCluster) -> DesiredDatabase:
    spec = database.spec
    bootstrap = cluster.spec.bootstrap
    return DesiredDatabase(
        name=database.database_name,
        application_database=(bootstrap.database if bootstrap else None) or "app",
        application_owner=(bootstrap.owner if bootstrap else None) or "app",
        owner=spec.owner,
        locale=spec.locale,
        icu=spec.locale_provider == "icu",
        schemas=tuple(Schema(schema.name, schema.owner) for schema in spec.schemas or ()),
        extensions=tuple(Extension(e.name, e.version, e.schema_name) for e in spec.extensions or ()),
        init_sql=spec.init_sql,
        row_security=tuple(
            RowSecurity(
                TableName.parse(entry.table),
                tuple(map(_policy, entry.policies or ())) if entry.enabled is not False else (),
            )
            for entry in spec.row_security or ()
        ),
        audit=_audit(spec.audit or AuditTrail()),
        resource_uid=database.metadata.uid,
        existed_unmarked=database.status.owner is not None and not database.status.marked,
    )


def _policy(policy: RowPolicy) -> Policy:
    roles = tuple(sorted(policy.roles or ()))
    if {"public", "PUBLIC"} & set(roles):
        roles = ()
    return Policy(
        policy.name, policy.command or "ALL", roles, policy.using, policy.with_check, bool(policy.restrictive)
    )


def _audit(audit: AuditTrail) -> Audit:
    defaults = Audit()
    return Audit(
        tables=tuple(dict.fromkeys(map(TableName.parse, audit.tables or ()))),
        redact=tuple(sorted(audit.redact or ())),
        retention_days=defaults.retention_days if audit.retention_days is None else audit.retention_days,
        user_setting=audit.user_setting or defaults.user_setting,
        schema=audit.schema_name or defaults.schema,
        pgaudit=tuple(audit.pgaudit or ()),
    )


async def list_databases(env: Env, cluster: DatabaseCluster) -> list[Database]:
    """Return the cluster's Database resources, oldest first. There are none while their CRD is not installed."""
    resources = await list_if_installed(env.kube, "Database", cluster.metadata.namespace)
    databases = []
    for obj in resources:
        if obj["spec"]["cluster"] == cluster.metadata.name:
            with suppress(ValidationError):  # a resource from a newer CRD must not stop the cluster's reconcile
                databases.append(Database.model_validate(obj))
    return sorted(databases, key=lambda database: (database.metadata.creation_timestamp, database.metadata.name))


def managers(databases: Iterable[Database]) -> dict[str, Database]:
    """Return the resource that manages each database: the first one that claims it and is not being deleted."""
    by_name: dict[str, Database] = {}
    for database in databases:
        if not database.metadata.deletion_timestamp:
            by_name.setdefault(database.database_name, database)
    return by_name
