"""Restore through the command or the REST API, and read the result from the restored data."""

from __future__ import annotations

import contextlib
import subprocess
from dataclasses import dataclass

from tests.histories.databases import TABLE, TABLE_COPY
from tests.histories.record import Change, State, as_text
from tests.histories.statements import Backup
from tests.histories.world import World
from tests.support.project import reason_of
from tests.support.serve import BACKUPS

_LEAD = 0.005  # seconds; no restore commits sooner, so the record separates its result from the earlier state


@dataclass(frozen=True, slots=True)
class Request:
    """Without a time or a backup, it asks for `latest`."""

    time: float | None = None
    backup: Backup | None = None
    into: str = "copy"  # or "place", "table" or "directory"
    timeout: float = 600

    def __str__(self) -> str:
        return as_text(self.time) if self.time else self.backup.name if self.backup else "latest"


@dataclass(frozen=True, slots=True)
class Outcome:
    started: float
    state: State | None  # None if the restore was refused or failed
    message: str
    reason: str = ""
    is_warned: bool = False


def by_command(world: World, request: Request) -> Outcome:
    machine = world.machine
    database = machine.database
    directory = machine.top / "restored"
    options = {
        "copy": ("--to", database.copy_url),
        "place": ("--yes",),
        "table": ("--table", TABLE, "--into-schema", TABLE_COPY),
        "directory": ("--to-directory", directory),
    }[request.into]
    if request.time is not None:
        options += ("--target-time", as_text(request.time))
    if request.backup is not None:
        options += ("--backup", request.backup.name)
    started = world.now()
    try:
        result = machine.project.attempt("restore", *machine.store_options, *options, timeout=request.timeout)
    except subprocess.TimeoutExpired:
        return Outcome(started, None, f"no result after {request.timeout} s", "NoResult")
    message = result.stderr + result.stdout
    if result.returncode != 0:
        return Outcome(started, None, message, reason_of(result.stderr))
    match request.into:
        case "copy":
            state = database.take_copy()
        case "place":
            state = record_replacement(world, started)
        case "table":
            state = database.take_table()
        case _:
            state = database.take_directory(directory)
    return Outcome(started, state, message, is_warned="warning" in result.stderr)


def by_rest(world: World, request: Request) -> Outcome:
    """The REST API has no target time, and makes copies only of a SQLite file."""
    machine = world.machine
    body = {"action": "restore", "backupId": str(request)}
    if request.into == "copy":
        body["target"] = "served"
    started = world.now()
    status, operation = machine.serve.call("POST", BACKUPS, body)
    if status == 202:
        operation = machine.serve.await_end(operation)
    machine.log(f"POST {body}: {status} {operation}")
    if status != 202 or operation["state"] != "Complete":
        return Outcome(started, None, str(operation), operation.get("reason") or "Failed")
    if request.into == "copy":
        return Outcome(started, machine.database.take_neighbour("served"), operation["message"])
    return Outcome(started, record_replacement(world, started), operation["message"])


def record_replacement(world: World, started: float) -> State:
    state = world.machine.database.state()
    world.record.changes.append(Change(started + _LEAD, world.now(), state))
    world.mark()
    world.is_disturbed = True
    with contextlib.suppress(AssertionError):  # `serve` may be connected to it for a moment.
        world.machine.database.drop_replaced()
    return state
