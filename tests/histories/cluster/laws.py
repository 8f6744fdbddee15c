"""The laws on a cluster. The command restores from the bucket after each step, and a Restore after every tenth."""

from __future__ import annotations

import itertools
import json
import time
from collections.abc import Callable

import asyncpg

from matriarch.decide.backup.recovery_point import recovery_windows
from tests.histories import laws
from tests.histories.cluster.machine import NAME, PATIENCE, PINNED_VERSION, ClusterMachine, connect
from tests.histories.cluster.restores import ENTRIES, in_kubernetes
from tests.histories.record import as_text, from_text
from tests.histories.restores import Request, by_command
from tests.histories.statements import Range, Statement
from tests.histories.verdicts import judge
from tests.histories.world import Law, World
from tests.support.clock import MINUTE

NOTICE_SECONDS = 5 * MINUTE
_REPAIR_SECONDS = 10 * MINUTE  # After three losses in a row, the next backup waits for four minutes.
_POLL_SECONDS = 5
_LOSS_CONDITIONS = ("StoreIntact", "BackupHealthy", "WalContinuous")


def check_all(world: World, earlier: list[Range]) -> None:
    """Run after each event. `earlier` are the ranges that were stated before it."""
    world.statement = read_statement(world.machine)
    with laws.looking_is_harmless(world):
        laws.window_stays(world, earlier)
        laws.check_restore(world, _next_request(world))
    protection_repairs_itself(world)
    needs_no_repair(world)
    if world.step % 10 == 0 and world.step > 0:
        request = Request(time=world.random.choice([None, laws.choose_time(world)]))
        with laws.looking_is_harmless(world):
            one_choice(world, world.random.choice(ENTRIES), request)


def _next_request(world: World) -> Request:
    """Law 1. A replay is most of a step's cost, so each step has one: a new range's start, a suspect time, or any."""
    statement = world.statement
    if starts := {first for first, _ in statement.ranges} - world.tried_starts:
        world.tried_starts |= starts
        return Request(time=max(starts))
    if world.step % 3 == 0:
        return Request()
    if suspects := [time for time in world.suspects if statement.covers(time)]:
        world.suspects.remove(suspects[-1])
        return Request(time=suspects[-1])
    return Request(time=laws.choose_time(world))


def read_statement(machine: ClusterMachine) -> Statement:
    """`status` prints the resource too, so its sentence and the column are from the same moment."""
    result = machine.project.execute(["status", NAME, "-n", machine.namespace, "-o", "json"], timeout=PATIENCE)
    assert result.stdout, result.stderr
    document = json.loads(result.stdout)
    sentence = document["assessment"]["recoverableUntil"]
    column = document["status"].get("recoverableUntil")
    windows = recovery_windows(document["status"])
    ranges = [(from_text(since), from_text(until)) for since, until in windows]
    problems = document["assessment"]["problems"]
    listed = "".join(f"\n  {problem['reason']}: {problem['message']}" for problem in problems)
    machine.log(f"status states {sentence}, the column {column}, and the windows are {windows}{listed}")
    return Statement(sentence and from_text(sentence), column and from_text(column), problems, [ranges])


def one_choice(world: World, entry: str, request: Request) -> None:
    """Law 2. Every entry point keeps the promise that the command has kept from the bucket."""
    world.statement = read_statement(world.machine)
    if fault := judge(world, request, in_kubernetes(world, entry, request)):
        world.report(Law.ONE_CHOICE, f"through the {entry}, {fault.kind}", fault.detail)


def losses(statement: Statement) -> set[str]:
    return {problem["message"] for problem in statement.problems if problem["type"] in _LOSS_CONDITIONS}


def loss_is_noticed(world: World, is_back: Callable[[], bool]) -> None:
    """Law 4. Within five minutes, the object is back or a new problem is listed, and all that is stated is true."""
    since = world.now()
    known = losses(world.statement)
    deadline = since + NOTICE_SECONDS
    if not await_statement(world, lambda statement: losses(statement) - known or is_back(), deadline):
        world.report(Law.KNOWN_DAMAGE_COUNTS, "a loss is not reported in five minutes", str(world.statement))
        return
    world.machine.log(f"The loss was reported after {world.now() - since:.0f} s.")

    def is_true(statement: Statement) -> bool:
        requests = [Request(), *(Request(time=time) for time in world.suspects[-1:] if statement.covers(time))]
        return not any(judge(world, request, by_command(world, request)) for request in requests)

    if not await_statement(world, is_true, deadline):
        world.report(Law.KNOWN_DAMAGE_COUNTS, "a stated time is lost after five minutes", str(world.statement))


def protection_repairs_itself(world: World) -> None:
    """Law 5. The recovery point stays recent, or passes a new write without a person's help. A loss stays reported."""
    until = world.statement.until
    if not world.is_disturbed and until is not None and until > world.now() - NOTICE_SECONDS:
        return
    written = world.write()
    if not await_statement(world, lambda statement: statement.protects(written), written + _REPAIR_SECONDS):
        detail = f"{as_text(written)} is not protected: {world.statement}"
        world.report(Law.PROTECTION_REPAIRS_ITSELF, "no protection after ten minutes", detail)
        return
    world.machine.log(f"A write was protected after {world.now() - written:.0f} s.")
    if world.damage.must_be_reported and not losses(world.statement):
        world.report(Law.PROTECTION_REPAIRS_ITSELF, "a loss is not reported", str(world.statement))
    laws.check_restore(world, Request(), Law.PROTECTION_REPAIRS_ITSELF)
    if world.damage.is_unrepaired:
        world.window_since = world.now()
    world.is_disturbed = world.damage.is_unrepaired = world.damage.must_be_reported = False


def needs_no_repair(world: World) -> None:
    """Each Secret logs in, directly and pooled, and the extension has its version. Only damage leaves a problem."""
    machine = world.machine
    version = "SELECT extversion FROM pg_extension WHERE extname = 'hstore'"
    for secret, key in itertools.product((f"{NAME}-app", "reader-credentials"), ("uri", "pooler-uri")):
        try:
            if (found := connect(machine.cluster, secret, key).value(version)) != PINNED_VERSION:
                world.report(Law.COMMANDS_WORK, "the extension has another version", str(found))
        except asyncpg.PostgresError as error:
            world.report(Law.COMMANDS_WORK, f"the {key} of {secret} does not log in", str(error))
    if world.damage.injected or not world.statement.problems:
        return
    if not await_statement(world, lambda statement: not statement.problems, world.now() + NOTICE_SECONDS):
        world.report(Law.COMMANDS_WORK, "a sound cluster has a problem", str(world.statement.problems))


def await_statement(world: World, is_reached: Callable[[Statement], object], deadline: float) -> bool:
    while True:
        is_last = world.now() > deadline
        world.statement = read_statement(world.machine)
        if is_reached(world.statement):
            return True
        if is_last:
            return False
        time.sleep(_POLL_SECONDS)
