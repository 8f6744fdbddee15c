"""The validation rules of a multi-primary or sharded DatabaseCluster."""

from __future__ import annotations

from typing import Any

from pydantic.alias_generators import to_snake

from matriarch.api.cluster.topology import MODES
from matriarch.api.model import Rule
from matriarch.common.topology_limits import MAX_NAME, UNSUPPORTED, UNTESTED_VERSIONS


def _is(mode: str | None, spec: str = "self") -> str:
    """Return CEL that tests for one of the two modes, or with None for either."""
    words = ", ".join(f"'{word}'" for word, usual in MODES.items() if mode in (None, usual))
    return f"(has({spec}.replication) && has({spec}.replication.mode) && {spec}.replication.mode in [{words}])"


def _has(path: str, spec: str = "self") -> str:
    parts = path.split(".")
    return " && ".join(f"has({spec}.{'.'.join(parts[: n + 1])})" for n in range(len(parts)))


def _or_default(path: str, default: str, spec: str = "self") -> str:
    return f"({_has(path, spec)} ? {spec}.{path} : {default})"


def _value(spec: Any, path: str) -> Any:
    for part in path.split("."):
        spec = getattr(spec, to_snake(part), None)
    return spec


def _mode(spec: Any) -> str | None:
    return MODES.get(_value(spec, "replication.mode"))


def _refuse(path: str, reason: str) -> Rule:
    return Rule(
        cel=f"!({_is(None)} && {_has(path)})",
        message=f"{path} does not apply to a multi-primary or sharded cluster, because {reason}: remove it",
        field=f".{path}",
        broken=lambda spec: _mode(spec) is not None and _value(spec, path) is not None,
    )


def _needs_mode(path: str, mode: str) -> Rule:
    return Rule(
        cel=f"!({_has(path)}) || {_is(mode)}",
        message=f"{path} applies only to its own mode: set replication.mode to {mode}, or remove it",
        field=f".{path}",
        broken=lambda spec: _value(spec, path) is not None and _mode(spec) != mode,
    )


HAS_MEMBERS = _is(None)
"""CEL for a rule on the cluster's spec."""
_BUCKETS = "replication.sharded.buckets"
_SHARDS = "replication.sharded.shards"
_ENGINE = "replication.sharded.engine"
_UNLISTED = "replication.sharded.unlistedTables"
_REFERENCE_TABLES = "replication.sharded.referenceTables"

TOPOLOGY_SPEC: tuple[Rule, ...] = (
    Rule(
        cel=f"!{_is('multi-primary')} || has(self.image) || !has(self.version) || "
        f"!(string(self.version) in {UNTESTED_VERSIONS})",
        message=f'multi-primary is not supported on PostgreSQL {", ".join(UNTESTED_VERSIONS)}: use version "17"',
        field=".version",
        broken=lambda spec: _mode(spec) == "multi-primary" and not spec.image and spec.version in UNTESTED_VERSIONS,
    ),
    *(_refuse(path, why) for path, why in UNSUPPORTED.items()),
    _needs_mode("replication.multiPrimary", "multi-primary"),
    _needs_mode("replication.sharded", "sharded"),
    Rule(
        cel=f"!{_is(None)} || {_or_default('replication.sync.mode', repr('quorum'))} != 'async'",
        message="sync.mode async does not apply to a multi-primary or sharded cluster, because a failover could undo "
        "changes that other members have seen: remove it",
        field=".replication.sync.mode",
        broken=lambda spec: _mode(spec) is not None and _value(spec, "replication.sync.mode") == "async",
    ),
    Rule(
        cel=f"{_or_default(_SHARDS, '2')} <= {_or_default(_BUCKETS, '12')}",
        message="shards (default 2) must not exceed buckets (default 12), because every shard needs a bucket",
        field=".replication.sharded",
        broken=lambda spec: (_value(spec, _SHARDS) or 2) > (_value(spec, _BUCKETS) or 12),
    ),
    Rule(
        cel=f"{_or_default(_BUCKETS, '12')} == {_or_default(_BUCKETS, '12', 'oldSelf')}",
        message="buckets cannot change, because every row is placed by it: put the old value back",
        field=".replication.sharded",
    ),
    Rule(
        cel=" == ".join(_or_default(_UNLISTED, "'reference'", spec) for spec in ("self", "oldSelf")),
        message="unlistedTables cannot change: put the old value back, or create a new cluster and move the data",
        field=".replication.sharded",
    ),
    Rule(
        cel=f"{_or_default(_ENGINE, repr('citus'))} != 'fdw' || !({_has(_REFERENCE_TABLES)})",
        message="referenceTables needs the engine citus, because fdw copies no table to the shards: remove it",
        field=".replication.sharded",
        broken=lambda spec: _value(spec, _ENGINE) == "fdw" and _value(spec, _REFERENCE_TABLES) is not None,
    ),
    Rule(
        cel=" && ".join(f"{_is(mode)} == {_is(mode, 'oldSelf')}" for mode in ("multi-primary", "sharded")),
        message="replication.mode cannot change: create a new cluster and move the data (`matriarch topology plan`)",
        field=".replication",
    ),
    Rule(
        cel=f"!{_is(None)} || !has(self.version) || !has(oldSelf.version) || int(self.version) == int(oldSelf.version)",
        message="version cannot change in a multi-primary or sharded cluster: create a new cluster and move the data",
        field=".version",
    ),
)

TOPOLOGY_OBJECT: tuple[Rule, ...] = (
    Rule(
        cel=f"!{_is(None, 'self.spec')} || self.metadata.name.size() <= {MAX_NAME}",
        message=f"the name of a multi-primary or sharded cluster has at most {MAX_NAME} characters, because its "
        "members' names are longer: choose a shorter name",
        field=".spec.replication",
        broken=lambda cluster: _mode(cluster.spec) is not None and len(cluster.metadata.name) > MAX_NAME,
    ),
)
