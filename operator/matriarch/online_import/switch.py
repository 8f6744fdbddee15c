"""Move the writes to the other side. A cut-over and a rollback are the same steps in opposite directions.

The pause grows only with the tables that cannot be replicated. The old side is closed before the commit
point, and the new side is opened after it. `settle` derives the rest from the stored state, so it completes or undoes
an interrupted switch.
"""

from __future__ import annotations

import asyncio
import contextlib
import time

from matriarch.common.cancellation import together
from matriarch.common.errors import Refused
from matriarch.online_import import description, guard, identities, initial_copy, paused_tables, schema
from matriarch.online_import.catalog import CONFIGURATION, IMPORTED_RELATION, READABLE, read_tables, relations
from matriarch.online_import.model import DIFFERS, STALLED, WRONG_PHASE, Phase
from matriarch.online_import.replication import ReplicationLink, create_slot
from matriarch.online_import.settings import restore_login_defaults
from matriarch.online_import.side import DRIVER_ERRORS, Side
from matriarch.online_import.state import ImportRun, write_state
from matriarch.online_import.verify import compare_schemas, require_equal, verify
from matriarch.postgres.sql import literal, quote
from matriarch.sql import catalog
from matriarch.sql.sequences import (
    advance,
    read_furthest,
    read_positions,
    read_sequence_uses,
    read_sequences,
    set_positions_sql,
)

_SHORT_LAG = 0.25  # seconds
_IDENTITY_WAIT = 2.0  # Seconds. After a switch, the application may be waiting for the command to end.
_MAX_CLOSURE = 15.0  # Seconds after which an online switch gives up. A paused pooler resumes after 30.
_COPY_TIME_MARGIN = 10  # The tables of the pause may take this many times their estimate.


async def switch(run: ImportRun) -> None:
    state = run.state
    old = run.live
    versions = await _prepare(run)
    paused = await paused_tables.read_paused(run)
    _, copy_seconds = await paused_tables.estimate(old, (rows.table for rows in paused))
    try:
        began = await _close_live_side(run)
        if state.offline:
            await _copy_offline(run)
            paused = await paused_tables.read_paused(run)
        time_limit = None if state.offline else _MAX_CLOSURE + _COPY_TIME_MARGIN * copy_seconds
        async with asyncio.timeout(time_limit):
            if not state.offline:
                await _drain(run, *versions)
            await paused_tables.copy_paused(run, paused, is_final=True)
            await _copy_sequences(run)
            if state.rollback and old.name == "source":
                await ReplicationLink(run, "target").skip_to_present()
    except BaseException:
        # This needs no answer from the other side: the commit point has not been attempted.
        with contextlib.suppress(*DRIVER_ERRORS):
            async with asyncio.timeout(_MAX_CLOSURE):
                await old.session.execute("ROLLBACK")
                await _open_live_side(run)
        raise
    await _commit(run)
    await _open_live_side(run)
    state.pause_seconds = round(time.monotonic() - began, 3)
    await run.save()
    await _settle_replication(run)


async def settle(run: ImportRun) -> None:
    """Make exactly the side that the state names writable, and replicate away from it."""
    state = run.state
    if state.phase == Phase.CUTTING_OVER:
        state.phase = Phase.COPIED if state.offline else Phase.FOLLOWING
    elif state.phase == Phase.ROLLING_BACK:
        state.phase = Phase.CUT_OVER
    await run.save()  # What a killed command wrote may not have reached the synchronous replicas yet.
    if not await guard.is_closed(run.follower):
        raise Refused(f"The {run.follower.name} was reopened by hand, and may have its own writes.", reason=WRONG_PHASE)
    await _open_live_side(run)
    await _settle_replication(run)


async def _prepare(run: ImportRun) -> tuple[list[str], list[str]]:
    """Do the slow work. Return the versions of the tables and of the catalogs that were verified."""
    state = run.state
    sides = (run.live, run.follower)
    run.tracker.step("prepare")
    await identities.require_identities(run)
    if not state.offline:
        require_equal((await compare_schemas(run)).differences)
    await together(*(guard.install(side, run.options.timeout) for side in sides))
    state.phase = Phase.CUTTING_OVER if state.live == "source" else Phase.ROLLING_BACK
    await run.save()
    if state.offline:
        return [], []
    link = ReplicationLink(run, state.live)
    await link.drain()
    if run.follower.superuser:  # Another login checks foreign keys, which hold only during the pause.
        await paused_tables.copy_paused(run, await paused_tables.read_paused(run), is_final=False)
    await _prepare_for_queries(run)
    if state.rollback and state.live == "source":
        await _prepare_reverse_replication(run)
    tables = await together(*(description.table_versions(side.session) for side in sides))
    catalogs = await together(*(description.catalog_version(side.session) for side in sides))
    require_equal((await verify(run)).differences)
    await _catch_up(run, link)
    return tables, catalogs


async def _prepare_for_queries(run: ImportRun) -> None:
    run.tracker.step("statistics")
    tables = await relations(run.follower.session, "relkind IN ('r', 'p', 'm') AND NOT relispartition")
    await run.follower.in_parallel(
        tables, lambda session, table: session.execute(f"ANALYZE {table}"), 2, synchronous_commit="off"
    )
    run.tracker.step("materialized views")
    await schema.refresh_views(run)


async def _prepare_reverse_replication(run: ImportRun) -> None:
    run.tracker.step("reverse replication")
    reverse_link = ReplicationLink(run, "target")
    await identities.set_identities(run, run.target)
    await reverse_link.publish(
        table.identifier for table in await read_tables(run.target.session) if run.state.replicates(table)
    )
    await identities.watch_keys(run.target)
    await reverse_link.subscribe()
    failover = ", failover => true" if run.target.major >= 17 else ""
    async with run.target.worker() as session:
        create = f"SELECT pg_create_logical_replication_slot({literal(reverse_link.name)}, 'pgoutput'{failover})"
        await create_slot(run, run.target, session, create)


async def _catch_up(run: ImportRun, link: ReplicationLink) -> None:
    run.tracker.step("catch up")
    shortest = float("inf")
    deadline = time.monotonic() + run.options.timeout
    while time.monotonic() < deadline:
        await guard.wait_for_writers(run.live, time.monotonic() + run.options.timeout)
        started = time.monotonic()
        await link.drain()
        if (lag := time.monotonic() - started) < _SHORT_LAG:
            return
        if lag < 0.9 * shortest:  # Keep waiting while the lag clearly shrinks.
            shortest = lag
            deadline = time.monotonic() + run.options.timeout
    raise Refused(
        f"The {run.follower.name} stays {shortest:.1f} s or more behind. Try again when the application writes less.",
        reason=STALLED,
    )


async def _close_live_side(run: ImportRun) -> float:
    """Return the time at which the pause began."""
    run.tracker.step("switch")
    paused_at = None
    timeout = run.options.timeout
    if run.router and not run.state.offline:
        paused_at = time.monotonic()
        timeout = min(timeout, 5.0)
        await run.router.pause()
    async with guard.writes_held(run.live, timeout) as held_at:
        await guard.close(run.live)
    return paused_at or held_at


async def _drain(run: ImportRun, tables: list[str], catalogs: list[str]) -> None:
    """Apply the last changes, and make sure that the verification still holds."""
    sides = run.live, run.follower
    await ReplicationLink(run, run.state.live).drain()
    await guard.end_sessions(run.live)  # By now, the last commits have been acknowledged.
    await guard.confirm_closed(run.live)
    current = await together(*(description.catalog_version(side.session) for side in sides))
    if current != catalogs or await description.extension_rows(run.live.session):
        require_equal((await compare_schemas(run)).differences)
        if tables != await together(*(description.table_versions(side.session) for side in sides)):
            require_equal(["a table was altered after its rows were compared"])


async def _copy_offline(run: ImportRun) -> None:
    await guard.end_sessions(run.source)
    await guard.confirm_closed(run.source)
    if (await verify(run)).differences:
        await initial_copy.copy_from_start(run)
        await initial_copy.complete_copy(run)
        require_equal((await verify(run)).differences)
    await _prepare_for_queries(run)
    require_equal((await compare_schemas(run)).differences)


async def _copy_sequences(run: ImportRun) -> None:
    old = run.live
    new = run.follower
    copied = f"({IMPORTED_RELATION} OR {CONFIGURATION})"
    readable, writable = await together(
        read_sequences(old.session, f"{copied} AND {READABLE}"),
        read_sequences(new.session, f"{copied} AND has_table_privilege(c.oid, 'UPDATE')"),
    )
    readable_names = {sequence.identifier for sequence in readable}
    writable_names = {sequence.identifier for sequence in writable}
    if unwritable := sorted(readable_names - writable_names):
        await _refuse_repeated_values(run, unwritable)
        run.state.warnings.append(f"The {new.name}'s login could not set these sequences: {', '.join(unwritable)}.")
    if unreadable := writable_names - readable_names:
        await _advance_past_rows(new, unreadable)
    positions = await read_positions(
        old.session, [sequence for sequence in readable if sequence.identifier in writable_names]
    )
    # The update makes this a synchronous commit even without sequences, which also flushes the applied changes.
    await new.session.execute(f"{set_positions_sql(positions)}; UPDATE matriarch_import.state SET side = side")


async def _refuse_repeated_values(run: ImportRun, unwritable: list[str]) -> None:
    """Refuse if an application's sequence that cannot be set would give out used values again."""
    new = run.follower
    imported = await read_sequences(run.live.session, IMPORTED_RELATION)
    used = await read_positions(run.live.session, [each for each in imported if each.identifier in unwritable])
    readable = await read_sequences(new.session, f"{IMPORTED_RELATION} AND {READABLE}")
    reached = {
        sequence.identifier: position.progress(sequence.increment)
        for sequence, position in (await read_positions(new.session, readable)).items()
    }
    for sequence, position in used.items():
        name = sequence.identifier
        if name not in reached or reached[name] < position.progress(sequence.increment):
            raise Refused(
                f"The {new.name}'s login cannot set the sequence {sequence.printed_name}, which would give out used "
                f"values again. Grant {new.login} SELECT and UPDATE on it, on both sides. On the {new.name}, first run "
                "SET default_transaction_read_only = off.",
                reason=DIFFERS,
            )


async def _advance_past_rows(side: Side, sequences: set[str]) -> None:
    tables = {table.oid: table for table in await catalog.read_tables(side.session, "relkind IN ('r', 'p')")}
    for oid, uses in (await read_sequence_uses(side.session, tables)).items():
        for use in uses:
            if use.is_integer and use.sequence.identifier in sequences:
                last = await read_furthest(side.session, use.sequence, quote(use.column), tables[oid].identifier)
                if last is not None:
                    await advance(side.session, use.sequence, last)


async def _commit(run: ImportRun) -> None:
    state = run.state
    state.phase = Phase.CUT_OVER if state.live == "source" else Phase.ROLLED_BACK
    state.live = run.follower.name
    state.pause_seconds = None
    await write_state(run.target, state)


async def _open_live_side(run: ImportRun) -> None:
    await restore_login_defaults(run.live, run.state)
    await guard.reopen(run.live, read_only=run.state.live == "source" and run.state.source_read_only)
    if run.router:
        await run.router.switch(run.state.live)
        await run.router.resume()


async def _settle_replication(run: ImportRun) -> None:
    forward = ReplicationLink(run, "source")
    reverse_link = ReplicationLink(run, "target")
    if run.state.should_replicate:
        await identities.try_identities(run, _IDENTITY_WAIT)
    if run.state.phase != Phase.CUT_OVER:
        await reverse_link.drop()
        return
    await forward.drop()  # first, so that no change can travel in a circle
    if await reverse_link.subscription_oid():
        await reverse_link.enable()
