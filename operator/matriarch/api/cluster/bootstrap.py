"""The spec and status of a new cluster that starts from the backups of an earlier one with the same name."""

from __future__ import annotations

from typing import Annotated, Any, ClassVar, Literal

from pydantic import Field
from pydantic.alias_generators import to_camel

from matriarch.api.cluster.postgresql import Bootstrap
from matriarch.api.cluster.sqlite import IS_SQLITE
from matriarch.api.cluster.topology import MODES
from matriarch.api.cluster.topology_rules import HAS_MEMBERS
from matriarch.api.model import Model, Rule


class ClusterBootstrap(Bootstrap):
    """Initial data. The database, owner and locale are immutable."""

    from_store: Literal["IfPresent", "Required", "Never"] | None = None
    """Restores a new cluster to the latest point that an earlier one with the same name and namespace left in its
    stores. If there is none, the default `IfPresent` starts empty and `Required` waits. `Never` starts empty without
    looking. SQLite, multi-primary and sharded clusters accept only `Never`, and otherwise wait for a Restore if there
    is an earlier cluster. Ignored once the cluster has volumes.
    """
    from_folder: Annotated[str, Field(max_length=128, pattern=r"^[-a-z0-9]+/[-a-z0-9]+-[0-9]+$")] | None = None
    """Chooses among several candidates, such as `prod/orders-7412345678901234567`. It applies once: after another
    loss, the restored cluster's own backups are used.
    """

    rules: ClassVar[tuple[Rule, ...]] = (
        *Bootstrap.rules,
        Rule(
            cel="!has(self.fromFolder) || !has(self.fromStore) || self.fromStore != 'Never'",
            message="fromFolder contradicts fromStore Never: remove one of them",
            field=".fromFolder",
            broken=lambda b: b.from_folder is not None and b.from_store == "Never",
        ),
    )


def _asks_for_restore(spec: Any) -> bool:
    bootstrap = spec.bootstrap or ClusterBootstrap()
    return bootstrap.from_folder is not None or bootstrap.from_store not in (None, "Never")


def _has_database_settings(spec: Any) -> bool:
    return any(getattr(spec.bootstrap, name, None) is not None for name in Bootstrap.model_fields)


_ASKS_FOR_RESTORE = (
    "(has(self.bootstrap) && (has(self.bootstrap.fromFolder) ||"
    " (has(self.bootstrap.fromStore) && self.bootstrap.fromStore != 'Never')))"
)
_HAS_DATABASE_SETTINGS = " || ".join(f"has(self.bootstrap.{to_camel(name)})" for name in Bootstrap.model_fields)

BOOTSTRAP_SPEC: tuple[Rule, ...] = (
    Rule(
        cel=f"!{_ASKS_FOR_RESTORE} || (has(self.backup) && size(self.backup.stores) > 0)",
        message="bootstrap.fromStore reads the cluster's own stores: set backup.stores",
        field=".bootstrap.fromStore",
        broken=lambda s: _asks_for_restore(s) and not (s.backup and s.backup.stores),
    ),
    Rule(
        cel=f"!({HAS_MEMBERS} && {_ASKS_FOR_RESTORE})",
        message="bootstrap.fromStore does not apply to a multi-primary or sharded cluster, because its members are "
        "restored together, by a Restore: remove it, or set it to Never",
        field=".bootstrap.fromStore",
        broken=lambda s: _asks_for_restore(s) and s.replication is not None and s.replication.mode in MODES,
    ),
    Rule(
        cel=f"!{IS_SQLITE} || !has(self.bootstrap) || !({_ASKS_FOR_RESTORE} || {_HAS_DATABASE_SETTINGS})",
        message="bootstrap does not apply to engine sqlite, because SQLite has no roles or database names, and is "
        "restored by a Restore: remove it, or set only fromStore to Never",
        field=".bootstrap",
        broken=lambda s: s.engine == "sqlite" and (_asks_for_restore(s) or _has_database_settings(s)),
    ),
)


class BootstrapStatus(Model):
    """Where the initial data came from."""

    phase: Annotated[str, Field(max_length=16)]
    """Searching, then Empty, or Restoring, BackingUp and Restored. For a logical Restore: Restoring, then Loaded."""
    store: str | None = None
    folder: str | None = None
    """The predecessor's folder."""
    method: str | None = None
    restore: str | None = None
    """The Restore that provides the data."""
    restore_uid: str | None = None
    message: Annotated[str, Field(max_length=2048)] | None = None
    not_restored: str | None = None
    """Later writes that the stores show, and that the cluster lacks."""
