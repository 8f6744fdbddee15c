"""Turn a disposable copy of a data directory into one of a newer major version.

pg_upgrade starts the old server, writes to its directory, and with `--link` takes over its files. It therefore only
ever sees a copy: a restored backup in the rehearsal, or a copy of the stopped primary's directory.
"""

from __future__ import annotations

import logging
import re
import shutil
import textwrap
from pathlib import Path

from matriarch.backup.postgresql.drill.programs import ProgramFailedError, run_program
from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.major_upgrade import attribute_versions, contents
from matriarch.major_upgrade.servers import disown, private_server, running, startable_by_pg_upgrade
from matriarch.postgres.config.preload import AT_START, EXTENSION_LIBRARIES
from matriarch.postgres.session_settings import as_options
from matriarch.postgres.sql import quote
from matriarch.sql.reindex.databases import CLIENT_NAME, read_databases
from matriarch.sql.reindex.indexes import rebuild_affected_indexes
from matriarch.sql.reindex.stored_results import stored_result_warnings
from matriarch.sql.server import Server

log = logging.getLogger(__name__)

_JOBS = 2
_LOCK_LIMITS = {"max_connections": 100, "max_locks_per_transaction": 256}  # Restoring a schema locks many tables.


async def upgrade_copy(copy: Path, source: int, result: Path, target: int) -> list[str]:
    """Create `result` from `copy`, which it uses up, on the same file system. Return warnings. Raises Refused."""
    if tablespaces := await in_thread(lambda: [path.name for path in (copy / "pg_tblspc").iterdir()]):
        raise contents.tablespace_error(tablespaces)  # The copy's links lead to the original's files.
    async with private_server(source, copy) as old, private_server(target, result) as new:
        control = await old.read_control()
        disown(copy)
        for name, least in _LOCK_LIMITS.items():
            old.overrides[name] = new.overrides[name] = str(max(control.critical[name], least))
        log.info("inspecting the copy")
        async with running(old) as server:
            closed = await read_databases(server, closed=True)  # pg_upgrade rejects these
            await _allow_connections(server, closed, allowed=True)
            source_contents = await contents.read_contents(server)
            new.superuser = source_contents.superuser
            await new.create(checksums=control.checksums)  # pg_upgrade replaces its locale with the old one.
            async with running(new) as empty:
                capabilities = await contents.read_capabilities(empty)
            contents.require_upgradable(source_contents, capabilities)
            old.overrides |= await _prepare_copy(server, source_contents, capabilities)

        libraries = EXTENSION_LIBRARIES | {name: name for name in AT_START}
        preload = ",".join(library for name, library in libraries.items() if name in source_contents.extensions)
        old.overrides["shared_preload_libraries"] = new.overrides["shared_preload_libraries"] = preload
        log.info("running pg_upgrade")
        async with startable_by_pg_upgrade(old), startable_by_pg_upgrade(new):
            warnings = await _run_pg_upgrade(old, new)

        async with running(new) as server:
            for database in source_contents.extensions.get("pgaudit", ()):
                await _recreate_pgaudit(server, database)
            await rebuild_affected_indexes(server)
            warnings = await stored_result_warnings(server, await read_databases(server)) + warnings
            log.info("collecting the statistics that pg_upgrade does not carry over")
            where = ("-h", new.sockets, "-U", source_contents.superuser)
            flags = ("--all", "--analyze-only", "--missing-stats-only")
            await run_program(new.program("vacuumdb"), *where, *flags, env=_client_options(new))
            await _allow_connections(server, closed, allowed=False)
    return contents.security_warnings(source_contents, capabilities) + warnings


async def _prepare_copy(server: Server, found: contents.Contents, target: contents.Capabilities) -> dict[str, str]:
    """Remove what must not reach the new version. Return the settings that the copy needs from now on."""
    async with server.session("postgres", name=CLIENT_NAME) as session:
        await session.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    if target.has_attribute_versions or not found.has_attribute_versions:
        return {}
    for database in await read_databases(server):
        async with server.session(database, name=CLIENT_NAME) as session:
            await attribute_versions.remove(session)
    return {attribute_versions.SETTING: "disabled"}  # The constants in views and defaults still have their versions.


async def _recreate_pgaudit(server: Server, database: str) -> None:
    """pgaudit's versions are tied to PostgreSQL's, with no update between them. It stores no data."""
    async with server.session(database, name=CLIENT_NAME) as session:
        schema = await session.fetchval("SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'pgaudit'")
        await session.execute(f"DROP EXTENSION pgaudit; CREATE EXTENSION pgaudit SCHEMA {schema}")


async def _allow_connections(server: Server, databases: list[str], *, allowed: bool) -> None:
    async with server.session("postgres", name=CLIENT_NAME) as session:
        for name in databases:
            await session.execute(f"ALTER DATABASE {quote(name)} ALLOW_CONNECTIONS {allowed}")


async def _run_pg_upgrade(old: TemporaryServer, new: TemporaryServer) -> list[str]:
    folder = new.data / "pg_upgrade_output.d"
    try:
        output = await run_program(
            new.program("pg_upgrade"),
            *("-b", old.bin_dir, "-d", old.data, "-B", new.bin_dir, "-D", new.data),
            *("-U", new.superuser, "--socketdir", new.sockets, "--jobs", _JOBS, "--link", "--no-sync", "--retain"),
            cwd=new.folder,
            env=_client_options(old),
        )
    except ProgramFailedError as error:
        files = _read_reports(folder, ".txt", ".log")
        raise Refused(explain_failure(error.output, files), reason=Reason.UPGRADE_FAILED) from None
    warnings = extract_warnings(output, _read_reports(folder, ".txt") | _read_reports(new.folder, ".sql"))
    await in_thread(lambda: shutil.rmtree(folder))  # It has a dump of the roles, with their password hashes.
    for warning in warnings:
        log.warning("%s", warning)
    return [textwrap.shorten(warning, 700, placeholder=" (more in the Job's log)") for warning in warnings]


def _client_options(temporary: TemporaryServer) -> dict[str, str]:
    """Return the variable that overrides a database's own settings, such as its default role and timeouts."""
    return {"PGOPTIONS": as_options(temporary.server.parameters)}


def _read_reports(folder: Path, *suffixes: str) -> dict[str, str]:
    return {
        path.name: path.read_text(errors="replace") for path in sorted(folder.rglob("*")) if path.suffix in suffixes
    }


def extract_warnings(output: str, files: dict[str, str]) -> list[str]:
    """Return what a successful pg_upgrade printed for each step that was not `ok`, with the files that it names."""
    # The server's notices can separate a step from its status. Rebuilding the indexes resolves this one.
    output = re.sub(r"WARNING: .* has a collation version mismatch\n((DETAIL|HINT): .*\n)*", "", output)
    steps = re.split(r"(?m)^(?:.* )?(ok|warning|notice)$", output)
    warnings = []
    for status, text in zip(steps[1::2], steps[2::2], strict=True):
        if status == "ok":
            warnings += re.findall(r"(?im)^.*\bwarning: .*", text)
            continue
        # The text ends with the first paragraph. Its files will not exist any more, so their content is included.
        paragraph = text.strip().partition("\n\n")[0]
        warnings.append(
            re.sub(r"(?m)^ +(\S+)$", lambda path: f"[{files.get(Path(path[1]).name, path[1]).strip()}]", paragraph)
        )
    return [f"pg_upgrade: {' '.join(warning.split())}" for warning in warnings]


def explain_failure(output: str, files: dict[str, str]) -> str:
    """Summarize a failure from pg_upgrade's output, the lists of objects that it wrote, and its logs.

    Only error lines are taken from the logs, because the statements there can contain passwords.
    """
    failed = re.split(r"\s+ok\n", output)[-1]
    summary = re.sub(r"A list of .*|Consult the last few lines .*|Failure, exiting.*", "", failed, flags=re.DOTALL)
    details = [text for name, text in files.items() if name.endswith(".txt")]
    for text in (text for name, text in files.items() if name.endswith(".log")):
        details += re.findall(r"(?:ERROR|FATAL): .*", text)[:1]
    parts = (" ".join(summary.split())[-500:], " ".join(" ".join(dict.fromkeys(details)).split())[:400])
    return f"pg_upgrade failed: {' '.join(parts)}".strip()
