"""Check a DatabaseRole against its cluster, and turn its spec into the desired role."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from matriarch.api.cluster.topology import MODES
from matriarch.api.model import refusals
from matriarch.api.role import ROTATE, DatabaseRole
from matriarch.decide.objects import status_of, without_none
from matriarch.decide.role.facts import Credentials, DesiredRole, Grant
from matriarch.decide.role.privileges import PRESETS
from matriarch.decide.role.rotation import login_roles
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.postgres.config.client_rules import named_users
from matriarch.postgres.source_conninfo import is_external
from matriarch.resources import names
from matriarch.topology.fdw.installation import SHARD_ROLE


@dataclass(frozen=True, slots=True)
class Cluster:
    """What roles need to know about their DatabaseCluster."""

    name: str
    namespace: str
    uid: str
    owner: str
    database: str
    has_members: bool
    hba_users: set[str]
    password_sources: Collection[str] = ()
    gives_owner_password: bool = False
    has_external_source: bool = False  # `spec.replica` names a server that Matriarch does not run

    @property
    def app_secret(self) -> str:
        return names.app_secret(self.name, self.password_sources)


def read_cluster(resource: Object) -> Cluster:
    metadata = resource["metadata"]
    spec = resource["spec"]
    bootstrap = spec.get("bootstrap") or {}
    source = (spec.get("replica") or {}).get("source") or {}
    return Cluster(
        metadata["name"],
        metadata["namespace"],
        metadata["uid"],
        owner=bootstrap.get("owner") or "app",
        database=bootstrap.get("database") or "app",
        has_members=(spec.get("replication") or {}).get("mode") in MODES,
        hba_users=named_users(spec.get("pgHba") or ()),
        password_sources=names.password_sources(resource),
        gives_owner_password="owner" in (spec.get("passwords") or {}),
        has_external_source=is_external(source.get("user")),
    )


def cluster_obstacle(name: str, resource: Object | None) -> Verdict | None:
    """Return why no role can be applied to this cluster now, or None."""
    if resource is None or resource["metadata"].get("deletionTimestamp"):
        return Verdict.working("ClusterMissing", f"Waiting for the DatabaseCluster {name}.")
    spec = resource["spec"]
    conditions = status_of(resource).get("conditions") or ()
    if spec.get("engine") == "sqlite":
        return Verdict.stalled("NotSupported", f"{name} is a SQLite database, which has no roles.")
    for owner in resource["metadata"].get("ownerReferences") or ():
        if owner["kind"] == "DatabaseCluster":
            return Verdict.stalled("NotSupported", f"{name} is a member: name {owner['name']} instead.")
    if spec.get("hibernate"):
        return Verdict.working("ClusterHibernated", f"The role is applied when {name} runs again.")
    if (spec.get("replica") or {}).get("enabled"):
        message = f"{name} has the roles of its source. This role is applied once {name} is promoted."
        return Verdict.ready("ReplicaCluster", message)  # GitOps tools would otherwise wait until a promotion.
    if not any(c["type"] == "Available" and c["status"] == "True" for c in conditions):
        return Verdict.working("ClusterUnavailable", f"Waiting for {name} to accept writes.")
    return None


def spec_problem(role: DatabaseRole, cluster: Cluster) -> str | None:
    """Return why the spec is refused, or None."""
    spec = role.spec
    if problems := refusals(role):
        return "; ".join(problems)
    rotates = ROTATE in role.metadata.annotations or (spec.password and spec.password.rotate_every_days)
    if rotates and spec.name in cluster.hba_users and not cluster.hba_users >= set(login_roles(spec.name)):
        return f"A rotation changes the user name, which the cluster's pgHba would not match. Write +{spec.name} there."
    if cluster.has_members and spec.name == SHARD_ROLE:
        return f"{SHARD_ROLE} is reserved for the connections between members: choose another name."
    if spec.name != cluster.owner:
        return None
    if cluster.has_members:
        return "The owner of a multi-primary or sharded cluster cannot be managed. Give clients a role of their own."
    if cluster.gives_owner_password and (rotates or (spec.password and spec.password.secret_key_ref)):
        return f"spec.passwords.owner of {cluster.name} sets this password: remove it, or password and {ROTATE}."
    if spec.login is False or spec.deletion_policy == "Delete" or spec.database not in (None, cluster.database):
        return f"{spec.name} is the owner of cluster {cluster.name}: remove login, database and deletionPolicy."
    return None


def desired_role(role: DatabaseRole, cluster: Cluster, credentials: Credentials | None) -> DesiredRole:
    spec = role.spec
    attributes = {
        "LOGIN": spec.login,
        "INHERIT": spec.inherit,
        "CREATEDB": spec.create_database,
        "CREATEROLE": spec.create_role,
        "REPLICATION": spec.replication,
        "BYPASSRLS": True if spec.preset == "backup" else spec.bypass_row_security,
        "SUPERUSER": False,
    }
    limit = spec.connection_limit
    groups = spec.member_of
    if spec.name != cluster.owner:  # A resource that only rotates the owner's password must take nothing from it.
        unset = [keyword for keyword, value in attributes.items() if value is None]
        for keyword in unset:
            attributes[keyword] = keyword in ("LOGIN", "INHERIT")  # Only these are on by default.
        limit = -1 if limit is None else limit
        groups = groups or []
    grants = [
        Grant(grant.schema_name or "public", frozenset(grant.privileges), tuple(grant.tables) if grant.tables else None)
        for grant in spec.grants or ()
    ]
    if spec.preset in PRESETS:
        grants += [
            Grant(schema, PRESETS[spec.preset], protects_history=bool(spec.protect_migration_history))
            for schema in spec.schemas or ["public"]
        ]
    return DesiredRole(
        name=spec.name,
        database=spec.database or cluster.database,
        attributes=without_none(attributes),
        connection_limit=limit,
        member_of=None if groups is None else frozenset(groups),
        makes_backups=spec.preset == "backup",
        grants=tuple(grants),
        former_schemas=frozenset(role.status.schemas or ()),
        credentials=credentials,
        is_marked=spec.deletion_policy == "Delete",
        is_managed=bool(role.status.managed),
    )
