"""The six laws of recovery, checked with real restores. README.md has what each may demand after damage."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterator
from dataclasses import replace

from tests.histories.history import SQLITE
from tests.histories.record import as_text
from tests.histories.restores import Outcome, Request, by_command, by_rest
from tests.histories.statements import Range, read_backups, read_statement
from tests.histories.verdicts import SCAN_SECONDS, judge, promises, was_held
from tests.histories.world import ROUND, Law, World
from tests.support.clock import DAY, HOUR, MINUTE

# A repair may wait for a periodic inspection, and for its rate limit. It must be done after the last of these waits.
_REPAIR_WAITS = ((), (ROUND,), (15 * MINUTE, ROUND), (HOUR, ROUND), (HOUR, 15 * MINUTE, ROUND))
_NO_LOSS = {"NotArchiving", "Overdue", "MigrationMissing"}  # Any other problem may be the report of a loss.


def check_all(world: World, earlier: list[Range]) -> None:
    """Run after each event. `earlier` are the ranges that were stated before it."""
    known_damage_counts(world)
    if world.is_disturbed and world.machine.serve is not None:
        protection_repairs_itself(world)
    else:
        world.statement = read_statement(world.machine)
    with looking_is_harmless(world):
        window_stays(world, earlier)
        _compare_copies(world, stated_is_restorable(world))
        known_damage_counts(world)


def stated_is_restorable(world: World) -> Outcome:
    """Law 1. Restore `latest`, the start of each new range, the suspect times, and one more time."""
    statement = world.statement
    latest = check_restore(world, Request())
    starts = sorted({first for first, _ in statement.ranges} - world.tried_starts)[-1:]
    world.tried_starts |= {first for first, _ in statement.ranges}
    suspects = [time for time in world.suspects if statement.covers(time)]
    world.suspects = [time for time in world.suspects if time not in suspects]
    for time in [*suspects, *starts] or filter(None, [choose_time(world)]):
        if not world.damage.is_newly_met:  # Otherwise the statement is out of date.
            check_restore(world, Request(time=time))
    return latest


def one_choice(world: World, request: Request, by_the_command: Outcome) -> None:
    """Law 2. REST refuses what the command refuses, and otherwise returns data that is as good."""
    served = by_rest(world, request)
    if served.state is None:  # `serve` runs one operation at a time, and may have begun a backup.
        world.machine.await_quiet()
        served = by_rest(world, request)
    elif by_the_command.state is None and world.damage.is_unrepaired:  # `serve` may have repaired it in between.
        by_the_command = by_command(world, replace(request, into="copy"))
    is_refused = by_the_command.state is None
    if (world.damage.unmet or world.damage.is_newly_met) and (is_refused or served.state is None):
        return  # One of them was the first to meet the damage.
    if is_refused and served.state is not None:
        kind = f"REST restores what the command refuses with {by_the_command.reason}"
        world.report(Law.ONE_CHOICE, kind, f"{request}: {served.message} The command: {by_the_command.message}")
    elif not is_refused and served.state is None:
        kind = f"REST refuses with {served.reason} what the command restores"
        world.report(Law.ONE_CHOICE, kind, f"{request}: {served.message}")
    elif served.state != by_the_command.state and (fault := judge(world, request, served)):
        world.report(Law.ONE_CHOICE, f"through REST, {fault.kind}", fault.detail)


def window_stays(world: World, earlier: list[Range]) -> None:
    """Law 3. A time that was stated stays restorable until the retention period has passed."""
    since = max(world.now() - world.machine.history.retention_days * DAY + MINUTE, world.window_since)
    candidates = [since, *world.marks, *(last for _, last in earlier)]
    stated = [time for time in candidates if time >= since and any(first < time <= last for first, last in earlier)]
    # Ranges may be rounded to seconds.
    lost = [time for time in stated if not any(first - 1 <= time <= last + 1 for first, last in world.statement.ranges)]
    if lost:
        request = Request(time=round(min(lost), 3))
        outcome = by_command(world, request)
        is_only_warned = outcome.is_warned and not was_held(world, outcome, request.time - SCAN_SECONDS, request.time)
        if judge(world, request, outcome) or is_only_warned:
            detail = f"{request}, at {as_text(world.now())}: {outcome.message}"
            world.report(Law.WINDOW_STAYS, "a time in the retention period is lost", detail)


def known_damage_counts(world: World) -> None:
    """Law 4. Once something has met damage, every surface states only what can still be restored."""
    while world.damage.is_newly_met:
        world.damage.is_newly_met = False
        world.is_disturbed = True
        world.machine.pass_time(ROUND, ROUND)  # `serve` may answer from a cache until then.
        world.statement = read_statement(world.machine)
        _compare_copies(world, check_restore(world, Request(), Law.KNOWN_DAMAGE_COUNTS))
        # The range that needs the damaged object is the first to end after it was stored.
        ends = sorted(last for _, last in world.statement.ranges if last >= world.damage.stored_at - ROUND)
        for time in filter(world.statement.covers, [*world.suspects, *ends[:2]]):
            check_restore(world, Request(time=time), Law.KNOWN_DAMAGE_COUNTS)
        if not world.damage.is_newly_met:
            world.suspects.clear()


def protection_repairs_itself(world: World) -> None:
    """Law 5. While `serve` runs, a new write becomes restorable by itself, and a loss stays reported."""
    damage = world.damage
    world.machine.await_quiet()
    written = world.write()
    is_repaired = any(_is_protected_after(world, written, jumps) for jumps in _REPAIR_WAITS)
    problems = [problem["reason"] for problem in world.statement.problems]
    is_in_window = damage.stored_at > world.now() - world.machine.history.retention_days * DAY
    if not is_repaired:
        cause = "damage" if damage.is_unrepaired else "a disturbance"
        world.report(Law.PROTECTION_REPAIRS_ITSELF, f"no protection hours after {cause}", f"problems: {problems}")
        _repair_by_hand(world)
    elif damage.must_be_reported and is_in_window and set(problems) <= _NO_LOSS:
        world.report(Law.PROTECTION_REPAIRS_ITSELF, "a loss is not reported", f"problems: {problems}")
    if damage.is_unrepaired:
        world.window_since = world.now()
    world.is_disturbed = damage.is_unrepaired = damage.must_be_reported = False


@contextlib.contextmanager
def looking_is_harmless(world: World) -> Iterator[None]:
    """Law 6. The block changes neither the data, nor who can open it. No sound backup gets condemned."""
    database = world.machine.database
    state = database.state()
    access = database.access()
    yield
    if database.state() != state:
        world.report(Law.LOOKING_IS_HARMLESS, "the live data has changed")
    if database.access() != access:
        world.report(Law.LOOKING_IS_HARMLESS, "access to the database has changed", f"{access} to {database.access()}")
    for problem in world.statement.problems:
        if problem["reason"] in ("StoreDamaged", "BackupsLost") and not world.damage.injected:
            world.report(Law.LOOKING_IS_HARMLESS, "a sound backup is condemned", str(problem))


def check_restore(world: World, request: Request, law: Law = Law.STATED_IS_RESTORABLE) -> Outcome:
    """Restore with the command, and report a wrong result, unless this restore was the first to meet damage."""
    outcome = by_command(world, request)
    fault = judge(world, request, outcome)
    if fault is None:
        return outcome
    if world.damage.unmet and (outcome.state is None or outcome.is_warned):
        world.damage.meet()
        world.suspects += filter(None, [request.time])
    elif not _has_way_around(world, request, outcome):
        world.report(law, fault.kind, fault.detail)
    return outcome


def choose_time(world: World) -> float | None:
    """Prefer the oldest times, which retention endangers, and the newest."""
    ends = [last for _, last in world.statement.ranges]
    times = sorted(time for time in (*world.marks, *ends) if world.statement.covers(time))
    return world.random.choice(world.random.choice([times, times[:3], times[-6:]])) if times else None


def _compare_copies(world: World, latest: Outcome) -> None:
    """For PostgreSQL, REST restores only in place, which is an event."""
    if world.machine.history.engine == SQLITE and world.machine.serve is not None:
        one_choice(world, Request(), latest)


def _has_way_around(world: World, request: Request, refused: Outcome) -> bool:
    """After damage, `latest` may be refused rather than skip the newer data. Then naming the stated time must work."""
    if refused.state is not None or request.time or request.backup or not world.damage.injected:
        return False
    stated = max(promises(world).values())
    if world.statement.covers(stated):
        at_time = Request(time=stated)
        outcome = by_command(world, at_time)
        if outcome.state is not None and judge(world, at_time, outcome) is None:
            return True
    backups = [backup for backup in read_backups(world.machine) if backup.finished >= stated]
    return any(was_held(world, by_command(world, Request(backup=backup)), stated, math.inf) for backup in backups)


def _is_protected_after(world: World, written: float, jumps: tuple[int, ...]) -> bool:
    world.machine.pass_time(*jumps, ROUND, ROUND)
    world.statement = read_statement(world.machine)
    if not world.statement.protects(written):
        return False
    if not world.damage.is_unrepaired:
        return True  # Law 1 tries it next.
    if was_held(world, by_command(world, Request()), written, math.inf):
        return True
    if world.damage.unmet:
        world.damage.meet()
    return False


def _repair_by_hand(world: World) -> None:
    """Let a history continue past the violation."""
    machine = world.machine
    machine.project.attempt("backup", *(() if machine.history.engine == SQLITE else ("--method", "physical")))
    machine.end_serve()
    machine.start_serve()
    machine.pass_time(ROUND, ROUND)
    world.statement = read_statement(machine)
