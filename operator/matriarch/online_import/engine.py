"""The operations of an online import. Each one connects, reads the stored state, and can be repeated after a kill.

They raise Unavailable if another attempt may succeed, and Refused if the user has to act.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

from matriarch.backup.postgresql.databases import format_names
from matriarch.common.errors import MatriarchError, NextStep, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.online_import import guard, identities, initial_copy, scope
from matriarch.online_import.checks.exclusions import provider_event_triggers
from matriarch.online_import.checks.report import check, check_replication
from matriarch.online_import.cleanup import clean_up
from matriarch.online_import.logins import compare_logins
from matriarch.online_import.model import (
    BUSY,
    CONSENT_REQUIRED,
    NO_ROLLBACK,
    OBSTACLES,
    WRONG_PHASE,
    CheckReport,
    Finding,
    ImportStatus,
    Options,
    Phase,
    Router,
    SideName,
    Verification,
    no_rollback,
)
from matriarch.online_import.replication import ReplicationLink, drop_slots, link_name, slot_usage
from matriarch.online_import.roles import copy_roles, renamed_roles
from matriarch.online_import.side import DRIVER_ERRORS, Side, connect, explain
from matriarch.online_import.state import ENDED, ImportRun, State, create_state, paired_state, read_state, write_state
from matriarch.online_import.status import abandoned_changes, read_status
from matriarch.online_import.switch import settle, switch
from matriarch.online_import.verify import accept_definitions, compare_schemas, timeline, verify
from matriarch.online_import.wal_cap import read_wal_cap
from matriarch.postgres.providers import LeftOut
from matriarch.sql.server import NoDatabase, Server

_SIDES: tuple[SideName, ...] = ("target", "source")
_NEXT_STEP = {
    Phase.NOT_STARTED: "Run `start` first.",
    Phase.COPYING: "Run `start` to complete the copy.",
    Phase.CUT_OVER: "The target has the newest writes: use `finish` to stay there, or `rollback` to return.",
    Phase.ROLLED_BACK: "Run `finish`. After that, `start` can begin again.",
    Phase.FINISHED: "It has ended.",
    Phase.CANCELLED: "Run `start` to begin again.",
}


def _wrong_phase(action: str, phase: Phase) -> Refused:
    advice = _NEXT_STEP.get(phase, "Run `cutover` first, or `cancel`.")
    return Refused(f"Cannot {action} an import in the phase {phase}. {advice}", reason=WRONG_PHASE)


def _refuse_consent(text: str) -> None:
    raise Refused(text, reason=CONSENT_REQUIRED)


class Importer:
    """`confirm` receives what is about to happen. It returns to give consent, and raises otherwise.

    `confirm_definitions` does the same for definitions that print differently, and defaults to `confirm`.
    """

    def __init__(
        self,
        source: Server,
        target: Server,
        options: Options | None = None,
        *,
        tracker: ProgressTracker | None = None,
        router: Router | None = None,
        confirm: Callable[[str], None] | None = None,
        confirm_definitions: Callable[[str], None] | None = None,
    ) -> None:
        self._servers = {"source": source, "target": target}
        self._options = options or Options()
        self._tracker = tracker or ProgressTracker()
        self._router = router
        self._confirm = confirm or _refuse_consent
        self._confirm_definitions = confirm_definitions or self._confirm

    async def check(self) -> CheckReport:
        async with self._open_sides(lock=False) as (source, target, state):
            if state and state.live == "target":
                raise _wrong_phase("check", state.phase)
            planned = state if state and state.phase not in ENDED else await self._new_state(source, target, state)
            self._require_same_exclusions(planned)
            return await check(self._run(source, target, planned), state)

    async def start(self) -> ImportStatus:
        """Copy the database, or continue an interrupted copy. Return once the target follows."""
        watcher = asyncio.create_task(self._watch_wal_cap())
        try:
            async with self._open_sides() as (source, target, state):
                return await self._start(source, target, state)
        except (Refused, Unavailable) as error:
            if error.reason not in (BUSY, WRONG_PHASE):
                await self._record_failure(error)
            raise
        finally:
            watcher.cancel()
            await asyncio.wait([watcher])

    async def status(self) -> ImportStatus:
        async with self._open_sides(lock=False) as (source, target, state):
            if state is None:
                return ImportStatus(phase=Phase.NOT_STARTED)
            return await read_status(self._run(source, target, state))

    async def verify(self) -> Verification:
        async with self._settled("verify", Phase.FOLLOWING, Phase.COPIED, Phase.CUT_OVER) as run:
            if run.state.phase == Phase.CUT_OVER and not run.state.rollback:
                raise Refused("The source does not follow the target, so they cannot be compared.", reason=NO_ROLLBACK)
            with contextlib.suppress(Refused):  # Without consent, they count as differences.
                await accept_definitions(run, self._confirm_definitions)
            await identities.require_identities(run)
            result = await verify(run)
            if run.state.phase == Phase.FOLLOWING:
                try:
                    await guard.remove(run.source, run.options.timeout)
                except Refused as error:  # The comparison is still valid.
                    self._tracker.warnings.append(f"{guard.STILL_INSTALLED} {error}")
            return result

    async def cutover(self) -> ImportStatus:
        async with self._recovering(), self._settled("cut over", Phase.FOLLOWING, Phase.COPIED, Phase.CUT_OVER) as run:
            state = run.state
            if state.phase != Phase.CUT_OVER:
                self._require_same_exclusions(state)
                findings = await check_replication(run.source, run.target, run.options, state)
                obstacles = [finding for finding in findings if finding.reason == NO_ROLLBACK]
                if obstacles and state.rollback and run.options.rollback:
                    raise no_rollback(obstacles[0])
                outage = ["Writes stop until the database has been copied and compared."] if state.offline else []
                await accept_definitions(run, self._confirm_definitions)
                await copy_roles(run)
                state.warnings += map(str, await compare_logins(run))
                await run.save()
                closing = " ".join(["The source will be closed.", guard.CLOSING, *outage, *map(str, obstacles)])
                self._confirm("\n".join([*state.warnings, closing]))
                state.rollback = not obstacles
                await switch(run)
            if state.rollback:
                with contextlib.suppress(Refused):  # The cut-over has happened. The status reports the problem.
                    await ReplicationLink(run, "target").drain()
            return await read_status(run)

    async def rollback(self) -> ImportStatus:
        async with self._recovering(), self._settled("roll back", Phase.CUT_OVER, Phase.ROLLED_BACK) as run:
            if run.state.phase == Phase.CUT_OVER:
                if not run.state.rollback:
                    message = "The source has not received the writes since the cut-over. A rollback would lose them."
                    raise Refused(message, reason=NO_ROLLBACK)
                await accept_definitions(run, self._confirm_definitions)
                self._confirm(f"The target will be closed, and the source reopened. {guard.CLOSING}")
                await switch(run)
            return await read_status(run)

    async def recover(self) -> ImportStatus:
        """Complete an interrupted cut-over or rollback if it passed its commit point, and undo it otherwise."""
        async with self._open_sides() as (source, target, state):
            if state is None:
                return ImportStatus(phase=Phase.NOT_STARTED)
            run = self._run(source, target, state)
            if state.phase not in ENDED and await read_state(source):
                await settle(run)
            return await read_status(run)

    async def update_credentials(self) -> str | None:
        """Give the subscription the current login, and change nothing else. Return a warning if that login fails."""
        async with self._open_sides() as (source, target, state):
            if state is None or not state.should_replicate:
                return None
            return await ReplicationLink(self._run(source, target, state), state.live).update_credentials()

    async def finish(self) -> ImportStatus:
        return await self._end(Phase.FINISHED)

    async def cancel(self) -> ImportStatus:
        return await self._end(Phase.CANCELLED)

    async def enforce_wal_cap(self) -> bool:
        """Drop a slot that retains more WAL than the cap, and return whether one was. Skip an unreachable side."""
        dropped = False
        if self._options.max_retained_bytes is None:
            return False
        for name in _SIDES:
            with contextlib.suppress(Unavailable, NoDatabase):
                async with self._open_side(name) as side:
                    state = await read_state(side)
                    slot = await slot_usage(side, link_name(state, name)) if state else None
                    cap = await read_wal_cap(side, self._options) if slot else None
                    if state and slot and cap is not None and slot.retained_bytes > cap:
                        await drop_slots(side, state)
                        dropped = True
        return dropped

    async def _watch_wal_cap(self) -> None:
        while True:
            await asyncio.sleep(5)
            with contextlib.suppress(MatriarchError):  # The copy meets the same error, and reports it.
                await self.enforce_wal_cap()

    async def _record_failure(self, error: MatriarchError) -> None:
        """Use a new connection. If that fails too, the status reports an interruption."""
        with contextlib.suppress(MatriarchError):
            async with self._open_side("target") as target:
                await target.lock()
                if (state := await read_state(target)) and state.phase == Phase.COPYING:
                    failure = error.describe(in_resource=self._options.in_resource)
                    await write_state(target, replace(state, failure=failure))

    def _require_same_exclusions(self, state: State) -> None:
        requested = self._options.left_out
        if requested is not None and requested.arguments != state.left_out.arguments:
            step = NextStep(command=f"It has {state.left_out or 'no exclusions'}")
            raise Refused("To change what is left out, cancel this import.", reason=WRONG_PHASE, next_step=step)

    async def _start(self, source: Side, target: Side, state: State | None) -> ImportStatus:
        if state and (state.live == "target" or state.phase == Phase.ROLLED_BACK):
            raise _wrong_phase("start", state.phase)
        if state is None or state.phase in ENDED or not await read_state(source):
            run = await self._begin(source, target, state)
            await initial_copy.copy_from_start(run)
        elif self._options.offline and not state.offline:
            raise Refused("This import was started online. Run `cancel` before an offline copy.", reason=WRONG_PHASE)
        else:
            self._require_same_exclusions(state)
            state.failure = ""
            run = self._run(source, target, state)
            await settle(run)
            await _update_credentials(run)
            if state.phase != Phase.COPYING:
                if not (problem := await _reason_to_copy_again(run)):
                    return await read_status(run)
                self._confirm(f"{problem} The copy in the target will be dropped and made again.")
            if state.phase != Phase.COPYING or not await initial_copy.can_resume(run):
                state.phase = Phase.COPYING
                await self._require_check(run, state)
                await initial_copy.copy_from_start(run)

        await initial_copy.complete_copy(run)
        run.state.phase = Phase.COPIED if run.state.offline else Phase.FOLLOWING
        run.state.timeline = await timeline(target)
        await run.save()
        if not run.state.offline:
            self._tracker.step("catch up")
            await ReplicationLink(run, "source").drain()
        return await read_status(run)

    async def _new_state(self, source: Side, target: Side, earlier: State | None) -> State:
        for side in (source, target):
            await scope.leave_out(side, LeftOut())
        return State(
            id=secrets.token_hex(6),
            source_identity=source.identity,
            offline=self._options_for(earlier).offline,
            rollback=False,
            left_out=self._options.left_out or LeftOut(),
            provider_triggers=await provider_event_triggers(source),
            source_read_only=await source.has_setting("default_transaction_read_only=(on|t|y|1)"),
            renamed_roles=await renamed_roles(source, target, self._options.owner),
            created_roles=earlier.created_roles if earlier else [],
            copied=earlier.copied if earlier else {},
        )

    async def _begin(self, source: Side, target: Side, earlier: State | None) -> ImportRun:
        if earlier and await read_state(source):
            raise Refused("The last import is not cleaned up. Run `cancel` again.", reason=WRONG_PHASE)
        state = await self._new_state(source, target, earlier)
        run = self._run(source, target, state)
        state.rollback = (await self._require_check(run, earlier)).rollback_available
        if earlier:
            if earlier.schema_digest:
                self._confirm("The target has the copy of an earlier import, which will be dropped.")
            await ReplicationLink(self._run(source, target, earlier), "source").drop()
            await write_state(target, state)
        else:
            await create_state(target, state)
        await guard.end_sessions(target)
        await create_state(source, state)
        return run

    async def _require_check(self, run: ImportRun, earlier: State | None) -> CheckReport:
        self._tracker.step("check")
        report = await check(run, earlier)
        if report.obstacles:
            refusal = report.refusal(in_resource=self._options.in_resource)
            raise Refused(f"The import cannot start. {refusal}", reason=OBSTACLES)
        run.state.omissions = [str(finding) for finding in report.findings if finding.reason == "LeftOut"]
        self._tracker.warnings[:] = [str(finding) for finding in report.findings if finding.severity == "warning"]
        if consents := [str(finding) for finding in report.findings if finding.severity == "consent"]:
            self._confirm("\n".join(consents))
        return report

    async def _end(self, phase: Phase) -> ImportStatus:
        """Finish or cancel. A side that is unreachable is reported, and the other one is still cleaned up."""
        async with contextlib.AsyncExitStack() as stack:
            sides = {}
            errors = {}
            for name in _SIDES:
                try:
                    sides[name] = await stack.enter_async_context(self._open_side(name))
                except (Unavailable, NoDatabase) as error:
                    errors[name] = error
            if not errors:
                await _require_distinct(*sides.values())
            for side in sides.values():
                await side.lock()

            states = {name: state for name, side in sides.items() if (state := await read_state(side))}
            if not errors and "target" in states:
                paired_state(states.get("source"), states["target"], sides["source"].identity)
            if (state := states.get("target") or states.get("source")) is None:
                if errors or phase == Phase.FINISHED:
                    raise next(iter(errors.values()), _wrong_phase("finish", Phase.NOT_STARTED))
                return ImportStatus(phase=Phase.NOT_STARTED)

            await _apply_scope(state, *sides.values())
            warnings: tuple[str, ...] = ()
            found_both = len(states) == len(_SIDES)
            if found_both and state.phase not in ENDED:
                run = self._run(sides["source"], sides["target"], state)
                await settle(run)
                warnings = await abandoned_changes(run)

            is_cancelling = phase == Phase.CANCELLED and state.phase != Phase.CANCELLED
            is_finishing = phase == Phase.FINISHED and state.phase != Phase.FINISHED
            if is_cancelling and "target" not in states and await guard.is_closed(sides["source"]):
                raise Refused(
                    "The source is closed, and the import's target, which may have newer writes, was not found. If it "
                    "is lost for good, reopen the source by hand as the manual describes.",
                    reason=WRONG_PHASE,
                )
            _require_can_end(state, phase)
            if is_finishing and state.live in errors:
                raise errors[state.live]  # Keep a rollback possible while the side in use is unreachable.

            problems = [
                Finding("obstacle", "LeftBehind", f"The {name} was not cleaned up: {error}", "Run this command again.")
                for name, error in errors.items()
            ]
            if state.phase not in ENDED:
                text = f"Replication ends for good. The {state.live} stays in use, and the other side stays closed."
                text = " ".join((text, *warnings))
                if not found_both:
                    (only_side,) = states
                    text = f"Only the {only_side} was found. {text}"
                self._confirm(text)
                state.phase = phase
            await clean_up([sides[name] for name in states], state, self._options.timeout)
            return ImportStatus(phase=state.phase, writable=state.live, problems=tuple(problems), warnings=warnings)

    def _options_for(self, state: State | None) -> Options:
        return replace(self._options, offline=state.offline) if state and state.phase not in ENDED else self._options

    def _run(self, source: Side, target: Side, state: State) -> ImportRun:
        return ImportRun(source, target, state, self._options_for(state), self._tracker, self._router)

    @asynccontextmanager
    async def _open_side(self, name: SideName) -> AsyncIterator[Side]:
        side = None
        try:
            side = await connect(name, self._servers[name])
            if side.standby:
                raise Unavailable(f"The {name} is a standby. Connect to the primary.", reason=Reason.SOURCE_CHANGED)
            yield side
        except (Unavailable, *DRIVER_ERRORS) as error:
            explained = error if isinstance(error, Unavailable) else explain(error)
            if name == "target" and isinstance(explained, Unavailable) and (not side or side.session.is_closed()):
                raise Unavailable(str(explained), reason=Reason.TARGET_UNAVAILABLE) from error
            if explained is error:
                raise
            raise explained from error
        finally:
            if side:
                side.session.terminate()

    @asynccontextmanager
    async def _open_sides(self, *, lock: bool = True) -> AsyncIterator[tuple[Side, Side, State | None]]:
        async with self._open_side("source") as source, self._open_side("target") as target:
            await _require_distinct(source, target)
            if lock:
                await target.lock()
                await source.lock()
            state = paired_state(await read_state(source), await read_state(target), source.identity)
            await _apply_scope(state, source, target)
            yield source, target, state

    @asynccontextmanager
    async def _settled(self, action: str, *phases: Phase) -> AsyncIterator[ImportRun]:
        async with self._open_sides() as (source, target, state):
            if state is None or state.phase in (*ENDED, Phase.COPYING):
                raise _wrong_phase(action, state.phase if state else Phase.NOT_STARTED)
            if not await read_state(source):
                raise Refused("The import was removed from the source. Run `cancel` or `finish`.", reason=WRONG_PHASE)
            run = self._run(source, target, state)
            await settle(run)
            if state.phase not in phases:
                raise _wrong_phase(action, state.phase)
            await _update_credentials(run)
            yield run

    @asynccontextmanager
    async def _recovering(self) -> AsyncIterator[None]:
        """After a failure, settle through new connections. The old ones may be broken, or unsure of their commit."""
        try:
            yield
        except (Exception, asyncio.CancelledError) as error:
            if getattr(error, "reason", "") not in (BUSY, WRONG_PHASE, CONSENT_REQUIRED):
                with contextlib.suppress(MatriarchError):
                    await self.recover()
                if self._router:
                    await self._router.resume()
            raise


async def _apply_scope(state: State | None, *sides: Side) -> None:
    if state and (state.left_out or state.provider_triggers):
        for side in sides:
            await scope.leave_out(side, state.left_out, state.provider_triggers)


async def _update_credentials(run: ImportRun) -> None:
    if warning := await ReplicationLink(run, run.state.live).update_credentials():
        run.tracker.warnings.append(warning)


def _require_can_end(state: State, phase: Phase) -> None:
    if phase == Phase.CANCELLED and state.live == "target":
        raise _wrong_phase("cancel", state.phase)
    if phase == Phase.FINISHED and state.live == "source" and state.phase not in (Phase.ROLLED_BACK, Phase.FINISHED):
        raise _wrong_phase("finish", state.phase)


async def _require_distinct(first: Side, second: Side) -> None:
    """Use a lock to tell the databases apart. Addresses have aliases, and clones share their identifiers."""
    probe = f"SELECT pg_try_advisory_lock({secrets.randbits(62)})"
    if not (await first.session.fetchval(probe) and await second.session.fetchval(probe)):
        raise Refused("The source and the target are the same database.", reason=Reason.BAD_SPEC)


async def _reason_to_copy_again(run: ImportRun) -> str | None:
    if run.state.offline:  # The cut-over copies again if necessary.
        return None
    link = ReplicationLink(run, "source")
    if not await slot_usage(run.source, link.name) or not await link.subscription_oid():
        return "The import's slot or subscription is lost."
    await link.enable()
    # A promoted replica may lack changes that the slot has passed. Only a comparison of the rows shows that.
    is_same_timeline = run.state.timeline == await timeline(run.target)
    result = await compare_schemas(run) if is_same_timeline else await verify(run)
    if differences := result.differences:
        return f"The databases differ: {format_names(list(differences))}."
    await link.drain()
    return None
