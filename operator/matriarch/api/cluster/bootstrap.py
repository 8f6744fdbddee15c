"""The spec and status of a new cluster that starts from the backups of an earlier one with the same name."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.cluster.postgresql import Bootstrap
from matriarch.api.model import Model, Rule


class ClusterBootstrap(Bootstrap):
    """Initial data. The database, owner and locale are immutable."""

    from_store: Literal["IfPresent", "Required"] | None = None
    """Restores a new cluster to the latest point that an earlier one with the same name and namespace left in its
    stores. If there is none, `IfPresent` starts empty and `Required` waits. Ignored once the cluster has volumes.
    """
    from_folder: Annotated[str, Field(max_length=128, pattern=r"^[-a-z0-9]+/[-a-z0-9]+-[0-9]+$")] | None = None
    """Chooses among several candidates, such as `prod/orders-7412345678901234567`. It applies once: after another
    loss, the restored cluster's own backups are used.
    """

    rules: ClassVar[tuple[Rule, ...]] = (
        *Bootstrap.rules,
        Rule(
            cel="!has(self.fromFolder) || has(self.fromStore)",
            message="fromFolder needs fromStore: set it to Required or IfPresent",
            field=".fromFolder",
            broken=lambda b: b.from_folder is not None and b.from_store is None,
        ),
    )


FROM_STORE_NEEDS_STORE = Rule(
    cel="!has(self.bootstrap) || !has(self.bootstrap.fromStore) || (has(self.backup) && size(self.backup.stores) > 0)",
    message="bootstrap.fromStore reads the cluster's own stores: set backup.stores",
    field=".bootstrap.fromStore",
    broken=lambda s: bool(s.bootstrap and s.bootstrap.from_store) and not (s.backup and s.backup.stores),
)


class BootstrapStatus(Model):
    """Where the initial data came from."""

    phase: Annotated[str, Field(max_length=16)]
    """With `fromStore`: Searching, then Empty, or Restoring, BackingUp and Restored. Without it: NotRequested."""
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
