"""Choose the source of a copy, check the destination, and report the result.

A live source is first backed up to the scratch directory, with a key that exists only in this process. Whatever a
killed command leaves there is unreadable.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from matriarch.backup.postgresql.drill.server import temporary_folder
from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.cli import modes, terminal
from matriarch.cli.copy.options import CopyOptions
from matriarch.cli.project.files import warn_unless_ignored
from matriarch.cli.standalone.context import StoreAccess, format_progress
from matriarch.cli.terminal import usage
from matriarch.common import console
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.console import printable
from matriarch.common.database_url import require_file, sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.copies import postgresql, sqlite
from matriarch.copies.postgresql_destination import read_provenance
from matriarch.copies.request import CopyOutcome, CopyRequest, NeedsConfirmation
from matriarch.copies.script import ScrubScript
from matriarch.copies.verification.verdict import ScrubPolicy
from matriarch.jobs.spec import BackupTask
from matriarch.local.transfer import Transfer
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Database
from matriarch.repository.manifest_reader import require_engine
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.settings.project import Project
from matriarch.sql.server import Server


@dataclass(frozen=True, slots=True)
class CopyResult:
    source: str
    outcome: CopyOutcome = field(default_factory=CopyOutcome)


def copy(options: CopyOptions) -> None:
    if options.name is None and not options.url and not options.reads_backup:
        options = _with_project_database(options)
    command = _CopyCommand(options)
    while isinstance(result := command.attempt(), NeedsConfirmation):
        if options.dry_run:
            command.tracker.warnings.append(f"The copy would ask: {result}")
        else:
            terminal.confirm(printable(str(result)), yes=False)
        command.confirmed = True
    outcome = result.outcome
    to = command.destination
    warnings = command.tracker.warnings
    where = str(to) if isinstance(to, Path) else f"{to.database} at {to.address}"
    if options.dry_run:
        text = f"Would copy {result.source} to {where}. Nothing was changed."
    else:
        scrubbed = f"then scrubbed with {options.scrub}" if options.scrub else "not scrubbed"
        content = f"{counted(outcome.tables or 0, 'table')} with {counted(outcome.rows or 0, 'row')}"
        text = f"Copied {result.source} to {where}: {content}, {scrubbed}."
    if outcome.scrub_check:
        text += f" {outcome.scrub_check.summary()}"
    console.warn(*warnings)
    if isinstance(to, Path) and not options.scrub:
        warn_unless_ignored(to)
    facts = {"destination": where, "scrubbed": bool(options.scrub), "dry_run": options.dry_run, "warnings": warnings}
    terminal.show_result({"source": result.source} | asdict(outcome) | facts, printable(text), as_json=options.as_json)


def _with_project_database(options: CopyOptions) -> CopyOptions:
    """A URL without a database connects to `postgres`, as it does for `migrate` and the other commands."""
    choice = Project.find().require_database(None)
    database = options.database
    if not (database or modes.is_sqlite(choice.url) or choice.names):
        database = "postgres"
    return replace(options, url=choice.url, database=database)


def _parse_destination(url: str) -> Path | Server:
    if modes.is_sqlite(url):
        return sqlite_path(url)
    server = Server.from_url(url)
    if server.database in (None, "template0", "template1"):
        usage("--to must end with the name of the copy, as in postgresql://localhost/shop_dev.")
    return server


def _read_script(file: Path, *, for_sqlite: bool) -> ScrubScript:
    try:
        text = file.read_text(encoding="utf-8-sig")
    except OSError as error:
        usage(f"Cannot read the scrub script {file}: {error.strerror}.")
    except UnicodeError:
        usage(f"The scrub script {file} is not UTF-8 text.")
    if "\0" in text:
        usage(f"The scrub script {file} has a NUL character. Save it as UTF-8 text.")
    return ScrubScript.parse(str(file), text, "sqlite" if for_sqlite else "postgresql")


def _choose_database(backup: OpenedManifest, name: str | None) -> Database:
    databases = backup.details.databases
    if len(chosen := [database for database in databases if name in (None, database.name)]) != 1:
        listed = ", ".join(database.name for database in databases) or "only roles"
        raise Refused(f"Choose one database with --database. {backup.body.name} has: {listed}.", reason=Reason.BAD_SPEC)
    return chosen[0]


class _CopyCommand:
    def __init__(self, options: CopyOptions) -> None:
        self._options = options
        self.confirmed = options.yes and not options.dry_run
        self.destination = _parse_destination(options.to)
        is_file = isinstance(self.destination, Path)
        if not options.reads_backup and modes.is_sqlite(options.url) != is_file:
            advice = "For a SQLite cluster, use --store" if options.name else "`matriarch move` converts SQLite"
            usage(f"The source and the copy must both be PostgreSQL, or both SQLite files. {advice}.")
        self._script = _read_script(options.scrub, for_sqlite=is_file) if options.scrub else None
        self._scrubs = self._script is not None
        self._backup_id = options.backup_id or "latest"
        self._access = None
        if options.reads_backup:
            databases = [options.database] if options.database else None
            self._access = StoreAccess.for_reading(options, self._backup_id, databases=databases)
        self.tracker, self._stop = ProgressTracker(), self._access.stop if self._access else StopFlag()

    def attempt(self) -> CopyResult | NeedsConfirmation:
        """The question is returned, because the terminal cannot ask it while the progress line runs."""

        async def work() -> CopyResult | NeedsConfirmation:
            try:
                with translate_errors():
                    if self._access is not None:
                        return await self._from_store(self._access)
                    if isinstance(self.destination, Path):
                        return await self._from_file(self.destination)
                    return await self._from_server(self.destination)
            except NeedsConfirmation as question:
                return question

        state = "the destination is either unchanged or the complete new copy"
        return terminal.run(work(), line=lambda: format_progress(self.tracker), stop=self._stop.set, interrupted=state)

    async def _from_store(self, access: StoreAccess) -> CopyResult:
        store, backup = await in_thread(lambda: self._find_backup(access))
        to = self.destination
        body = backup.body
        if isinstance(to, Path):
            assert body.sqlite is not None
            sqlite.check_destination(
                to, Path(body.sqlite.path), is_live=False, scrubs=self._scrubs, confirmed=self.confirmed
            )
        else:
            source = postgresql.provenance_in(backup, _choose_database(backup, self._options.database))
            await postgresql.check_destination(
                to, source, body.origin.major, scrubs=self._scrubs, confirmed=self.confirmed
            )
        return CopyResult(body.name) if self._options.dry_run else await self._load(body.name, store, backup)

    def _find_backup(self, access: StoreAccess) -> tuple[Store, OpenedManifest]:
        store = access.open_cluster()
        backup = access.find_backup("logical", allow_unencrypted=not access.encrypts)
        require_engine(backup, sqlite=isinstance(self.destination, Path))
        access.check_not_failed(backup.manifest)
        return store, backup

    async def _from_file(self, to: Path) -> CopyResult:
        source = sqlite_path(self._options.url or "")
        require_file(source)
        sqlite.check_destination(to, source, is_live=True, scrubs=self._scrubs, confirmed=self.confirmed)
        if self._options.dry_run:
            return CopyResult(str(source))
        async with self._temporary_store() as transfer:
            backup = await transfer.back_up_file(source, BackupTask(), scratch=self._options.scratch)
            return await self._load(str(source), transfer.store, backup)

    async def _from_server(self, to: Server) -> CopyResult:
        options = self._options
        async with self._temporary_store() as transfer:
            async with self._source_server() as server:
                if (name := options.database or server.database) is None:
                    raise Refused("--url must end with the name of the database to copy.", reason=Reason.BAD_SPEC)
                async with server.session(name, name=postgresql.SESSION_NAME) as session:
                    source = await read_provenance(session)
                    name = source.identity.name
                    major = session.get_server_version().major
                await postgresql.check_destination(to, source, major, scrubs=self._scrubs, confirmed=self.confirmed)
                label = f"{name} of {options.name}" if options.name else f"{name} at {server.address}"
                if options.dry_run:
                    return CopyResult(label)
                backup, _ = await transfer.back_up_server(server, BackupTask(databases=(name,)))
            return await self._load(label, transfer.store, backup)

    def _source_server(self) -> contextlib.AbstractAsyncContextManager[Server]:
        if self._options.name is None:
            return contextlib.nullcontext(Server.from_url(self._options.url or ""))
        from matriarch.cli.copy.cluster import cluster_server

        return cluster_server(self._options.name, self._options.namespace)

    @contextlib.asynccontextmanager
    async def _temporary_store(self) -> AsyncIterator[Transfer]:
        async with temporary_folder(self._options.scratch) as folder:
            store = open_store(StoreSpec(local=LocalStore(path=str(folder))), self._stop)
            yield Transfer(store, (Kek.generate(),), self.tracker, self._stop, is_temporary=True)

    async def _load(self, source: str, store: Store, backup: OpenedManifest) -> CopyResult:
        request = CopyRequest(
            store=store,
            backup=backup,
            scrub=self._script,
            scrub_policy=ScrubPolicy(self._options.allow_remaining or ()),
            confirmed=self.confirmed,
            tracker=self.tracker,
            stop=self._stop,
        )
        if isinstance(to := self.destination, Server):
            database = _choose_database(backup, self._options.database)
            return CopyResult(source, await postgresql.copy(request, database, to))
        check = await in_thread(lambda: sqlite.copy(request, to, self._options.scratch))
        return CopyResult(source, CopyOutcome(backup.body.tables, backup.body.rows, check))
