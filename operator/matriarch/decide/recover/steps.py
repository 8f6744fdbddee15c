"""A recovery plan and its steps. Plans are stored as JSON, so that a second run can continue them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any

from matriarch.decide.restore.latest import asks_for_latest


class Action(StrEnum):
    KEEP_BACKUPS = "keep-backups"
    SAVE_EVIDENCE = "save-evidence"
    ISOLATE = "isolate"
    RESTORE = "restore"
    VERIFY = "verify"
    REPLACE_PASSWORDS = "replace-passwords"
    ADMIT_CLIENTS = "admit-clients"
    HIBERNATE = "hibernate"
    SWITCH_OVER = "switch-over"
    AWAIT_PRIMARY = "await-primary"
    FORCE_PROMOTION = "force-promotion"
    RECLONE = "re-clone"
    AWAIT_READY = "await-ready"
    PROMOTE_SITE = "promote-site"
    FENCE_SITE = "fence-site"
    SHARE_PASSWORD = "share-password"  # noqa: S105 - the name of a step
    DEMOTE_SITE = "demote-site"
    PROMOTE_WITH_TOKEN = "promote-with-token"  # noqa: S105
    ROUTE_CLIENTS = "route-clients"
    AWAIT_FOLLOWING = "await-following"


_DESCRIPTIONS = {
    Action.KEEP_BACKUPS: "Suspend the schedules and retention of {0}, and pin its backups.",
    Action.SAVE_EVIDENCE: "Save the logs and sessions of {0} on this machine, and retain its volumes.",
    Action.ISOLATE: "Isolate {0}: reject all clients, end their sessions, and add a NetworkPolicy.",
    Action.RESTORE: "Restore {origin} {destination} {0}.",
    Action.VERIFY: "Check all tables and B-tree indexes on the primary of {0}.",
    Action.REPLACE_PASSWORDS: "Replace the password of every role in {0}, which has its own CA and certificates.",
    Action.ADMIT_CLIENTS: "Admit clients to {0}.",
    Action.HIBERNATE: "Stop the instances of {0}, and keep their volumes as evidence.",
    Action.SWITCH_OVER: "Switch over from {0} to a replica.",
    Action.AWAIT_PRIMARY: "Wait until {0} accepts writes.",
    Action.FORCE_PROMOTION: "Force the promotion of {0}. Writes that it has not received are lost.",
    Action.RECLONE: "Delete the volume and the Pod of {0}, so that it is re-cloned from the primary.",
    Action.AWAIT_READY: "Wait until all instances of {0} are ready.",
    Action.PROMOTE_SITE: "Force the promotion of the replica cluster {0}. Writes that it has not received are lost.",
    Action.FENCE_SITE: "Request the demotion of {0} at the first site, so that it steps down if it returns.",
    Action.SHARE_PASSWORD: "Copy the generated passwords of all roles from the first site to {0}.",
    Action.DEMOTE_SITE: "Demote {0} at the first site. Writes stop.",
    Action.PROMOTE_WITH_TOKEN: "Promote {0} when it has replayed the last write.",
    Action.ROUTE_CLIENTS: "Point the clients' stable names at {0}.",
    Action.AWAIT_FOLLOWING: "Wait until {0} at the first site follows the new primary.",
}
SPLIT_BRAIN = "Make sure that {0} has stopped. If it is only unreachable, whatever clients write to it is lost."


@dataclass(frozen=True, slots=True)
class RecoveryStep:
    action: Action
    subject: str
    """The cluster or the instance that the step acts on."""
    details: Mapping[str, Any] = field(default_factory=dict)

    def describe(self) -> str:
        words = _describe_restore(self.details["spec"]) if self.action is Action.RESTORE else {}
        return _DESCRIPTIONS[self.action].format(self.subject, **words)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    findings: tuple[str, ...]
    steps: tuple[RecoveryStep, ...]
    serving_cluster: str
    """The cluster that clients use afterwards."""
    since: datetime
    """The start of the outage if it is known, otherwise the time of the diagnosis."""
    warnings: tuple[str, ...] = ()
    """What to consider before confirming."""
    follow_up: tuple[str, ...] = ()
    """What remains for the user afterwards."""
    rto_objective: int | None = None
    rpo_objective: int | None = None


def _describe_restore(spec: Mapping[str, Any]) -> dict[str, str]:
    source = spec["source"]
    if "backup" in source:
        origin = f"Backup {source['backup']['name']}"
    elif "schedule" in source:
        origin = f"a stored backup of BackupSchedule {source['schedule']['name']}"
    else:
        origin = "the latest data in the store" if asks_for_latest(spec) else "a backup from the store"
        if "asOf" in source["store"]:
            origin += f" as it was at {source['store']['asOf']}"
    for kind, value in (spec.get("recoveryTarget") or {}).items():
        if value != "immediate":
            origin += " and all archived changes" if kind == "to" else f" and the changes up to {value}"
    return {"origin": origin, "destination": "over the data of" if "inPlace" in spec else "into the new cluster"}
