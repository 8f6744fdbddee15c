"""Read the SQL of a logical backup and load it into databases.

A restore reads the backup twice: first in full to verify it, and then to load it. The SQL is split at the manifest's
sections, and each section is loaded by its own psql. Large tables that are stored as separate objects come last.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain

import asyncpg

from matriarch.backup.postgresql.deleted_roles import disable_in_dump
from matriarch.backup.postgresql.dump import directory_objects
from matriarch.backup.postgresql.load import extension_versions, role_labels, search_path, target
from matriarch.backup.postgresql.load.errors import load_error, skip_warning
from matriarch.backup.postgresql.load.extension_rows import MovedRows, RowFinder, reorder
from matriarch.backup.postgresql.load.left_out import read_filter
from matriarch.backup.postgresql.load.locales import TargetLocales
from matriarch.backup.postgresql.load.parallel import ParallelLoad, check_tool
from matriarch.backup.postgresql.load.removed_settings import without_removed_settings
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.target import TargetDatabase
from matriarch.backup.postgresql.logical import roles
from matriarch.backup.postgresql.logical.properties import create_sql, properties_sql
from matriarch.backup.postgresql.logical.saved_settings import saved_extension_versions, settings_for_load
from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.postgres.failure_causes import shows_full_disk
from matriarch.postgres.providers import LeftOut
from matriarch.postgres.role_settings import assignment
from matriarch.postgres.session_settings import TEXT_INPUT, set_sql
from matriarch.postgres.sql import quote
from matriarch.repository import failed_checks
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Database, Section
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stores.base import Store
from matriarch.sql.application import ApplicationSettings, application_settings
from matriarch.sql.server import Server, Session

log = logging.getLogger(__name__)

_CONNECTION_LOST = 2  # psql's exit code
_LOCALE_TIMEOUT = 120  # seconds
_PSQL_VARIABLES = ("-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=terse", "-v", "SHOW_CONTEXT=never")


def check_object(
    store: Store, opened: OpenedManifest, tracker: ProgressTracker, stop: StopFlag, selected: Sequence[Database] = ()
) -> dict[str, list[MovedRows]]:
    """Read, decrypt, decompress and verify the whole backup. Raises Corrupt, naming the damaged object.

    Returns the rows that must load earlier than they appear, for those `selected` databases that have extensions.
    """
    tracker.step("Checking", bytes_total=opened.body.size)

    def read() -> Iterator[bytes]:
        for piece in read_text(store, opened):
            stop.check()
            tracker.add(len(piece))
            yield piece

    text = read()
    finder = RowFinder()
    moved = {}
    with failed_checks.recording(store, opened.manifest, Depth.READ):
        if names := {database.name for database in selected if set(database.extensions) - {"plpgsql"}}:
            splitter = Splitter(text, ProgressTracker())
            for section in opened.details.sections:
                pieces = splitter.pieces(section)
                if section.kind == "database" and section.database in names:
                    moved[section.database] = finder.find(pieces)
                for _ in pieces:
                    pass
        for _ in text:
            pass
        directory_objects.check(store, opened, tracker, stop)
    return moved


def read_text(store: Store, opened: OpenedManifest) -> Iterator[bytes]:
    return directory_objects.read(store, opened, opened.body.object)


def read_extension_versions(store: Store, opened: OpenedManifest, names: Collection[str]) -> dict[str, dict[str, str]]:
    """Return the saved versions for each of these databases, reading no further than necessary. Raises Corrupt."""
    versions: dict[str, dict[str, str]] = {}
    splitter = Splitter(read_text(store, opened), ProgressTracker())
    with failed_checks.recording(store, opened.manifest, Depth.READ, is_complete=False):
        for section in opened.details.sections:
            if len(versions) == len(names):
                break
            if section.kind == "create" and section.database is not None and section.database in names:
                versions[section.database] = saved_extension_versions(splitter.whole(section))
            else:
                splitter.skip(section)
    return versions


async def load(
    request: RestoreRequest,
    server: Server,
    session: Session,
    opened: OpenedManifest,
    destinations: dict[str, TargetDatabase],
    selected: list[Database],
    created_roles: set[str],
    moved: Mapping[str, Sequence[MovedRows]],
) -> None:
    """Load each section with psql, then the separate objects of a directory backup. All digests are checked again.

    Roles are added to `created_roles` before they are created. `moved` is the result of `check_object`.
    """
    tracker = request.tracker
    stop = request.stop
    tracker.step("Loading", bytes_total=opened.body.size)
    by_name = {d.name: d for d in selected}
    text = read_text(request.store, opened)
    splitter = Splitter(text, tracker)
    global_statements: list[str] = []
    settings: dict[str, ApplicationSettings] = {}
    versions: dict[str, dict[str, str]] = {}
    create_section = b""
    labels: list[role_labels.RoleLabel] = []
    left_out = request.task.left_out or LeftOut()
    origin = opened.body.origin.system_identifier
    filters = {d.name: await read_filter(session, d, left_out, origin, tracker.warnings.append) for d in selected}
    major = session.get_server_version().major

    def locales_for(encoding: str) -> TargetLocales:
        return TargetLocales(session, encoding, tracker, fallback=request.task.locale_fallback)

    locales = {d.name: locales_for(d.properties.encoding) for d in selected}

    def warn_once(warning: str) -> None:
        if warning not in tracker.warnings:
            tracker.warnings.append(warning)

    def on_message(line: str) -> None:
        if (match := roles.PASSED_OVER.search(line)) and not match[0].startswith(role_labels.SKIPPED_LABEL):
            warning = skip_warning(match[0])
            if not tracker.warnings or tracker.warnings[-1] != warning:
                tracker.warnings.append(warning)

    async def feed(database: Database, sql: Iterator[memoryview]) -> None:
        name = database.name
        is_partial = bool(database.omitted_schemas)
        loop = asyncio.get_running_loop()

        def adapt_locales(statement: str) -> str:
            """This runs in the thread that feeds psql, while the session is idle."""
            return asyncio.run_coroutine_threadsafe(locales[name].adapt_sql(statement), loop).result(_LOCALE_TIMEOUT)

        rewritten = search_path.rewrite_for_rows(
            sql,
            settings[name],
            database.extensions,
            versions=versions[name],
            partial=is_partial,
            dump_filter=filters[name],
            adapt_locales=adapt_locales,
        )
        try:
            await _feed(
                server,
                destinations[name].temporary,
                rewritten,
                stop,
                major=opened.body.origin.major,
                on_message=on_message,
            )
        except Corrupt as error:
            filters[name].refuse_dependent(error)
            raise

    for section in opened.details.sections:
        database = section.database
        if section.kind == "roles":
            tracker.note = "roles"
            saved = (await asyncio.to_thread(splitter.whole, section)).decode()
            saved = await locales_for("UTF8").adapt_roles(saved)
            saved = without_removed_settings(saved, major, warn_once)
            roles_sql, deferred = await _prepare_roles(request, server, session, opened, saved, created_roles)
            global_statements += deferred
            # Use one transaction, because the next attempt would treat half-created roles as the target's own.
            await _feed(
                server,
                "postgres",
                iter([memoryview(roles_sql)]),
                stop,
                "--single-transaction",
                major=opened.body.origin.major,
                on_message=on_message,
            )
            labels = await role_labels.missing_labels(session, saved, created_roles, origin)
        elif section.kind == "create":
            create_section = await asyncio.to_thread(splitter.whole, section)
        elif section.kind == "database" and database in by_name:
            destination = destinations[database]
            tracker.note = f"database {database}"
            versions[database] = await _choose_versions(request, session, by_name[database], create_section)
            properties = await locales[database].adapt_properties(by_name[database].properties)
            await session.execute(create_sql(properties, destination.temporary, major))
            # Only superusers may connect until the database has its final name.
            await session.execute(f"ALTER DATABASE {quote(destination.temporary)} CONNECTION LIMIT 0")
            target_settings = await _target_settings(session, properties.owner, global_statements)
            settings[database] = settings_for_load(target_settings, properties, create_section)
            # These defaults override all others, and reach the sessions of pg_restore through any proxy.
            defaults = {**settings[database].for_rows(), **TEXT_INPUT, **server.parameters}
            await _set_defaults(session, f"ROLE SESSION_USER IN DATABASE {quote(destination.temporary)}", defaults)
            await feed(by_name[database], reorder(splitter.pieces(section), moved.get(database, ())))
        else:
            await asyncio.to_thread(splitter.skip, section)
    await asyncio.to_thread(splitter.finish)
    if opened.body.directory is not None:
        # Client tools before 17 write nothing that an older server rejects.
        older = session.get_server_version() < (17,) <= check_tool(opened)
        load = ParallelLoad(request, opened, server, older=older)
        for name, saved_database in by_name.items():
            remaining_sql = await in_thread(
                partial(load.database, name, destinations[name].temporary, settings[name].for_rows())
            )
            await feed(saved_database, iter([memoryview(remaining_sql)]))
    # Apply settings last, because they could change how the SQL is interpreted.
    for name, destination in destinations.items():
        await session.execute(f"ALTER DATABASE {quote(destination.temporary)} RESET ALL")
        await session.execute(f"ALTER ROLE SESSION_USER IN DATABASE {quote(destination.temporary)} RESET ALL")
        if request.adopt_server_settings:
            inherited = {setting: value for role, setting, value in settings[name].entries if role is None}
            await _set_defaults(session, f"DATABASE {quote(destination.temporary)}", inherited)
        for statement in properties_sql(by_name[name].properties, destination.temporary):
            if accepted := without_removed_settings(statement, major, warn_once):
                await session.execute(await locales[name].adapt_sql(accepted))
    if global_statements:
        statements = memoryview("".join(global_statements).encode())
        await _feed(server, "postgres", iter([statements]), stop, major=opened.body.origin.major, on_message=on_message)
    # With its settings, a database now loads the providers of labels.
    for destination in destinations.values():
        if labels:
            async with server.session(destination.temporary, name="matriarch restore") as inside:
                labels = await role_labels.apply_labels(inside, labels)
    extensions = {name for database in selected for name in database.extensions}
    tracker.warnings.extend(role_labels.judge_rejected(labels, extensions))


async def _choose_versions(
    request: RestoreRequest, session: Session, database: Database, create_section: bytes
) -> dict[str, str]:
    saved = saved_extension_versions(create_section)
    chosen = await extension_versions.choose_versions(session, saved)
    if not request.is_temporary:
        for warning in extension_versions.change_warnings(database.name, database.extensions, saved, chosen):
            log.info(warning)  # A Job reports its warnings only after the switch.
            request.tracker.warnings.append(warning)
    return chosen


async def _prepare_roles(
    request: RestoreRequest,
    server: Server,
    session: Session,
    opened: OpenedManifest,
    saved: str,
    created_roles: set[str],
) -> tuple[bytes, list[str]]:
    """Adapt the roles' SQL to the target. Return it, and the statements for all roles, which must be loaded last."""
    roles_sql, global_statements = roles.split_settings(saved.encode())
    # Record the roles now. If the restore fails, other new roles may have been created by another client.
    existing_roles = await target.roles(session)
    created_roles.update(roles.created_role_names(roles_sql) - existing_roles.keys())
    if request.task.mode == "new" and await target.is_new(server, session):
        ordinary_roles = [role for role, is_superuser in existing_roles.items() if not is_superuser]
        roles_sql = roles.for_new_cluster(roles_sql, ordinary_roles)
    else:
        roles_sql = roles.without_grants(roles_sql, existing_roles)
        global_statements = []
    if stale := roles.stale_logins(roles_sql, existing_roles):
        roles_sql += roles.clear_passwords_sql(stale)
        request.tracker.warnings.append(
            f"Rotated logins of existing roles are restored without a password: {', '.join(stale)}."
        )
    roles_sql, warnings = disable_in_dump(roles_sql, existing_roles, parse_timestamp(opened.body.started))
    request.tracker.warnings[:0] = warnings  # first, because a status has room for only some
    return roles_sql, global_statements


async def _set_defaults(session: Session, subject: str, settings: Mapping[str, str]) -> None:
    for name, value in settings.items():
        with contextlib.suppress(asyncpg.DataError, asyncpg.SyntaxOrAccessError):  # The target may lack a locale.
            setting = assignment(f"{name}={value}")
            await session.execute(f"ALTER {subject} SET {setting}")


async def _target_settings(session: Session, owner: str, global_statements: Sequence[str]) -> ApplicationSettings:
    """Return the settings of a new database, with `global_statements` applied, which are loaded last."""
    trial = session.transaction()
    await trial.start()
    try:
        for statement in global_statements:
            if statement.lstrip().startswith("ALTER ROLE ALL SET "):
                await session.execute(statement)
        return await application_settings(session, [owner], in_this_database=False)
    finally:
        await trial.rollback()


async def _feed(
    server: Server,
    database: str,
    pieces: Iterator[bytes | memoryview],
    stop: StopFlag,
    *options: str,
    major: int,
    on_message: Callable[[str], None] = lambda _: None,
) -> None:
    """Load one section with one psql. Raises Corrupt (RestoreFailed) or Unavailable, with psql's error message."""
    conninfo, environment = server.libpq(database, name="matriarch restore")
    # Do not use a single transaction by default. A failed restore drops the whole database anyway, and thousands of
    # tables would need as many locks.
    arguments = ["psql", "-X", "-q", "-w", *_PSQL_VARIABLES, *options, "--dbname", conninfo, "-f", "-"]
    child = Subprocess(arguments, environment, stdin=True, major=major, on_line=on_message)

    def work() -> int:
        # A proxy may have dropped the parameters from the login.
        for piece in chain([f"{set_sql(server.parameters)}\n".encode()], pieces):
            if not child.feed(piece, stop):
                break
        child.end_input()
        return child.wait(stop)

    try:
        code = await asyncio.to_thread(work)
    finally:
        # Kill psql before its input is closed, or it would treat the truncated stream as complete.
        await asyncio.to_thread(child.kill)
    if code < 0:
        raise Unavailable(f"psql was killed by signal {-code}.", reason=Reason.TARGET_UNAVAILABLE)
    if code != 0:
        text = child.error_message
        if code == _CONNECTION_LOST and not shows_full_disk(text):  # A server that cannot write WAL crashes.
            raise Unavailable(f"The connection to the target was lost: {text}", reason=Reason.TARGET_UNAVAILABLE)
        raise load_error(f"psql could not load into {database}", text)


class Splitter:
    """Split the SQL stream into its sections, in order, at the manifest's offsets."""

    def __init__(self, text: Iterator[bytes], tracker: ProgressTracker) -> None:
        self._text = text
        self._tracker = tracker
        self._unread = memoryview(b"")
        self._offset = 0

    def pieces(self, section: Section) -> Iterator[memoryview]:
        if section.offset != self._offset:
            raise Corrupt("The sections in the manifest are not contiguous.", reason=Reason.MANIFEST_CORRUPT)
        remaining = section.size
        self._offset += section.size
        while remaining:
            if not self._unread:
                piece = next(self._text, None)
                if piece is None:
                    raise Corrupt(
                        "The dump is shorter than the sections in its manifest.", reason=Reason.OBJECT_CORRUPT
                    )
                self._unread = memoryview(piece)
            part = self._unread[:remaining]
            self._unread = self._unread[remaining:]
            remaining -= len(part)
            self._tracker.add(len(part))
            yield part

    def whole(self, section: Section) -> bytes:
        """Return a small section as one bytes object."""
        return b"".join(self.pieces(section))

    def skip(self, section: Section) -> None:
        for _ in self.pieces(section):
            pass

    def finish(self) -> None:
        """Read to the end of the stream, which triggers the digest check."""
        if self._unread or any(True for _ in self._text):
            raise Corrupt("The dump is longer than the sections in its manifest.", reason=Reason.OBJECT_CORRUPT)
