"""Build the manifests of a conversion, and check the cluster that they would create. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from matriarch.cli.conversion.survey import PlanOptions, Survey
from matriarch.common.errors import Refused
from matriarch.common.topology_limits import CITUS_POSTGRES_VERSION, MAX_NAME, UNTESTED_VERSIONS
from matriarch.decide.cluster.volume_size import reached_size
from matriarch.decide.topology.members import member_parameters, role_of, wanted_members
from matriarch.jobs.topology_spec import Topology
from matriarch.kube.client import Object
from matriarch.postgres.version import VERSIONS
from matriarch.resources.conversion import converted_spec
from matriarch.topology.citus.hints import TRIGGER_PARAMETER
from matriarch.topology.citus.review.run import Changes
from matriarch.topology.engine import load_engine

DEPENDANTS = {
    "BackupSchedule": "Create one with physical backups for the new cluster.",
    "Database": "The new cluster cannot have one: change schemas, extensions and policies in migrations.",
    "DatabaseRole": "The role is copied. To manage it, create one for the new cluster, unless it is the owner.",
    "MaintenanceSchedule": "Create one for each member of the new cluster.",
    "Migration": "Create one for the new cluster, without `tool: command`, `rehearse` or `onFailure: restore`.",
    "SearchIndex": "The new cluster cannot have one, so the application must update the index itself.",
}
"""The kinds that name a cluster, with what to do about them."""

_CHOOSE_IMAGE = "Use --image for another image with Citus, or --engine fdw. See docs/advanced/shards.md."


@dataclass(frozen=True, slots=True, kw_only=True)
class ConversionPlan:
    manifests: list[Object]  # to apply
    cluster: Object  # which the Restore creates
    obstacles: list[str]
    notes: list[str]
    changes: Changes  # to the application


def plan_conversion(
    survey: Survey, options: PlanOptions, source: Object | None, dependants: Sequence[Object], now: datetime
) -> ConversionPlan:
    """`source` is the DatabaseCluster, or None for a URL. Raises Refused if the new name is invalid."""
    obstacles = list(survey.obstacles)
    notes = list(survey.notes)
    name = source["metadata"]["name"] if source else _as_name(survey.topology.database)
    target = options.target or f"{name[: MAX_NAME - len(options.mode) - 1]}-{options.mode}"
    if source is not None and target == name:
        raise Refused("A conversion creates a new cluster. Give --as another name.", reason="Usage")
    if len(target) > MAX_NAME or not re.fullmatch(r"[a-z]([-a-z0-9]*[a-z0-9])?", target):
        raise Refused(f"--as needs at most {MAX_NAME} lowercase letters, digits and hyphens.", reason="Usage")

    def manifest(kind: str, own_name: str, spec: Object) -> Object:
        metadata = {"name": own_name, **({"namespace": source["metadata"]["namespace"]} if source else {})}
        return {"apiVersion": "matriarch.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}

    # With a fixed name, a second plan would convert the outdated Backup of the first.
    run = f"{target}-{now:%Y%m%d-%H%M%S}"
    replication = _replication(survey.topology, options)
    overrides: Object = {"image": options.image} if options.image else {}
    if options.allow_triggers:
        parameters = source["spec"].get("parameters", {}) if source else {}
        overrides["parameters"] = parameters | {TRIGGER_PARAMETER: "on"}
    manifests = []
    if source is None:
        size = f"{2 + 3 * survey.size_bytes // 1024**3}Gi"
        names = {"database": survey.topology.database, "owner": survey.topology.owner}
        overrides |= {"instances": 3, "storage": {"size": size}, "bootstrap": names | survey.locale}
        if survey.topology.owner == "postgres":
            obstacles.append("The superuser owns the database. Give it and its tables to the application's role.")
        notes.append("A URL does not show the cluster's spec. Other databases on this server were not checked.")
        if options.backup is None:
            notes.append("Set the Restore's source to a backup of only this database; see docs/advanced/members.md.")
    else:
        notes += ["spec.services is left out. Expose the new Services afterwards."] * ("services" in source["spec"])
        notes += [f"{d['kind']} {d['metadata']['name']} stays with {name}. {DEPENDANTS[d['kind']]}" for d in dependants]
        if options.backup is None:
            stores = source["spec"].get("backup", {}).get("stores")
            obstacles += [] if stores else [f"{name} has no backup store. Set spec.backup.stores."]
            # A physical restore from a local store needs both volumes on one node.
            method = "logical" if stores and "local" in stores[0] else "physical"
            manifests.append(manifest("Backup", run, {"cluster": name, "method": method, "target": "primary"}))
    restore = manifest(
        "Restore",
        run,
        {
            "source": {"backup": {"name": options.backup or run}},
            "target": {"cluster": target, "overrides": overrides | {"replication": replication}},
        },
    )
    inherited: Object = {"version": survey.version}
    if source is not None:
        inherited = {**source["spec"], "storage": {**source["spec"]["storage"], "size": reached_size(source)}}
    ordinary = {key: value for key, value in inherited.items() if key not in ("hibernate", "services", "passwords")}
    spec, left_out = converted_spec(ordinary | overrides, replication)
    cluster = manifest("DatabaseCluster", target, spec)
    obstacles += _spec_problems(spec, survey, options.mode)
    notes += left_out
    needs_operators_image = survey.topology.engine == "citus" and "image" not in spec
    if needs_operators_image and int(spec["version"]) > int(CITUS_POSTGRES_VERSION) and not survey.has_citus:
        obstacles.append(f"The operator's Citus image is only for PostgreSQL {CITUS_POSTGRES_VERSION}. {_CHOOSE_IMAGE}")
    elif needs_operators_image:
        notes.append(f"The new cluster needs the image that the Helm value citus.image names. {_CHOOSE_IMAGE}")
    elif survey.topology.engine == "citus" and not (options.image or survey.has_citus):
        obstacles.append(f"The new cluster would inherit spec.image, which has no Citus. {_CHOOSE_IMAGE}")
    return ConversionPlan(
        manifests=[*manifests, restore], cluster=cluster, obstacles=obstacles, notes=notes, changes=survey.changes
    )


def _as_name(database: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", database.lower()).lstrip("0123456789-").rstrip("-") or "app"


def _replication(topology: Topology, options: PlanOptions) -> Object:
    if options.mode == "multi-primary":
        return {"mode": options.mode, "multiPrimary": {"writers": options.count, "homeWriter": topology.home_writer}}
    tables = [
        {
            "name": table.name,
            **({"schemaName": table.schema} if table.schema != "public" else {}),
            "key": table.key,
            **({"unenforced": True} if table.unenforced else {}),
            **({"unenforcedKeys": list(table.unenforced_keys)} if table.unenforced_keys else {}),
        }
        for table in topology.tables
    ]
    sharded = {"engine": topology.engine, "shards": options.count, "buckets": topology.buckets}
    layout: Object = {"unlistedTables": topology.unlisted_tables} if topology.engine == "citus" else {}
    if topology.reference_tables:
        layout["referenceTables"] = [f"{table.schema}.{table.name}" for table in topology.reference_tables]
    return {"mode": options.mode, "sharded": {**sharded, **layout, "tables": tables}}


def _spec_problems(spec: Object, survey: Survey, mode: str) -> list[str]:
    problems = []
    engine = load_engine(survey.topology.engine)
    if survey.version not in VERSIONS:
        problems.append(
            f"PostgreSQL {survey.version} is not supported. Import the database into an ordinary cluster first."
        )
    elif mode == "multi-primary" and survey.version in UNTESTED_VERSIONS and "image" not in spec:
        problems.append(
            f"Multi-primary is not supported on PostgreSQL {survey.version}. Move the data to a cluster on 17 first."
        )
    for member in wanted_members(mode, 1):
        for name, value in spec.get("parameters", {}).items():
            try:
                member_parameters({name: str(value)}, engine.parameters(role_of(member)))
            except Refused as error:
                problems.append(str(error))
    return list(dict.fromkeys(problems))
