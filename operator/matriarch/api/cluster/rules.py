"""Cross-field validation of a DatabaseCluster, in CEL for the API server and in Python for the controller.

Every message states what is wrong, why, and what to do. The API server estimates the cost of each expression before it
accepts a CRD, so the models bound every list, map and string that a rule reads.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Protocol

from matriarch.api.cluster.postgresql_rules import CLIENT_SPEC, LOCALE_IS_IMMUTABLE, PARAMETERS
from matriarch.api.cluster.replication import Replication
from matriarch.api.cluster.sqlite import IS_SQLITE, SQLITE_SPEC
from matriarch.api.cluster.topology_rules import TOPOLOGY_OBJECT, TOPOLOGY_SPEC
from matriarch.api.model import Metadata, Rule
from matriarch.api.quantities import HAS_REPLICA_CEL, NEEDS_REPLICA
from matriarch.postgres.version import VERSIONS

NAME = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"


def _words(names: tuple[str, ...]) -> str:
    return "[" + ", ".join(f"'{name}'" for name in names) + "]"


class SpecFields(Protocol):
    """The fields of DatabaseClusterSpec that the rules read. The model imports this module, not the reverse."""

    @property
    def version(self) -> str | None: ...
    @property
    def instances(self) -> int | None: ...
    @property
    def primary(self) -> str | None: ...
    @property
    def replication(self) -> Replication | None: ...


class ClusterFields(Protocol):
    """The fields of DatabaseCluster that the rules read."""

    @property
    def metadata(self) -> Metadata: ...
    @property
    def spec(self) -> SpecFields: ...


_QUOTED_VERSIONS = " or ".join(f'"{version}"' for version in VERSIONS)
_KNOWN_VERSIONS = f"this release runs {' and '.join(VERSIONS)}. Set version: {_QUOTED_VERSIONS}"


def _version(spec: SpecFields) -> str | None:
    return None if spec.version in (None, *VERSIONS) else f"version {spec.version} is not supported: {_KNOWN_VERSIONS}"


def _count(spec: SpecFields) -> int:
    return spec.instances or 1


def _number_too_high(spec: SpecFields) -> bool:
    sync = spec.replication.sync if spec.replication else None
    return sync is not None and sync.number is not None and sync.number >= _count(spec)


def _instances(cluster: ClusterFields) -> set[str]:
    return {f"{cluster.metadata.name}-{n}" for n in range(1, _count(cluster.spec) + 1)}


def _stray_priority(cluster: ClusterFields) -> bool:
    replication = cluster.spec.replication
    named = {p.instance for p in (replication.priorities if replication else None) or []}
    return not named <= _instances(cluster)


def _delayed(spec: SpecFields) -> set[str]:
    return {d.instance for d in (spec.replication.delayed if spec.replication else None) or []}


def _cascading(spec: SpecFields) -> dict[str, str | None]:
    """Map each cascading replica to its upstream."""
    return {c.instance: c.upstream for c in (spec.replication.cascading if spec.replication else None) or []}


def never_primary(spec: SpecFields) -> set[str]:
    """Return the delayed and cascading replicas, which are never primary and acknowledge no commits."""
    return _delayed(spec) | set(_cascading(spec))


def _stray_delayed(cluster: ClusterFields) -> bool:
    named = _delayed(cluster.spec)
    return not named <= _instances(cluster) or cluster.spec.primary in named


def _too_many_delayed(spec: SpecFields) -> bool:
    named = _delayed(spec)
    sync = spec.replication.sync if spec.replication else None
    return bool(named) and ((sync.number if sync else None) or 0) + len(named) >= _count(spec)


def _stray_cascading(cluster: ClusterFields) -> bool:
    named = _cascading(cluster.spec)
    return not {*named, *filter(None, named.values())} <= _instances(cluster) or cluster.spec.primary in named


def _too_many_cascading(spec: SpecFields) -> bool:
    sync = spec.replication.sync if spec.replication else None
    number = sync.number if sync is not None and sync.number is not None else 1
    return bool(_cascading(spec)) and number + len(never_primary(spec)) >= _count(spec)


def _is_instance(name: str) -> str:
    """Return CEL that checks that `name` is `<cluster>-N` with N <= instances.

    The schema already ensures that the name ends in a dash and one digit.
    """
    return (
        f"{name}.size() == self.metadata.name.size() + 2 && {name}.startsWith(self.metadata.name) &&"
        f" int({name}.substring({name}.size() - 1)) <= (has(self.spec.instances) ? self.spec.instances : 1)"
    )


def not_pooler(cel: str, field: str, name: Callable[[Any], str]) -> Rule:
    """Reject names ending in `-pooler`: `orders` and `orders-pooler` would both own the Service `orders-pooler-rw`."""
    return Rule(
        cel=f"!{cel}.endsWith('-pooler')",
        message="a cluster's name cannot end in -pooler, because it may clash with another cluster's objects: "
        "choose another name",
        field=field,
        broken=lambda part: name(part).endswith("-pooler"),
    )


def not_backup(cel: str, field: str, name: Callable[[Any], str]) -> Rule:
    """Reject names ending in `-backup`: `orders-backup` is the ServiceAccount of the Jobs of `orders`."""
    return Rule(
        cel=f"!{cel}.endsWith('-backup')",
        message="a cluster's name cannot end in -backup, because it may clash with another cluster's objects: "
        "choose another name",
        field=field,
        broken=lambda part: name(part).endswith("-backup"),
    )


_SHRINKING = f"with autoscaling.storage or a single instance: remove the former, and {NEEDS_REPLICA}"

CLUSTER_OBJECT: tuple[Rule, ...] = (
    Rule(
        cel=f"self.metadata.name.size() <= 40 && self.metadata.name.matches('{NAME}')",
        message="a cluster's name must have at most 40 characters of a-z, 0-9 and -, and start with a letter, "
        "because it is used in Service and Pod names: choose another name",
        field=".metadata.name",
        broken=lambda c: len(c.metadata.name) > 40 or not re.fullmatch(NAME, c.metadata.name),
    ),
    not_backup("self.metadata.name", ".metadata.name", lambda c: c.metadata.name),
    not_pooler("self.metadata.name", ".metadata.name", lambda c: c.metadata.name),
    Rule(
        cel=f"!has(self.spec.primary) || ({_is_instance('self.spec.primary')})",
        message="primary is not an instance of this cluster: name <cluster>-1 to <cluster>-<instances>, or remove it",
        field=".spec.primary",
        broken=lambda c: c.spec.primary is not None and c.spec.primary not in _instances(c),
    ),
    Rule(  # compares with the volumes, not the old spec, so that a failed expansion can be reverted
        cel="!has(self.status) || !has(self.status.volumeSize) ||"
        f" ({HAS_REPLICA_CEL} && !(has(self.spec.autoscaling) && has(self.spec.autoscaling.storage))) ||"
        " self.spec.storage.size == oldSelf.spec.storage.size ||"
        " !isQuantity(self.spec.storage.size) ||"
        " quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0",
        message=f"size cannot shrink {_SHRINKING}",
        message_cel="'size cannot shrink from ' + self.status.volumeSize + ' to ' + self.spec.storage.size +"
        f" ' {_SHRINKING}'",
        field=".spec.storage.size",
    ),
    Rule(
        cel="!has(self.spec.replication) || !has(self.spec.replication.priorities) ||"
        f" self.spec.replication.priorities.all(p, {_is_instance('p.instance')})",
        message="priorities name an instance that this cluster does not have: name <cluster>-1 to"
        " <cluster>-<instances>, or remove the entry",
        field=".spec.replication.priorities",
        broken=_stray_priority,
    ),
    Rule(
        cel="!has(self.spec.replication) || !has(self.spec.replication.delayed) ||"
        f" self.spec.replication.delayed.all(d, {_is_instance('d.instance')} &&"
        " (!has(self.spec.primary) || d.instance != self.spec.primary))",
        message="delayed names an instance that this cluster does not have, or the requested primary: name "
        "<cluster>-1 to <cluster>-<instances>, and not spec.primary",
        field=".spec.replication.delayed",
        broken=_stray_delayed,
    ),
    Rule(
        cel="!has(self.spec.replication) || !has(self.spec.replication.cascading) ||"
        f" self.spec.replication.cascading.all(c, {_is_instance('c.instance')} &&"
        " (!has(self.spec.primary) || c.instance != self.spec.primary) &&"
        f" (!has(c.upstream) || ({_is_instance('c.upstream')})))",
        message="cascading names an instance that this cluster does not have, or the requested primary: name "
        "<cluster>-1 to <cluster>-<instances>, and not spec.primary",
        field=".spec.replication.cascading",
        broken=_stray_cascading,
    ),
    LOCALE_IS_IMMUTABLE,
    *TOPOLOGY_OBJECT,
)

CLUSTER_SPEC: tuple[Rule, ...] = (
    *SQLITE_SPEC,
    *TOPOLOGY_SPEC,
    Rule(
        cel=f"{IS_SQLITE} || has(self.version)",
        message=f"Required value for PostgreSQL: {_KNOWN_VERSIONS}",
        field=".version",
        broken=lambda s: s.engine != "sqlite" and s.version is None,
    ),
    Rule(
        cel=f"{IS_SQLITE} || has(self.instances)",
        message="Required value for PostgreSQL: set instances to 1 for development, or to 3 for automatic failover",
        field=".instances",
        broken=lambda s: s.engine != "sqlite" and s.instances is None,
    ),
    Rule(
        cel="(has(self.engine) ? self.engine : 'postgresql') == (has(oldSelf.engine) ? oldSelf.engine : 'postgresql')",
        message="engine cannot change: create a new cluster and migrate the data",
        field=".engine",
    ),
    Rule(
        cel=f"!has(self.version) || string(self.version) in {_words(VERSIONS)}",
        message=f"version is not supported: {_KNOWN_VERSIONS}",
        message_cel=f"'version ' + string(self.version) + ' is not supported: {_KNOWN_VERSIONS}'",
        field=".version",
        broken=_version,
    ),
    Rule(
        cel="!has(self.replication) || !has(self.replication.sync) || !has(self.replication.sync.number) ||"
        " !has(self.instances) || self.replication.sync.number < self.instances",
        message="sync.number must be below instances, because only replicas can acknowledge a commit: lower "
        "sync.number or raise instances",
        field=".replication.sync.number",
        broken=_number_too_high,
    ),
    Rule(
        cel="!has(self.replication) || !has(self.replication.delayed) || self.replication.delayed.size() == 0 ||"
        " !has(self.instances) ||"
        " (has(self.replication.sync) && has(self.replication.sync.number) ? self.replication.sync.number : 0) +"
        " self.replication.delayed.size() < self.instances",
        message="too many instances are delayed: the primary needs sync.number replicas that are not, because "
        "delayed replicas acknowledge no commits and are never promoted; raise instances or delay fewer",
        field=".replication.delayed",
        broken=_too_many_delayed,
    ),
    Rule(
        cel="!has(self.replication) || !has(self.replication.cascading) || self.replication.cascading.size() == 0 ||"
        " !has(self.instances) ||"
        " (has(self.replication.sync) && has(self.replication.sync.number) ? self.replication.sync.number : 1) +"
        " (has(self.replication.delayed) ? self.replication.delayed.size() : 0) +"
        " self.replication.cascading.size() < self.instances",
        message="too many instances cascade: the primary needs sync.number replicas (at least one) that are neither "
        "cascading nor delayed, because those acknowledge no commits and are never promoted; raise instances "
        "or cascade fewer",
        field=".replication.cascading",
        broken=_too_many_cascading,
    ),
    Rule(
        cel="(has(self.bootstrap) && has(self.bootstrap.database) ? self.bootstrap.database : 'app') =="
        " (has(oldSelf.bootstrap) && has(oldSelf.bootstrap.database) ? oldSelf.bootstrap.database : 'app')",
        message="bootstrap.database cannot change, because the database was created with the cluster: put the old "
        "value back",
        field=".bootstrap",
    ),
    Rule(
        cel="(has(self.bootstrap) && has(self.bootstrap.owner) ? self.bootstrap.owner : 'app') =="
        " (has(oldSelf.bootstrap) && has(oldSelf.bootstrap.owner) ? oldSelf.bootstrap.owner : 'app')",
        message="bootstrap.owner cannot change, because the role was created with the cluster: put the old value back",
        field=".bootstrap",
    ),
    Rule(
        cel="!has(oldSelf.replica) || !oldSelf.replica.enabled || has(self.replica)",
        message="replica cannot be removed while it is enabled, because the cluster follows its source: set"
        " replica.enabled: false with a promotionToken first",
        field=".replica",
    ),
    *CLIENT_SPEC,
    *PARAMETERS,
)

_DATABASES = ("postgres", "template0", "template1", "pgbouncer")
"""Reserved databases. The last is the pooler's admin console."""
_ROLES = ("postgres", "public", "none", "current_user", "current_role", "session_user")
"""Reserved roles: the superuser, and names with a special meaning in SQL."""


def _is_taken(name: str | None, names: tuple[str, ...], *beginnings: str) -> bool:
    return name is not None and (name in names or name.startswith(beginnings))


BOOTSTRAP: tuple[Rule, ...] = (
    Rule(
        cel=f"!has(self.database) || !(self.database in {_words(_DATABASES)} ||"
        " self.database.startsWith('matriarch_restore_'))",
        message=f"database cannot be {', '.join(_DATABASES[:-1])} or {_DATABASES[-1]}, nor begin with "
        "matriarch_restore_, because these names are reserved: choose another name",
        field=".database",
        broken=lambda b: _is_taken(b.database, _DATABASES, "matriarch_restore_"),
    ),
    Rule(
        cel=f"!has(self.owner) || !(self.owner in {_words(_ROLES)} || self.owner.startsWith('pg_') ||"
        " self.owner.startsWith('matriarch_'))",
        message=f"owner cannot be {', '.join(_ROLES[:-1])} or {_ROLES[-1]}, nor begin with pg_ or matriarch_, because "
        "PostgreSQL and Matriarch reserve these names: choose another name",
        field=".owner",
        broken=lambda b: _is_taken(b.owner, _ROLES, "pg_", "matriarch_"),
    ),
)
