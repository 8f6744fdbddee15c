"""Compare the schema and every row of both databases at one consistent point, while the application writes.

The live side's writers wait for a few milliseconds, during which a marker is written and a snapshot is taken. On the
follower, a row lock stops the apply worker at that marker until a snapshot has been taken there too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime

from matriarch.backup.postgresql.databases import format_names
from matriarch.common.cancellation import together
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.online_import import description, guard
from matriarch.online_import.catalog import ImportedTable, read_tables
from matriarch.online_import.model import DIFFERS, Verification
from matriarch.online_import.replication import ReplicationLink
from matriarch.online_import.side import BEGIN_SNAPSHOT, Side
from matriarch.online_import.state import ImportRun
from matriarch.postgres.sql import literal, quote_list
from matriarch.sql.rows import RowsDigest, hash_rows
from matriarch.sql.server import Session

_ROUNDS = 5
_REWRITTEN = "SELECT relfilenode <> pg_relation_filenode(oid) FROM pg_class WHERE oid = $1::text::regclass"


async def timeline(side: Side) -> str:
    return str(await side.session.fetchval("SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"))


def require_equal(differences: Sequence[str]) -> None:
    if differences:
        raise Refused(
            f"The databases differ, so nothing was switched: {format_names(list(differences))}. Make the same schema "
            "change on both sides. Before a cut-over, `start` can also copy again.",
            reason=DIFFERS,
        )


async def accept_definitions(run: ImportRun, consent: Callable[[str], None]) -> None:
    """Show the definitions that have changed on both sides and print differently, and record them as equal."""
    state = run.state
    if state.agreed is None or state.offline:
        return
    source, target = await description.describe_both(run)
    if not (keys := description.changed_on_both_sides(source, target, state.agreed)):
        return
    source_texts, target_texts = await description.describe_both(run, as_text=True)
    pairs: dict[str, tuple[str, str]] = {}
    for key in keys:
        source_text = _one_line(source_texts.get(key, ""))
        target_text = _one_line(target_texts.get(key, ""))
        # Every version prints a quoted function body as it was written.
        if _function_body(source_text) == _function_body(target_text):
            pairs[key] = (source_text, target_text)
    if pairs:
        shown = "".join(f"\n{key}\n  source: {old}\n  target: {new}" for key, (old, new) in pairs.items())
        consent(f"The two versions print these definitions differently. Continue only if they mean the same.{shown}")
        state.equivalent |= {key: [source[key], target[key]] for key in pairs}
        await run.save()


def _one_line(text: str) -> str:
    return " ".join(text.split())


def _function_body(definition: str) -> str:
    return definition.partition("$function$")[2]


async def compare_schemas(run: ImportRun) -> Verification:
    state = run.state
    live = run.live.session
    source, target = await description.describe_both(run)
    differences = description.differences(source, target, state.equivalent)
    not_replicated = [*await description.unsupported_objects(live), *await description.extension_rows(live)]
    if not state.offline:
        published = await ReplicationLink(run, state.live).published()
        not_replicated += [
            f"table {table}"
            for table in await read_tables(live)
            if state.replicates(table) and table.identifier not in published
        ]
    differences = [f"{name}: not replicated" for name in not_replicated] + differences
    if not differences and state.agreed is not None:
        state.agreed = description.fingerprints(source, target)
    return Verification(schema_objects=len(source), differences=tuple(differences))


async def verify(run: ImportRun) -> Verification:
    run.tracker.step("verify")
    result = await compare_schemas(run)
    if not result.differences:
        if not run.state.offline:
            await guard.install(run.live, run.options.timeout)
        tables = [
            table for table in await read_tables(run.live.session) if run.state.offline or run.state.replicates(table)
        ]
        rows, differences = await _compare_rows(run, tables)
        result = Verification(
            tables=len(tables), rows=rows, schema_objects=result.schema_objects, differences=differences
        )
    run.state.verified_at = None if result.differences else f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    run.state.timeline = "" if result.differences else await timeline(run.target)
    await run.save()
    return result


async def _compare_rows(run: ImportRun, tables: Sequence[ImportedTable]) -> tuple[int, tuple[str, ...]]:
    run.tracker.step("verify", bytes_total=sum(table.size for table in tables), tables_total=len(tables))
    rows = 0
    differences = []
    for _ in range(_ROUNDS):
        rewritten = []
        async with run.live.worker() as live, run.follower.worker() as follower:
            await _take_snapshots(run, live, follower)
            for table in reversed(tables):
                run.tracker.note = str(table)
                on_live, on_follower = await together(_hash(live, table), _hash(follower, table))
                if on_live is None or on_follower is None:
                    rewritten.append(table)
                    continue
                if on_live != on_follower:
                    counts = f"{on_live.rows:,} on the {run.live.name}, {on_follower.rows:,} on the {run.follower.name}"
                    differences.append(f"table {table}: the rows differ ({counts})")
                rows += on_live.rows
                run.tracker.tables_done += 1
                run.tracker.count(table.size)
        if not rewritten:
            return rows, tuple(differences)
        tables = rewritten
    raise Unavailable(f"{tables[0]} was truncated during every attempt to compare it.", reason=Reason.SOURCE_CHANGED)


async def _take_snapshots(run: ImportRun, live: Session, follower: Session) -> None:
    begin = f"{BEGIN_SNAPSHOT}; SELECT; SAVEPOINT unlocked"
    if run.state.offline:
        await together(live.execute(begin), follower.execute(begin))
        return
    link = ReplicationLink(run, run.state.live)
    await link.drain()  # No earlier marker may still be on its way.
    async with run.follower.worker() as blocker:
        await blocker.execute("BEGIN; SELECT FROM matriarch_import.marker FOR UPDATE")
        pid = await blocker.fetchval("SELECT pg_backend_pid()")
        async with guard.writes_held(run.live, run.options.timeout):
            await together(link.send_marker(), live.execute(begin))
        await link.wait_until(
            f"""SELECT true FROM pg_stat_subscription
                WHERE subname = {literal(link.name)} AND {pid} = ANY (pg_blocking_pids(pid))"""
        )
        await follower.execute(begin)
        await blocker.execute("ROLLBACK")


async def _hash(session: Session, table: ImportedTable) -> RowsDigest | None:
    """Return the row count and hash, or None if the table was truncated or rewritten after the snapshot."""
    hashed = await hash_rows(session, quote_list(table.copied_columns), table.own_rows)
    rewritten = await session.fetchval(_REWRITTEN, table.identifier)
    await session.execute("ROLLBACK TO unlocked")  # Holding one table's lock at a time cannot cause a deadlock.
    return None if rewritten else hashed
