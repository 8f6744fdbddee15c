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

# Lengths in characters. These texts end up in a status, which must stay short.
_MAX_WARNING = 700
_MAX_SUMMARY = 500
_MAX_DETAILS = 400

# pg_upgrade prints a line for each step, and a paragraph after a step that is not `ok`:
#
#   Checking cluster versions                                     ok
#   Checking for extension updates                                notice
#
#   Your installation contains extensions that should be updated [...] The file
#       update_extensions.sql
#   [...]
_STEP_STATUS = re.compile(r"(?m)^(?:.* )?(ok|warning|notice)$")
_END_OF_SUCCESSFUL_STEP = re.compile(r"\s+ok\n")
_REPORT_PATH = re.compile(r"(?m)^ +(?P<path>\S+)$")
_WARNING_LINE = re.compile(r"(?im)^.*\bwarning: .*")
_COLLATION_WARNING = re.compile(r"WARNING: .* has a collation version mismatch\n((DETAIL|HINT): .*\n)*")
_FAILURE_FOOTER = re.compile(r"A list of .*|Consult the last few lines .*|Failure, exiting.*", re.DOTALL)
_LOGGED_ERROR = re.compile(r"(?:ERROR|FATAL): .*")


async def upgrade_copy(copy: Path, old_major: int, new_directory: Path, new_major: int) -> list[str]:
    """Create `new_directory` from `copy`, which it uses up, on the same file system.

    Returns warnings. Raises Refused.
    """
    if tablespaces := await in_thread(lambda: [path.name for path in (copy / "pg_tblspc").iterdir()]):
        raise contents.tablespace_error(tablespaces)  # The copy's links lead to the original's files.
    async with private_server(old_major, copy) as old, private_server(new_major, new_directory) as new:
        control = await old.read_control()
        disown(copy)
        for name, minimum in _LOCK_LIMITS.items():
            old.overrides[name] = new.overrides[name] = str(max(control.critical[name], minimum))
        log.info("inspecting the copy")
        async with running(old) as server:
            closed_databases = await read_databases(server, closed=True)  # pg_upgrade rejects these
            await _allow_connections(server, closed_databases, allowed=True)
            source_contents = await contents.read_contents(server)
            new.superuser = source_contents.superuser
            await new.create(checksums=control.checksums)  # pg_upgrade replaces its locale with the old one.
            async with running(new) as empty:
                capabilities = await contents.read_capabilities(empty)
            contents.require_upgradable(source_contents, capabilities)
            old.overrides |= await _prepare_copy(server, source_contents, capabilities)

        preload = _preload_libraries(source_contents)
        old.overrides["shared_preload_libraries"] = preload
        new.overrides["shared_preload_libraries"] = preload
        log.info("running pg_upgrade")
        async with startable_by_pg_upgrade(old), startable_by_pg_upgrade(new):
            warnings = await _run_pg_upgrade(old, new)

        async with running(new) as server:
            warnings = await _finish_upgrade(new, server, source_contents) + warnings
            await _allow_connections(server, closed_databases, allowed=False)
    return contents.security_warnings(source_contents, capabilities) + warnings


def _preload_libraries(source: contents.Contents) -> str:
    libraries = EXTENSION_LIBRARIES | {name: name for name in AT_START}
    return ",".join(library for name, library in libraries.items() if name in source.extensions)


async def _finish_upgrade(new: TemporaryServer, server: Server, source: contents.Contents) -> list[str]:
    """Update pgaudit, indexes and statistics on the running new server. Return warnings."""
    for database in source.extensions.get("pgaudit", ()):
        await _recreate_pgaudit(server, database)
    await rebuild_affected_indexes(server)
    warnings = await stored_result_warnings(server, await read_databases(server))
    log.info("collecting the statistics that pg_upgrade does not carry over")
    connection = ("-h", new.sockets, "-U", source.superuser)
    flags = ("--all", "--analyze-only", "--missing-stats-only")
    await run_program(new.program("vacuumdb"), *connection, *flags, env=_client_options(new))
    return warnings


async def _prepare_copy(server: Server, source: contents.Contents, target: contents.Capabilities) -> dict[str, str]:
    """Remove what must not reach the new version. Return the settings that the copy needs from now on."""
    async with server.session("postgres", name=CLIENT_NAME) as session:
        await session.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    if target.has_attribute_versions or not source.has_attribute_versions:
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
            *("-b", old.bin_dir),
            *("-d", old.data),
            *("-B", new.bin_dir),
            *("-D", new.data),
            *("-U", new.superuser),
            *("--socketdir", new.sockets),
            *("--jobs", _JOBS),
            "--link",
            "--no-sync",
            "--retain",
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
    return [textwrap.shorten(warning, _MAX_WARNING, placeholder=" (more in the Job's log)") for warning in warnings]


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
    output = _COLLATION_WARNING.sub("", output)
    _, *steps = _STEP_STATUS.split(output)  # each status, followed by the text up to the next one
    warnings: list[str] = []
    for status, text in zip(steps[::2], steps[1::2], strict=True):
        if status == "ok":
            warnings += _WARNING_LINE.findall(text)
        else:
            first_paragraph = text.strip().partition("\n\n")[0]
            warnings.append(_inline_reports(first_paragraph, files))
    return [f"pg_upgrade: {_one_line(warning)}" for warning in warnings]


def _inline_reports(paragraph: str, files: dict[str, str]) -> str:
    """Replace each report's path with its content, because the file will be deleted."""

    def content_of(match: re.Match[str]) -> str:
        path = match["path"]
        content = files.get(Path(path).name, path)
        return f"[{content.strip()}]"

    return _REPORT_PATH.sub(content_of, paragraph)


def _one_line(text: str) -> str:
    return " ".join(text.split())


def explain_failure(output: str, files: dict[str, str]) -> str:
    """Summarize a failure from pg_upgrade's output, the lists of objects that it wrote, and its logs.

    Only error lines are taken from the logs, because the statements there can contain passwords.
    """
    failed_step = _END_OF_SUCCESSFUL_STEP.split(output)[-1]
    summary = _one_line(_FAILURE_FOOTER.sub("", failed_step))
    excerpts = [text for name, text in files.items() if name.endswith(".txt")]
    for name, text in files.items():
        if name.endswith(".log") and (first_error := _LOGGED_ERROR.search(text)):
            excerpts.append(first_error[0])
    details = _one_line(" ".join(dict.fromkeys(excerpts)))
    return f"pg_upgrade failed: {summary[-_MAX_SUMMARY:]} {details[:_MAX_DETAILS]}".strip()
