"""Derive the members' schedules from the parent's, and sum up their drills and retention. Pure.

`copies` has the status of each member's BackupSchedule by its name.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.objects import without_none
from matriarch.decide.topology.members import COORDINATOR

Status = Mapping[str, Any]

SCHEDULE_OF = "matriarch.dev/parent-schedule"
_SLOWEST = ("downloadSeconds", "replaySeconds", "checkSeconds", "rtoSeconds", "rpoSeconds")


def member_schedule_spec(spec: Mapping[str, Any], cluster: Mapping[str, Any], member: Status) -> dict[str, Any]:
    """Return the spec of a member's copy. A shard that lacks the unlisted tables cannot run the drill's queries."""
    copy = {**spec, "cluster": member["cluster"], "method": "physical"}
    sharded = cluster["spec"]["replication"].get("sharded", {})
    if "drill" in spec and sharded.get("unlistedTables") == "coordinator" and member["name"] != COORDINATOR:
        copy["drill"] = {field: value for field, value in spec["drill"].items() if field != "queries"}
    return copy


def drill_state(copies: Mapping[str, Status]) -> dict[str, Any]:
    """Return `status.drill`. A request is handled once every member has handled it."""
    states = [copy.get("drill") or {} for copy in copies.values()]
    handled = {state.get("handled") for state in states}
    fields = {
        "handled": handled.pop() if len(handled) == 1 else None,
        "active": next((state["active"] for state in states if "active" in state), None),
        "nextRun": min((state["nextRun"] for state in states if "nextRun" in state), default=None),
        "lastRun": max((state["lastRun"] for state in states if "lastRun" in state), default=None),
    }
    return without_none(fields)


def drill_record(copies: Mapping[str, Status]) -> dict[str, Any] | None:
    """Return the result of the members' latest drills, or None while it is incomplete. One failure fails the whole."""
    records = {name: copy["lastDrill"] for name, copy in copies.items() if "lastDrill" in copy}
    for name, record in records.items():
        if record["result"] != "Passed":
            return {**record, "message": f"{name}: {record.get('message', '')}"[:MAX_STATUS_TEXT]}
    is_one_round = len({record.get("scheduledFor") for record in records.values()}) == 1
    if len(records) < len(copies) or not is_one_round or "active" in drill_state(copies):
        return None
    last = max(records.values(), key=lambda record: record["finishedAt"])
    return {
        **{key: last[key] for key in ("result", "reason", "finishedAt", "scheduledFor") if key in last},
        "message": f"The backups of all {len(records)} members were restored and checked, each on its own.",
        "startedAt": min(record["startedAt"] for record in records.values()),
        "sizeBytes": sum(record.get("sizeBytes", 0) for record in records.values()),
        **{key: max(record.get(key, 0) for record in records.values()) for key in _SLOWEST},
    }


def retention_state(copies: Mapping[str, Status]) -> dict[str, Any]:
    """Return `status.retention`. A backup counts as kept while every member keeps one."""
    runs = {name: copy["retention"] for name, copy in copies.items() if "retention" in copy}
    fields: dict[str, Any] = {}
    for key, pick in (("finishedAt", min), ("kept", min), ("deleted", max), ("expiringTotal", max)):
        if values := [run[key] for run in runs.values() if key in run]:
            fields[key] = pick(values)
    if frozen := [f"{name}: {run['frozen']}" for name, run in runs.items() if "frozen" in run]:
        fields["frozen"] = frozen[0][:MAX_STATUS_TEXT]
    return fields
