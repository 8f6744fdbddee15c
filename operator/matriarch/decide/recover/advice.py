"""What remains for the user after a restore into a new cluster. Pure."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.recover.steps import Action, Plan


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


def after_stop(plan: Plan, finished: int, *, has_failed: bool) -> list[str]:
    """`finished` is the number of steps that are done. A failed plan cannot be continued."""
    if not has_failed:
        advice = ["Run the same command again to continue."]
    elif plan.steps[finished].action is Action.RESTORE and plan.steps[0].action is Action.KEEP_BACKUPS:
        advice = [
            "Run the command again. If the bucket has versions, add --as-of with a time before it was changed.",
            "To read them with other credentials, or another store, add --restore-file.",
            f"If the cluster {plan.serving_cluster} was created, delete it, or choose another name with --as.",
        ]
    else:
        advice = ["Remove the cause, and run the command again for a new plan."]
    for step in plan.steps[:finished]:
        if step.action is Action.ISOLATE:
            advice.append(
                f"{step.subject} still rejects all clients. docs/backup/emergencies.md shows how to undo that."
            )
    return advice


def for_restored_sqlite(plan: Plan) -> Plan:
    """Correct the advice of a plan that had only --restore-file, which does not name the engine."""
    if plan.follow_up != after_copy(plan.serving_cluster, sqlite=False, inherits_spec=False):
        return plan
    return replace(plan, follow_up=after_copy(plan.serving_cluster, sqlite=True, inherits_spec=False))
