"""Find the pg_cron jobs from which a policy hides rows.

Such a job succeeds without changing anything, and its result is the same as when there was nothing to do. The job's
text is therefore the only evidence, together with that of the functions and views that it names.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.database.desired import TableName
from matriarch.decide.database.plan import listed

_USES_ROWS = re.compile(r"\b(from|update|merge|copy)\b")
_SETS = re.compile(r"""(?:\bset_config\s*\(|\bset\s+(?:local\s|session\s)?)[\s'"]*(\w+\.[\w.]+|role\b)""")
_LIFTS_FORCE = re.compile(r"\bno\s+force\s+row\b")


@dataclass(frozen=True, slots=True)
class CronJob:
    name: str
    code: str  # its command, and the settings of its role as SET statements
    filtered_tables: Sequence[TableName]  # those of the spec whose policies can hide rows from its role


def names_in(code: str) -> set[str]:
    """Return everything that could be a name, in lower case, also inside strings."""
    return {*re.findall(r"[\w$]+", code.lower()), *re.findall(r"\w+", code.lower()), *code.lower().split('"')[1::2]}


def cron_warnings(jobs: Iterable[CronJob], definitions: Mapping[str, str], policy_code: str) -> list[Condition]:
    """`definitions` has the code of functions and views by name. `policy_code` shows which settings name a tenant."""
    warnings = []
    for job in jobs:
        code = _with_definitions(job.code, definitions).lower()
        sets_tenant = any(name == "role" or f"'{name}'" in policy_code.lower() for name in _SETS.findall(code))
        if sets_tenant or _LIFTS_FORCE.search(code) or not _USES_ROWS.search(code):
            continue
        if tables := [str(table) for table in job.filtered_tables if table.name.lower() in names_in(code)]:
            warnings.append(f"{job.name} (on {listed(tables)})")
    if not warnings:
        return []
    message = (
        f"These pg_cron jobs set no tenant, so they succeed without seeing the rows that policies hide: "
        f"{listed(warnings)}. Set the tenant in the job, schedule it as a DatabaseRole with bypassRowSecurity, or "
        "delete old rows with a MaintenanceSchedule (docs/advanced/row-security.md#scheduled-jobs)."
    )
    return [Condition(ConditionType.CRON_JOBS_SEE_ROWS, "False", "FilteredByPolicy", message)]


def _with_definitions(code: str, definitions: Mapping[str, str]) -> str:
    included: set[str] = set()
    while names := (names_in(code) & definitions.keys()) - included:
        code = ";".join((code, *(definitions[name] for name in names)))
        included |= names
    return code
