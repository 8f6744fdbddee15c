"""Describe the database of `matriarch serve` with the conditions that a DatabaseCluster would have. Pure."""

from __future__ import annotations

from matriarch.cli.serve.database import Database, Probe
from matriarch.cli.serve.responses import NAMESPACE
from matriarch.common.errors import MatriarchError
from matriarch.web import health, models

_NO_STORAGE: models.Storage = {"volumeBytes": None, "databaseBytes": None, "freeBytes": None}
_CLOSED_BY_IMPORT = (
    "An import has closed this database, so it rejects writes. Use the URL of the import's other side. To use this "
    "one on its own, run: SET default_transaction_read_only = off; and then CALL matriarch_import.reopen();"
)


def overview(name: str, database: Database, result: Probe | MatriarchError, backups: models.Health) -> models.Overview:
    """`result` is the outcome of the latest probe."""
    if isinstance(result, Probe):
        probe = result
        available = _condition("Available", "Responding", f"{database.address} responds.", ok=True)
    else:
        reason = getattr(result, "reason", "Unavailable")
        probe = Probe("", [], _NO_STORAGE)
        available = _condition("Available", reason, str(result), ok=False)
    backed_up = _condition(
        "BackupHealthy", backups["conditions"][0]["reason"], backups["message"], ok=backups["healthy"]
    )
    conditions = [available, backed_up]
    if probe.closed_by_import:
        conditions.append(_condition("Ready", "ClosedByImport", _CLOSED_BY_IMPORT, ok=False))
    state, message = health.assess(conditions)
    primary = probe.nodes[0]["name"] if probe.nodes else None
    return {
        "summary": {
            "name": name,
            "namespace": NAMESPACE,
            "engine": database.engine,
            "version": probe.version or None,
            "health": state,
            "phase": "Ready" if probe.nodes else "Unavailable",
            "message": message,
            "primary": primary,
            "instances": len(probe.nodes) or 1,
            "readyInstances": sum(node["ready"] for node in probe.nodes),
            "maxLagSeconds": max(
                (lag for node in probe.nodes if (lag := node["lagSeconds"]) is not None), default=None
            ),
            "backupsHealthy": backups["healthy"],
            "lastBackupAt": backups["lastSuccess"]["at"] if backups["lastSuccess"] else None,
            "created": None,
        },
        "conditions": conditions,
        "replication": {
            "cluster": name,
            "namespace": NAMESPACE,
            "mode": probe.mode,
            "primary": primary,
            "nodes": probe.nodes,
            "lastFailoverAt": None,
            "topology": None,
            "switchover": None,
            "reportedAt": None,
        },
        "storage": probe.storage,
        "endpoints": {"write": database.address},
        "connection": None,
    }


def _condition(kind: str, reason: str, message: str, *, ok: bool) -> models.Condition:
    return {"type": kind, "status": str(ok), "reason": reason, "message": message, "since": None, "problem": not ok}
