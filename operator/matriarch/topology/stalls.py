"""Give up an operation that cannot finish, so that it does not block backups and migrations.

The engine undoes what the operation has begun and calls `give_up`. It reports `problems` in every step from then on,
tries again when `may_retry` allows it, and calls `clear` once the operation has succeeded or is no longer needed.
"""

from __future__ import annotations

import time

from matriarch.common.backoff import backoff
from matriarch.topology.engine import Journal, Problem

FIRST_RETRY_SECONDS = 120.0
MAX_RETRY_SECONDS = 3600.0  # Every attempt may copy much data.


async def give_up(journal: Journal, reason: str, message: str, *, inputs: str = "") -> None:
    """Record the cause, which must contain no row values, and end the operation.

    `inputs` describes what a user would change to remove the cause, such as the schema's version and the members.
    """
    previous = journal.data.get("stall")
    delay = backoff(2, previous["delay"], MAX_RETRY_SECONDS) if previous else FIRST_RETRY_SECONDS
    journal.data["stall"] = {"reason": reason, "message": message, "inputs": inputs, "at": time.time(), "delay": delay}
    await journal.end()


def may_retry(journal: Journal, *, inputs: str = "") -> bool:
    """Return True unless an operation was given up recently, with the same inputs."""
    stall = journal.data.get("stall")
    return stall is None or stall["inputs"] != inputs or time.time() >= stall["at"] + stall["delay"]


def problems(journal: Journal) -> list[Problem]:
    """Return the recorded cause, if there is one. It makes the cluster Stalled, also during a new attempt."""
    if (stall := journal.data.get("stall")) is None:
        return []
    due = stall["at"] + stall["delay"]
    retry = time.strftime("It is retried by %H:%M UTC.", time.gmtime(due)) if time.time() < due else "It is retried."
    return [Problem(stall["reason"], f"{stall['message']} {retry}", needs_user=True)]


async def clear(journal: Journal) -> None:
    if journal.data.pop("stall", None) is not None:
        await journal.save()
