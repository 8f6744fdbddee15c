"""Give each member of a multi-primary or sharded cluster a copy of the parent's BackupSchedule.

The copies apply retention and run drills. The parent's schedule creates the Backups that tie theirs together,
and reports their combined results.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.api.backup.drill import ANNOTATION
from matriarch.api.backup.schedule import BackupSchedule
from matriarch.common.errors import Refused
from matriarch.common.text_limits import MAX_CONDITION_MESSAGE
from matriarch.controller.backup.context import BackupContext, is_pinned
from matriarch.controller.env import Env
from matriarch.controller.schedule.drill_status import kept_records
from matriarch.controller.settings import MANAGER
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import annotations_of, child_metadata, is_owned_by, status_of
from matriarch.decide.topology.backup import PHYSICAL_ONLY
from matriarch.decide.topology.schedule import (
    SCHEDULE_OF,
    drill_record,
    drill_state,
    member_schedule_spec,
    retention_state,
)
from matriarch.kube.client import Object
from matriarch.resources.members import members

PARENT_REQUEST = "matriarch.dev/parent-drill"  # on a copy: the last request for a drill that it was given
MAX_NAME = 44  # a copy's name adds up to four characters
POLL = 30.0  # seconds; a new member triggers no event for the schedule


def refusal(schedule: BackupSchedule) -> str:
    if schedule.spec.method == "logical" or schedule.spec.format is not None:
        return PHYSICAL_ONLY
    if len(schedule.metadata.name) > MAX_NAME:
        return f"The name of this cluster's schedule has at most {MAX_NAME} characters: choose a shorter one."
    return ""


async def write_copies(schedule: Object, cluster: Object | None, env: Env) -> None:
    """Create, update and delete the copies. Raises Refused if another schedule has the name of one."""
    name = schedule["metadata"]["name"]
    namespace = schedule["metadata"]["namespace"]
    request = annotations_of(schedule).get(ANNOTATION) or None
    existing = {
        found["metadata"]["name"]: found
        for found in await env.kube.list("BackupSchedule", namespace, {SCHEDULE_OF: name})
        if is_owned_by(found, schedule["metadata"]["uid"])
    }
    for member in members(cluster or {}):
        copy = f"{name}-{member['name']}"
        spec = member_schedule_spec(schedule["spec"], cluster or {}, member)
        found = existing.pop(copy, None)
        if found is None and await env.kube.get("BackupSchedule", namespace, copy) is not None:
            raise Refused(f"This schedule needs the name {copy} for a member: rename one of the two schedules.")
        notes = annotations_of(found)
        if found is None or found["spec"] != spec or notes.get(PARENT_REQUEST) != request:
            metadata = child_metadata(schedule, copy, {SCHEDULE_OF: name}, controller=False)
            if request:  # a new member has no backup yet, so an earlier request is not for it
                is_new = found is not None and (notes.get(PARENT_REQUEST) != request or ANNOTATION in notes)
                metadata["annotations"] = {PARENT_REQUEST: request} | ({ANNOTATION: request} if is_new else {})
            await env.kube.apply({"kind": "BackupSchedule", "metadata": metadata, "spec": spec}, manager=MANAGER)
    for copy, found in existing.items():
        await env.kube.delete("BackupSchedule", namespace, copy, uid=found["metadata"]["uid"])


@dataclass(frozen=True, slots=True)
class MembersReport:
    drill: Object
    """The status fields `drill`, `lastDrill` and `drills`."""
    conditions: tuple[Condition, ...]
    retention: Object


async def read_copies(schedule: Object, context: BackupContext, env: Env) -> MembersReport:
    """Combine the results of the members that hold data."""
    holders = {m["cluster"] for m in members(context.cluster_object or {}) if m["state"] != "Joining"}
    schedules = await env.kube.list("BackupSchedule", context.namespace, {SCHEDULE_OF: schedule["metadata"]["name"]})
    copies = {c["metadata"]["name"]: status_of(c) for c in schedules if c["spec"]["cluster"] in holders}
    records = list(schedule.get("status", {}).get("drills") or ())
    if (record := drill_record(copies)) is not None and records[:1] != [record]:
        records = kept_records([record, *records])
    fields = {"drill": drill_state(copies), "lastDrill": records and records[0], "drills": records}
    restorable = [
        Condition(ConditionType.RESTORABLE, c["status"], c["reason"], f"{name}: {c['message']}"[:MAX_CONDITION_MESSAGE])
        for name, status in copies.items()
        for c in status.get("conditions") or ()
        if c["type"] == "Restorable"
    ]
    worst = sorted(restorable, key=lambda c: ["False", "Unknown", "True"].index(c.status))[:1]
    if worst and worst[0].status == "True" and len(restorable) < len(copies):
        worst = [Condition(ConditionType.RESTORABLE, "Unknown", "NotDrilled", "Not every member has been drilled yet.")]
    return MembersReport({key: value for key, value in fields.items() if value}, tuple(worst), retention_state(copies))


async def expired_backups(schedule: str, context: BackupContext, env: Env) -> list[str]:
    """Return the parent's Backups of which the members' retention has deleted a part. The newest one stays."""
    good = [b for b in context.records if b.schedule == schedule and b.is_good]
    older = [b for b in good[:-1] if not is_pinned(b.resource)]
    if not older:
        return []
    listed = await env.kube.list("Backup", context.namespace, keep=lambda b: {"name": b["metadata"]["name"]})
    existing = {backup["name"] for backup in listed}
    return [b.name for b in older if any(m["backup"] not in existing for m in b.status.get("members", ()))]
