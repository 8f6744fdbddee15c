"""Rehearse the user's own migration tool, and run it in another container of a Job's Pod.

The containers share one folder. We write `env`, which the other container's shell reads before it starts the command,
and it writes the exit code to `exit`. `resources/jobs/migration_job.py` has that side. The command's output stays in
its container's log, because it may contain credentials. `other_tools/` runs the tool without Kubernetes.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import shutil
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.migration_paths import EXCHANGE_FOLDER, TOOL_LOGIN_FOLDER
from matriarch.jobs.migration_spec import MigrationOptions
from matriarch.migrations.comparison.sqlite_pages import untouched_tables
from matriarch.migrations.comparison.tables import open_comparison
from matriarch.migrations.database import open_database
from matriarch.migrations.drivers.base import LOCK_MODES, Lock, Table, Timeouts
from matriarch.migrations.known_tools import TOOL_HISTORIES
from matriarch.migrations.other_tools.dropped_protections import watch_protections, with_lost_protections
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.rehearsal import Rehearsal, RehearsedMigration
from matriarch.migrations.restored_copy import Copy
from matriarch.migrations.runner import Failure
from matriarch.postgres.session_settings import as_options
from matriarch.postgres.sql import quote
from matriarch.postgres.temporary_login import TOOL_LOGIN
from matriarch.sql.row_security import filtered_tables
from matriarch.sql.server import Server

POLL_INTERVAL = 0.05
"""Seconds between checks for the exit code, and between samples of the locks. A shorter lock can be missed."""

# The user's own values win. PGSSL is for Postgres.js. Node.js reads only one file of extra CAs, so ours joins theirs.
_TLS_SCRIPT = """
matriarch_ca={authority}
export PGSSLMODE="${{PGSSLMODE:-verify-full}}" PGSSL="${{PGSSL:-verify-full}}"
export PGSSLROOTCERT="${{PGSSLROOTCERT:-$matriarch_ca}}"
if [ -r "$NODE_EXTRA_CA_CERTS" ] && cat "$matriarch_ca" "$NODE_EXTRA_CA_CERTS" > "$matriarch_ca.node"; then
  export NODE_EXTRA_CA_CERTS="$matriarch_ca.node"
else
  export NODE_EXTRA_CA_CERTS="$matriarch_ca"
fi
"""


@dataclass(frozen=True, slots=True)
class CommandOutcome:
    exit_code: int
    milliseconds: int
    output: str | None = field(default=None, repr=False)  # its end; None in a Pod

    def describe(self) -> str:
        place = "; see the log of the Job's container `tool`" if self.output is None else ""
        return f"The command exited with code {self.exit_code}{place}."


def libpq_environment(url: str, timeouts: Timeouts) -> dict[str, str]:
    """Return the variables that point libpq and node-postgres at the database, and apply the timeouts."""
    if is_sqlite_url(url):
        return {}
    server = Server.from_url(url)
    settings = {
        "lock_timeout": str(round(timeouts.lock * 1000)),
        "statement_timeout": str(round(timeouts.statement * 1000)),
        "row_security": "off",  # also for a tool that logs in with credentials of its own
        **({"search_path": quote(server.schema)} if server.schema else {}),
    }
    variables = {
        "PGHOST": server.settings.get("host"),
        "PGPORT": server.settings.get("port") or os.environ.get("PGPORT", "5432"),
        "PGUSER": server.settings.get("user"),
        "PGPASSWORD": server.password,
        "PGDATABASE": server.database or "postgres",
        "PGOPTIONS": f"{as_options(settings)} {server.settings.get('options', '')}".strip(),
    }
    return {name: value for name, value in variables.items() if value}


async def deploy_url(application_url: str) -> str:
    """Return the URL of the login from `controller/migration/tool_login.py`, or else the application's.

    Raises Refused if only the application's login works and policies hide rows from it, and Unavailable.
    """
    if is_sqlite_url(application_url):
        return application_url
    server = Server.from_url(application_url)
    try:
        url = f"{Path(TOOL_LOGIN_FOLDER, 'uri').read_text()}?{urlsplit(application_url).query}"  # noqa: ASYNC240
        async with Server.from_url(url).session(server.database or "", name="matriarch migrate"):
            return url
    except FileNotFoundError:
        cause = "The operator has not created it; see the operator's log."
    except Refused as error:
        cause = f"{error} Admit it in the cluster's own pg_hba rules."
    async with server.session(server.database or "", name="matriarch migrate") as session:
        filtered = [table.name for table in await filtered_tables(session) if not table.of_extension]
    if filtered:
        raise Refused(
            f"The command was not run. Row-level security would hide rows of {filtered[0]} from it, so it needs the "
            f"login {TOOL_LOGIN}. {cause}",
            reason=MigrationReason.DATABASE_REFUSED,
        )
    return application_url


async def run(url: str, options: MigrationOptions) -> CommandOutcome:
    """Start the command and wait for it. It trusts the URL's `sslrootcert`. The Job's deadline limits the wait."""
    folder = Path(EXCHANGE_FOLDER)
    variables = libpq_environment(url, Timeouts(options.lock_timeout, options.statement_timeout))
    variables["DATABASE_URL"] = url.partition("?")[0]  # Drivers disagree on parameters.
    script = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items())
    for authority in parse_qs(urlsplit(url).query).get("sslrootcert", ()):
        shutil.copyfile(authority, folder / "ca.crt")
        script += _TLS_SCRIPT.format(authority=shlex.quote(str(folder / "ca.crt")))
    (folder / "env.new").write_text(script)
    (folder / "env.new").rename(folder / "env")
    started = folder / "started"
    ended = folder / "exit"
    while not (ended.exists() and (code := ended.read_text().strip())):  # noqa: ASYNC110 - written by another container
        await asyncio.sleep(POLL_INTERVAL)
    seconds = min(ended.stat().st_mtime, time.time()) - started.stat().st_mtime
    return CommandOutcome(int(code), round(seconds * 1000))


async def run_on_copy(copy: Copy, options: MigrationOptions) -> CommandOutcome:
    """Like `run`. Raises Refused (CopyNotReached) if the command succeeds without a connection to the copy."""
    was_opened = await watch_copy(copy)
    outcome = await run(copy.url, options)
    if outcome.exit_code == 0 and not await was_opened():
        raise copy_not_opened()
    return outcome


def copy_not_opened() -> Refused:
    return Refused(
        "The command succeeded without opening the copy, so nothing was rehearsed. It may have migrated another "
        "database: check that one, and make the command take its database from DATABASE_URL.",
        reason=MigrationReason.COPY_NOT_REACHED,
    )


async def rehearse(
    copy: Copy, name: str, run_tool: Callable[[], Awaitable[CommandOutcome]], scratch: Path | None = None
) -> Rehearsal:
    """Compare the copy before and after `run_tool`, which counts as one migration with this name."""
    protected = await watch_protections(copy)
    with open_comparison(scratch, copy.original_url) as comparison:
        async with open_database(copy.url) as database:
            tables = await database.read_tables()
            await comparison.start(database)
        locks: set[Lock] = set()
        sampling = asyncio.create_task(_sample_locks(copy, tables, locks))
        try:
            outcome = await run_tool()
        finally:
            sampling.cancel()
            await asyncio.gather(sampling, return_exceptions=True)
        if outcome.exit_code != 0:
            cause = outcome.describe().removesuffix(".")
            message = outcome.output or cause
            failure = Failure(name, MigrationReason.COMMAND_FAILED, "Unknown", cause, message, needs_resolve=False)
            return Rehearsal((), failure)
        await end_sessions(copy)
        untouched: frozenset[str] = frozenset()
        if copy.original_url and is_sqlite_url(copy.url):
            untouched = await asyncio.to_thread(untouched_tables, *map(sqlite_path, (copy.original_url, copy.url)))
        async with open_database(copy.url) as database:
            differences = await comparison.compare(database, untouched=untouched)
    losses = await with_lost_protections(copy, protected, differences.losses)
    differences.losses = [loss for loss in losses if loss.table not in TOOL_HISTORIES or loss.kind != "Rows"]
    differences.changed = [rows for rows in differences.changed if rows.table not in TOOL_HISTORIES]
    strongest = max(locks, key=Lock.strength, default=None)
    return Rehearsal((RehearsedMigration.of(name, outcome.milliseconds / 1000, strongest, differences),))


async def watch_copy(copy: Copy) -> Callable[[], Awaitable[bool]]:
    """Return a function that reports whether the copy has been opened since this call."""
    if copy.superuser is not None:
        sessions = await end_sessions(copy)

        async def had_session() -> bool:
            return await end_sessions(copy) > sessions

        return had_session

    # In WAL mode, even a reader creates files beside the database, which changes the folder's modification time.
    async with open_database(copy.url, durable=False) as database:
        await database.query("PRAGMA journal_mode = WAL")
    folder = sqlite_path(copy.url).parent
    os.utime(folder, (0, 0))

    async def has_folder_changed() -> bool:
        return folder.stat().st_mtime > 0

    return has_folder_changed


async def end_sessions(copy: Copy) -> int:
    """End the sessions of a PostgreSQL copy, which publishes their statistics. Return how many it has ever had."""
    if copy.superuser is None:
        return 0
    database = Server.from_url(copy.url).database
    async with copy.superuser.session("template1", name="matriarch rehearsal") as session:
        await session.execute(
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = $1", database
        )
        return int(await session.fetchval("SELECT sessions FROM pg_stat_database WHERE datname = $1", database))


async def _sample_locks(copy: Copy, tables: tuple[Table, ...], seen: set[Lock]) -> None:
    """Add the locks that other sessions hold on these tables to `seen`, until cancelled."""
    if copy.superuser is None:
        seen.add(Lock("DatabaseWriteLock"))
        return
    labels = {table.id: table.label for table in tables if table.label not in TOOL_HISTORIES}
    async with copy.superuser.session("template1", name="matriarch rehearsal") as session:
        while True:
            held = await session.fetch("SELECT relation, mode FROM pg_locks WHERE granted")
            seen.update(Lock(mode, labels[oid]) for oid, mode in held if oid in labels and mode in LOCK_MODES)
            await asyncio.sleep(POLL_INTERVAL)
