"""Start and advance joins and leaves, and give up those that make no progress, so that backups can run."""

from __future__ import annotations

import time

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology import stalls
from matriarch.topology.engine import Operation
from matriarch.topology.pglogical import decide, join, leave
from matriarch.topology.pglogical.context import Context

STALL_TIMEOUT = 300.0  # seconds without progress


async def change_members(context: Context) -> None:
    journal = context.journal
    operation = context.journal.operation
    if operation is None:
        await _start_next(context)
    elif operation.type in ("join", "leave"):
        before = context.active
        try:
            await _advance(context, operation)
        except (Refused, Unavailable, *DRIVER_ERRORS) as error:
            if not isinstance(error, Refused) and await _seconds_waited(context, operation.subject) < STALL_TIMEOUT:
                raise
            await _give_up(context, operation, error)
            return
        if journal.data.pop("waiting", None):
            await journal.save()
        if context.active != before:
            await stalls.clear(journal)


async def _start_next(context: Context) -> None:
    journal = context.journal
    responding = {name: context.writers[name] for name in context.sessions}
    operation = decide.next_operation(context.topology, context.active, responding)
    if operation is None:
        if {member.name for member in context.topology.members if not member.leaving} == set(context.active):
            await stalls.clear(journal)
    elif stalls.may_retry(journal, inputs=_inputs(context, operation)):
        if operation.type == "join":
            await join.check_joiner(context, operation.subject)
            context.mark_erasable(operation.subject, erasable=True)
        else:
            await leave.check_leaver(context, operation.subject)
        journal.data.pop("waiting", None)
        await journal.begin(operation)  # The first step follows once the Service has dropped a leaving writer.


async def _advance(context: Context, operation: Operation) -> None:
    name = operation.subject
    if operation.type == "leave":
        await leave.advance(context, name)
    elif name not in context.active:
        await join.advance(context, name)
    elif name in context.sessions:
        await context.journal.end()
    else:
        raise Unavailable(f"Writer {name} does not respond.", reason="WriterUnavailable")


async def _seconds_waited(context: Context, name: str) -> float:
    """Record a failed step. Links that are catching up count as progress."""
    slots = [slot for facts in context.writers.values() for link, slot in facts.slots.items() if name in link]
    megabytes = max((slot.lag_bytes for slot in slots), default=0) >> 20
    waiting = context.journal.data.get("waiting")
    if waiting is None or megabytes < waiting["megabytes"]:
        waiting = context.journal.data["waiting"] = {"since": time.time(), "megabytes": megabytes}
        await context.journal.save()
    return float(time.time() - waiting["since"])


async def _give_up(context: Context, operation: Operation, error: Exception) -> None:
    """The next reconcile drops the slots of a join, and lets a leaving writer accept writes again."""
    cause = str(error) if isinstance(error, Refused | Unavailable) else f"{safe_error_text(error)}."
    for key in ("join", "waiting"):
        context.journal.data.pop(key, None)
    reason = "JoinFailed" if operation.type == "join" else "LeaveFailed"
    message = f"Writer {operation.subject} could not {operation.type}. {cause}"
    await stalls.give_up(context.journal, reason, message, inputs=_inputs(context, operation))


def _inputs(context: Context, operation: Operation) -> str:
    """A migration, or a writer that responds again, is a reason to try again at once."""
    version = max((facts.version for facts in context.writers.values()), default=0)
    return f"{operation.type} {operation.subject} {version} {','.join(sorted(context.sessions))}"
