"""What remains for the user after a restore into a new cluster. Pure."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.recover.steps import Plan


def after_copy(copy: str, *, sqlite: bool, inherits_spec: bool) -> tuple[str, ...]:
    """`inherits_spec` is False if the original cluster is gone, so that the copy has only the defaults."""
    clients: tuple[str, ...]
    if sqlite:
        # Every SQLite cluster's Secret has the same path, so only the volume decides which file is written.
        clients = (
            f"In the application's Pod template, set claimName: {copy}-1. Until then, it writes to the old file.",
            f"Set matriarch.dev/sqlite: {copy} in that template's labels and in its podAffinity.",
            f"Take DATABASE_URL from the Secret {copy}-app, and start the application.",
        )
        lacking = "backup stores and BackupSchedules"
    else:
        clients = (f"Point the clients at {copy}, with the Secret {copy}-app, and restart them.",)
        lacking = "replicas, backup stores and BackupSchedules"
    backups = f"Give {copy} {'its own BackupSchedules' if inherits_spec else lacking}, and take a backup."
    # The old Migration would stop the application, change the old database, and report the release as complete.
    releases = (
        f"The application's Migrations and MaintenanceSchedules need cluster: {copy}. "
        "That field cannot change, so replace those that name another cluster."
    )
    return *clients, backups, releases


def for_restored_sqlite(plan: Plan) -> Plan:
    """Correct the advice of a plan that had only --restore-file, which does not name the engine."""
    if plan.follow_up != after_copy(plan.serving_cluster, sqlite=False, inherits_spec=False):
        return plan
    return replace(plan, follow_up=after_copy(plan.serving_cluster, sqlite=True, inherits_spec=False))
