"""Run the user's own migration tool, which waits in another container of the Job's Pod.

The containers share one folder. We write `env`, which the other container's shell reads before it starts the command,
and it writes the exit code to `exit`. `resources/jobs/migration_job.py` has that side. The command's output stays in
its container's log, because it may contain credentials.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import shutil
import time
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit

from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import Refused
from matriarch.common.migration_paths import EXCHANGE_FOLDER, TOOL_LOGIN_FOLDER
from matriarch.jobs.migration_spec import MigrationOptions
from matriarch.migrations.comparison.tables import Comparison, open_comparison
from matriarch.migrations.database import open_database
from matriarch.migrations.drivers.base import LOCK_MODES, Lock, Table
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.rehearsal import Rehearsal, RehearsedMigration
from matriarch.migrations.runner import Failure
from matriarch.postgres.session_settings import as_options
from matriarch.postgres.sql import quote
from matriarch.postgres.temporary_login import TOOL_LOGIN
from matriarch.sql.row_security import filtered_tables
from matriarch.sql.server import Server
from matriarch.sql.sessions import connect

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

    def describe(self) -> str:
        return f"The command exited with code {self.exit_code}; see the log of the Job's container `tool`."


def environment(url: str, options: MigrationOptions) -> dict[str, str]:
    """Return the variables that point the tool at the database. Drivers built on libpq also honour the timeouts."""
    if is_sqlite_url(url):
        return {"DATABASE_URL": url}
    parts = urlsplit(url)
    settings = f"-c lock_timeout={options.lock_timeout}s -c statement_timeout={options.statement_timeout}s"
    settings += " -c row_security=off"  # also for a tool that logs in with credentials of its own
    if options.schema is not None:
        settings += " " + as_options({"search_path": quote(options.schema)})
    return {
        "DATABASE_URL": url.partition("?")[0],  # Drivers disagree on parameters.
        "PGHOST": parts.hostname or "",
        "PGPORT": str(parts.port or 5432),
        "PGUSER": unquote(parts.username or ""),
        "PGPASSWORD": unquote(parts.password or ""),
        "PGDATABASE": unquote(parts.path.removeprefix("/")),
        "PGOPTIONS": settings,
    }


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
    script = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in environment(url, options).items())
    for authority in parse_qs(urlsplit(url).query).get("sslrootcert", ()):
        shutil.copyfile(authority, folder / "ca.crt")
        script += _TLS_SCRIPT.format(authority=shlex.quote(str(folder / "ca.crt")))
    (folder / "env.new").write_text(script)
    (folder / "env.new").rename(folder / "env")
    started, ended = folder / "started", folder / "exit"
    while not (ended.exists() and (code := ended.read_text().strip())):  # noqa: ASYNC110 - written by another container
        await asyncio.sleep(POLL_INTERVAL)
    seconds = min(ended.stat().st_mtime, time.time()) - started.stat().st_mtime
    return CommandOutcome(int(code), round(seconds * 1000))


async def rehearse(url: str, options: MigrationOptions, scratch: Path | None = None) -> Rehearsal:
    """Run the command against a copy. It counts as one migration, which is named after its image."""
    with open_comparison(scratch) as comparison:
        return await _rehearse(url, options, comparison)


async def _rehearse(url: str, options: MigrationOptions, comparison: Comparison) -> Rehearsal:
    async with open_database(url) as copy:
        tables = await copy.read_tables()
        await comparison.start(copy)
    locks: set[Lock] = set()
    plain_url = url.partition("?")[0]
    sampling = asyncio.create_task(_sample_locks(plain_url, tables, locks))
    try:
        outcome = await run(url, options)
    finally:
        sampling.cancel()
        await asyncio.gather(sampling, return_exceptions=True)
    if outcome.exit_code != 0:
        cause = outcome.describe().removesuffix(".")
        return Rehearsal(
            (), Failure(options.image, MigrationReason.COMMAND_FAILED, "Unknown", cause, cause, needs_resolve=False)
        )
    async with open_database(url) as copy:
        found = await comparison.compare(copy)
    strongest = max(locks, key=Lock.strength, default=None)
    return Rehearsal((RehearsedMigration.of(options.image, outcome.milliseconds / 1000, strongest, found),))


async def _sample_locks(url: str, tables: tuple[Table, ...], seen: set[Lock]) -> None:
    """Add the locks that other sessions hold on these PostgreSQL tables to `seen`, until cancelled."""
    if is_sqlite_url(url):
        return
    labels = {table.id: table.label for table in tables}
    connection = await connect({}, dsn=url, timeout=10, command_timeout=10)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(connection.terminate)
        while True:
            held = await connection.fetch("SELECT relation, mode FROM pg_locks WHERE granted")
            seen.update(Lock(mode, labels[oid]) for oid, mode in held if oid in labels and mode in LOCK_MODES)
            await asyncio.sleep(POLL_INTERVAL)
