"""Read the state of a multi-primary or sharded cluster, and check its spec."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from datetime import datetime

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.topology import MODES, MultiPrimary, Sharded
from matriarch.api.model import refusals
from matriarch.common.errors import Refused
from matriarch.controller.cluster.credentials.password_sources import ownership_conflicts
from matriarch.controller.cluster.spec import findings, parse
from matriarch.controller.env import Env
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.conditions import Condition
from matriarch.decide.topology.members import wanted_members
from matriarch.decide.topology.readiness import MEMBER_FAULTS, MemberFacts
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.topology_spec import Table
from matriarch.kube.client import Object
from matriarch.resources import names, topology
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.members import PARENT_LABEL, home_service

_MAX_MESSAGE_LENGTH = 4000  # characters; within the limit of a condition's message


@dataclass(frozen=True, slots=True)
class TopologyView:
    resource: Object
    blueprint: Blueprint
    now: datetime
    existing: dict[Ref, Object]
    """The parent's own Secrets, ConfigMaps and Services."""
    members: dict[str, Object]
    """The members' DatabaseClusters, by names such as `w1`."""
    addresses: dict[str, str]
    """The IPs of their write Services. They are read ahead, so that the engines' timeouts cover only SQL."""

    @property
    def mode(self) -> str:
        return MODES[self.resource["spec"]["replication"]["mode"]]

    @property
    def multi_primary(self) -> MultiPrimary:
        replication = self.blueprint.cluster.spec.replication
        return (replication and replication.multi_primary) or MultiPrimary()

    @property
    def sharded(self) -> Sharded:
        replication = self.blueprint.cluster.spec.replication
        return (replication and replication.sharded) or Sharded()

    @property
    def has_home_service(self) -> bool:
        """The Service stays when `homeWriter` is removed, because applications may still use it."""
        exists = Ref("Service", home_service(self.blueprint.name)) in self.existing
        return exists or self.multi_primary.home_writer is not None

    @property
    def wanted(self) -> tuple[str, ...]:
        return wanted_members(self.mode, self.multi_primary.writers or self.sharded.shards or 2)

    @property
    def tables(self) -> tuple[Table, ...]:
        replicated = (
            Table(
                schema=t.schema_name or "public",
                name=t.name,
                home_writer=t.home_writer,
                random_keys=t.unique_keys == "random",
            )
            for t in self.multi_primary.tables or ()
        )
        sharded = (
            Table(
                schema=t.schema_name or "public",
                name=t.name,
                key=t.key,
                unenforced=bool(t.unenforced),
                unenforced_keys=tuple(t.unenforced_keys or ()),
            )
            for t in self.sharded.tables or ()
        )
        return (*replicated, *sharded)

    @property
    def reference_tables(self) -> tuple[Table, ...]:
        tables = []
        for entry in self.sharded.reference_tables or ():
            schema, name = entry.split(".", 1) if "." in entry else ("public", entry)
            tables.append(Table(schema=schema, name=name))
        return tuple(tables)

    def member_facts(self, name: str, state: str) -> MemberFacts:
        member = self.members.get(name)
        status = (member or {}).get("status") or {}
        conditions = {c["type"]: c for c in status.get("conditions") or ()}
        true = {kind for kind, condition in conditions.items() if condition["status"] == "True"}
        if member is None or "Ready" not in conditions:
            verdict = Verdict.working("Creating", "It is being created.")
        elif status["observedGeneration"] != member["metadata"]["generation"]:
            verdict = Verdict.working("Updating", "It is being updated.")
        else:
            unready = Readiness.STALLED if "Stalled" in true else Readiness.WORKING
            ready = conditions["Ready"]
            verdict = Verdict(Readiness.READY if "Ready" in true else unready, ready["reason"], ready["message"])
        cluster = topology.member_cluster(self.blueprint.name, name)
        faults = tuple(
            Condition(kind, "False", conditions[kind]["reason"], conditions[kind]["message"])
            for kind in MEMBER_FAULTS
            if kind in conditions
        )
        return MemberFacts(
            name=name, cluster=cluster, state=state, verdict=verdict, available="Available" in true, faults=faults
        )


async def read_view(resource: Object, env: Env) -> TopologyView:
    """Raises Unreadable if the resource cannot be parsed."""
    cluster = parse(resource)
    namespace = cluster.metadata.namespace
    name = cluster.name
    members, *owned = await asyncio.gather(
        env.kube.list("DatabaseCluster", namespace, {PARENT_LABEL: name}),
        *(env.kube.list(kind, namespace, {names.CLUSTER_LABEL: name}) for kind in ("Secret", "ConfigMap", "Service")),
    )
    by_name = {m["metadata"]["name"].removeprefix(f"{name}-"): m for m in members}
    services = await asyncio.gather(*(env.kube.get("Service", namespace, f"{name}-{member}-rw") for member in by_name))
    defaults = fill(name, cluster.spec)
    image = cluster.spec.image or env.settings.postgres_images.get(defaults.version, "")
    return TopologyView(
        resource,
        Blueprint(cluster, defaults, image),
        env.now(),
        {Ref(o["kind"], o["metadata"]["name"]): o for objects in owned for o in objects},
        by_name,
        {member: found["spec"]["clusterIP"] for member, found in zip(by_name, services, strict=True) if found},
    )


def check_spec(view: TopologyView) -> None:
    """Raises Refused for a spec that must not reach the members."""
    blueprint = view.blueprint
    problems = [
        *refusals(blueprint.cluster),
        *(f.message for f in findings(blueprint.defaults, own_image=bool(blueprint.cluster.spec.image))),
    ]
    problems += ownership_conflicts(blueprint, view.existing)
    tables = [(table.schema, table.name) for table in (*view.tables, *view.reference_tables)]
    problems += sorted({f"table {s}.{n} is listed twice; remove one" for s, n in tables if tables.count((s, n)) > 1})
    problems += [
        f"table {table.name} has the homeWriter {table.home_writer}, which this cluster lacks; name another"
        for table in view.tables
        if table.home_writer not in (None, *view.wanted)
    ]
    if (home := view.multi_primary.home_writer) not in (None, *view.wanted):
        problems.append(f"homeWriter is {home}, which this cluster lacks; name another")
    if problems:
        raise Refused("; ".join(problems)[:_MAX_MESSAGE_LENGTH], reason="InvalidSpec")
