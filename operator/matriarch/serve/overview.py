"""Convert the state of the database of `matriarch serve` into its overview and its backup health. Pure."""

from __future__ import annotations

from datetime import datetime

from matriarch.decide.conditions import Condition
from matriarch.decide.health.rules import rule_for
from matriarch.local.configuration import BackupPolicy
from matriarch.serve.backups import SCHEDULE
from matriarch.serve.database import Database, Probe
from matriarch.serve.health import LocalState
from matriarch.serve.responses import NAMESPACE, finished
from matriarch.web import health, models
from matriarch.web.responses import occurrence, timestamp

_NO_STORAGE: models.Storage = {"volumeBytes": None, "databaseBytes": None, "freeBytes": None}


def overview(name: str, database: Database, state: LocalState) -> models.Overview:
    probe = state.probe or Probe("", [], _NO_STORAGE)
    conditions = [_condition(condition) for condition in state.conditions]
    overall, message = health.overall_health(conditions, state.assessment)
    primary = probe.nodes[0]["name"] if probe.nodes else None
    newest = max((finished(store.contents.good[0]) for store in state.stores if store.contents.good), default=None)
    return {
        "assessment": state.assessment,
        "summary": {
            "name": name,
            "namespace": NAMESPACE,
            "engine": database.engine,
            "version": probe.version or None,
            "health": overall,
            "phase": "Unavailable" if overall == "unavailable" else "Ready",
            "message": message,
            "primary": primary,
            "instances": len(probe.nodes) or 1,
            "readyInstances": sum(node["ready"] for node in probe.nodes),
            "maxLagSeconds": max(
                (lag for node in probe.nodes if (lag := node["lagSeconds"]) is not None), default=None
            ),
            "backupsHealthy": not health.backup_faults(state.assessment),
            "lastBackupAt": newest,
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


def backup_health(name: str, state: LocalState, policy: BackupPolicy, now: datetime) -> models.Health:
    store = state.worst_store
    conditions = [condition for condition in state.conditions if condition.type in health.BACKUP_TYPES]
    faults = health.backup_faults(state.assessment)

    newest = next(iter(store.contents.good), None)
    success = occurrence(finished(newest), now) if newest else None
    failed_at = store.failed_at
    next_run = policy.next_run(now)
    return {
        "assessment": state.assessment,
        "healthy": not faults,
        "message": " ".join(faults) or conditions[0].message,
        "cluster": name,
        "namespace": NAMESPACE,
        "lastSuccess": {**success, "backupId": newest.body.file} if success and newest else None,
        "lastFailure": occurrence(timestamp(failed_at), now) if failed_at else None,
        "nextRun": {"at": timestamp(next_run), "schedule": SCHEDULE} if next_run else None,
        "walArchive": None,
        "conditions": [
            {"type": entry.type, "status": entry.status, "reason": entry.reason, "message": entry.message}
            for entry in conditions
        ],
    }


def _condition(condition: Condition) -> models.Condition:
    return {
        "type": str(condition.type),
        "status": condition.status,
        "reason": condition.reason,
        "message": condition.message,
        "since": None,
        "problem": rule_for(condition.type, condition.status, condition.reason) is not None,
    }
