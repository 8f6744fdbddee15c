"""The handler of the Job that compares or repairs writers. `jobs/kinds.py` names it."""

from __future__ import annotations

from dataclasses import replace

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.comparison_spec import CompareTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.topology.engine import Members
from matriarch.topology.job_access import mounted_members
from matriarch.topology.pglogical.compare.comparison import compare
from matriarch.topology.pglogical.compare.repair import repair
from matriarch.topology.pglogical.pause import open_writers


async def run_comparison(job: Job, task: CompareTask) -> Result:
    return await compare_or_repair(mounted_members(task.topology), task.repair_from)


async def compare_or_repair(members: Members, repair_from: str | None) -> Result:
    """A repair is followed by a comparison. If only that fails, the result is still ok, so writes pause only once."""
    result = Result(ok=False, task="compare", reason="Compared", message="The writers were compared.")
    try:
        async with open_writers(members) as sessions:
            if repair_from is not None:
                rows = await repair(members, sessions, repair_from)
                message = f"All writers have the rows of {repair_from}. Rows changed: {rows}."
                result = replace(result, ok=True, reason="Repaired", message=message)
            return replace(result, ok=True, comparison=await compare(sessions))
    except (Refused, Unavailable) as error:
        reason = error.reason
        message = str(error)
        retryable = isinstance(error, Unavailable) and reason != "LinkBehind"
    except asyncpg.PostgresError as error:  # for example, a migration has changed a table
        reason = "StatementFailed"
        message = f"A statement failed: {safe_error_text(error)}."
        retryable = True
    if result.ok:
        return replace(result, message=f"{result.message} The comparison after that failed: {message}")
    return replace(result, reason=reason, message=message, retryable=retryable)
