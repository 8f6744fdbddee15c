"""Decide whether the writers of a multi-primary cluster are consistent. Pure.

The arguments are parts of `status.comparison`, as they are stored.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition

CONDITION = ConditionType.WRITERS_CONSISTENT


def is_running(run: Mapping[str, Any] | None) -> bool:
    return bool(run and run["phase"] not in ("Complete", "Failed"))


def consistency(cluster: str, status: Mapping[str, Any], schedule_error: str | None) -> Condition | None:
    """Return the condition, or None before the first comparison. A finding stays until a comparison clears it."""
    result = status.get("result") or {}
    run = status.get("run") or {}
    if result.get("divergentTables"):
        message = (
            f"The writers differ in {result['divergentRows']} rows of {result['divergentTables']} tables. See "
            f"status.comparison, then run `matriarch writers repair {cluster} --from WRITER`."
        )
        return Condition(CONDITION, "False", "Diverged", message)
    if result.get("orphanedRows"):
        message = (
            f"{result['orphanedRows']} rows violate a foreign key. See status.comparison, then delete them or insert "
            "the rows that they reference."
        )
        return Condition(CONDITION, "False", "Orphans", message)
    if schedule_error:
        return Condition(CONDITION, "Unknown", "InvalidSchedule", f"compareSchedule: {schedule_error}")
    if run.get("phase") == "Failed":
        return Condition(CONDITION, "Unknown", "ComparisonFailed", run["message"])
    if result:
        return Condition(CONDITION, "True", "Equal", f"All {result['tables']} tables are equal, and have no orphans.")
    return None
