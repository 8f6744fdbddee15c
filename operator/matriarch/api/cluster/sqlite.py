"""The validation rules and the status of a DatabaseCluster with `engine: sqlite`."""

from __future__ import annotations

from typing import Any

from pydantic.alias_generators import to_snake

from matriarch.api.model import Int64, Model, Rule, Time

IS_SQLITE = "(has(self.engine) && self.engine == 'sqlite')"
"""CEL for a rule on the cluster's spec."""

_ONE_FILE = "a SQLite database is one file on one volume"
_NO_SERVER = "SQLite has no server"
_BESIDE_APPLICATION = "its Pod runs on the application's node"
_POSTGRESQL_ONLY = {
    "version": "the operator's image sets the SQLite version",
    "upgradeRehearsal": "the operator's image sets the SQLite version",
    "instances": _ONE_FILE,
    "primary": _ONE_FILE,
    "failover": _ONE_FILE,
    "replica": _ONE_FILE,
    "replication.mode": _ONE_FILE,
    "replication.sync": _ONE_FILE,
    "replication.priorities": _ONE_FILE,
    "replication.delayed": _ONE_FILE,
    "replication.cascading": _ONE_FILE,
    "replication.reads": _ONE_FILE,
    "replication.replicaClusterWalHours": _ONE_FILE,
    "scheduling.spread": _ONE_FILE,
    "scheduling.podAffinity": _BESIDE_APPLICATION,
    "scheduling.podAntiAffinity": _BESIDE_APPLICATION,
    "disruptionBudget": _ONE_FILE,
    "parameters": "each connection sets its own pragmas",
    "pgHba": _NO_SERVER,
    "tls": _NO_SERVER,
    "monitoring.queries": "custom metrics are read from a PostgreSQL server",
    "superuserAccess": "SQLite has no roles",
    "passwords": "SQLite has no roles",
    "pooler": _NO_SERVER,
    "services": _NO_SERVER,
}
"""The spec fields that SQLite refuses, each with the reason."""


def _refuse(path: str, reason: str) -> Rule:
    parts = path.split(".")
    spec_cel = "dyn(self)" if path == "parameters" else "self"  # see PARAMETERS in postgresql_rules.py
    is_set = " && ".join(f"has({spec_cel}.{'.'.join(parts[: n + 1])})" for n in range(len(parts)))

    def broken(spec: Any) -> bool:
        value = spec
        for part in parts:
            value = getattr(value, to_snake(part), None)
        return spec.engine == "sqlite" and value is not None

    return Rule(
        cel=f"!({IS_SQLITE} && {is_set})",
        message=f"{path} does not apply to engine sqlite, because {reason}: remove it",
        field=f".{path}",
        broken=broken,
    )


SQLITE_SPEC: tuple[Rule, ...] = (
    *(_refuse(path, why) for path, why in _POSTGRESQL_ONLY.items()),
    Rule(
        cel=f"!{IS_SQLITE} || !has(self.backup) || !has(self.backup.walArchive)"
        " || (has(self.backup.walArchive.enabled) && !self.backup.walArchive.enabled)",
        message="backup.walArchive does not apply to engine sqlite, because it archives PostgreSQL's WAL: remove it",
        field=".backup.walArchive",
        broken=lambda s: (
            s.engine == "sqlite"
            and s.backup is not None
            and s.backup.wal_archive is not None
            and s.backup.wal_archive.enabled is not False
        ),
    ),
    Rule(
        cel=f"{IS_SQLITE} || !has(self.backup) || !has(self.backup.shipping)",
        message="backup.shipping applies only to engine sqlite: for PostgreSQL, use backup.walArchive",
        field=".backup.shipping",
        broken=lambda s: s.engine != "sqlite" and s.backup is not None and s.backup.shipping is not None,
    ),
)


class ShippingStatus(Model):
    """Continuous shipping; see also the condition `Shipping`."""

    store: str | None = None
    location: str | None = None
    """The cluster's folder. The changes are in its subfolder `pages` or `litestream`."""
    encrypted: bool | None = None
    """Always false with Litestream."""
    recovery_window_days: int | None = None
    shipped_until: Time | None = None
    """Every commit before this time is in the store."""


class SqliteStatus(Model):
    """The SQLite file and its volume."""

    claim_name: str | None = None
    """The PersistentVolumeClaim that the application mounts."""
    mount_path: str | None = None
    """Where the application must mount it for `DATABASE_URL` to be valid."""
    version: str | None = None
    """The SQLite version that checks and backs up the file."""
    size_bytes: Int64 | None = None
    """Size of the database file and its WAL."""
    free_bytes: Int64 | None = None
    """Free space on the volume."""
    checked_at: Time | None = None
    """End of the last integrity check."""
    ships_by_default: bool | None = None
    """Set for a cluster that was created by release 0.8 or later. See `spec.backup.shipping`."""
    shipping: ShippingStatus | None = None
