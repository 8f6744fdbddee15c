"""Restore a logical backup from a store into a server, without Kubernetes."""

from __future__ import annotations

import asyncio
import sys

import msgspec

from matriarch.backup.postgresql import subscriptions
from matriarch.backup.postgresql.load.naming import default_name, renamed_by_url
from matriarch.backup.postgresql.load.target import DatabaseOccupied
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES
from matriarch.backup.postgresql.owner.into_postgres import is_operator_server
from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.project.after_restore import continue_backups
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import show, show_json, usage
from matriarch.common import console
from matriarch.common.console import note, warn
from matriarch.common.errors import NextStep
from matriarch.common.plural import counted
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.local.ownership.folder import check_latest
from matriarch.local.server_facts import server_facts
from matriarch.local.transfer import Transfer, require_application_restored, selected_databases
from matriarch.postgres.providers import LeftOut
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.manifest_reader import require_engine
from matriarch.repository.names import new_id
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.stores.base import Store
from matriarch.sql.server import NoDatabase, Server, choose_server

_RESTORE_BESIDE = NextStep(
    command="To restore beside it, end the URL with a new name, and choose the backup's database with --database."
)


async def _plan(
    server: Server, access: StoreAccess, options: RestoreOptions
) -> tuple[Store, RestoreTask, OpenedManifest]:
    """Choose the databases, and their names on the target."""

    async def find() -> OpenedManifest:
        return await asyncio.to_thread(access.find_backup, "logical", allow_unencrypted=options.allow_unencrypted)

    _ = access.keys  # Refuse a bad key before anything is contacted.
    top = access.open()
    if await asyncio.to_thread(holds_sqlite, top):  # no server is needed to refuse this
        require_engine(await find(), sqlite=False)
    missing = None
    try:
        await choose_server([server], "any")  # test the connection before spending minutes on the store
    except NoDatabase as error:  # The application's URL names the very database that the restore will create.
        missing = error
    store = await asyncio.to_thread(access.open_cluster)
    opened = await find()
    saved = [database.name for database in opened.details.databases]
    if missing is not None and not ((options.database or saved) and selected_databases(server)):
        raise missing
    return store, build_task(server, opened, options), opened


def build_task(server: Server, opened: OpenedManifest, options: RestoreOptions) -> RestoreTask:
    saved = [database.name for database in opened.details.databases]
    databases = tuple(options.database or ())
    if options.in_place and not databases and (server.database in saved or not saved):
        databases = selected_databases(server)
    renamed = renamed_by_url(server.database, list(dict.fromkeys(databases)) or saved)
    return RestoreTask(
        backup=opened.body.name,
        mode="in-place" if options.in_place else "new",
        restore_id=f"cli-{new_id()}",
        databases=databases or tuple(renamed),
        renamed=renamed,
        keep_old=not options.drop_old,
        allow_unencrypted=options.allow_unencrypted,
        trust_source=options.trust_source,
        locale_fallback=options.locale_fallback,
        amcheck=options.amcheck,
        jobs=options.jobs,
        left_out=LeftOut(tuple(options.exclude_schema or ()), (), tuple(options.exclude_extension or ())) or None,
    )


def _confirm(server: Server, names: list[str], task: RestoreTask, backup: str) -> None:
    noun = "database" if len(names) == 1 else "databases"
    subject = f"{noun} {', '.join(names)}" if names else "the roles"
    origin = f"{', '.join(task.renamed)} of {backup}" if task.renamed else backup
    outcome = "kept" if task.keep_old else "deleted"
    question = f"Replace {subject} at {server.address} with {origin}? The replaced data is {outcome}."
    terminal.confirm(console.printable(question), yes=False)


async def _target_names(url: str, task: RestoreTask, saved: list[str], *, is_project: bool) -> list[str]:
    """Return the names that the restore would give the databases."""
    renamed = dict(task.renamed or {})
    selected = task.databases or saved
    may_be_renamed = POSTGRES in selected and POSTGRES not in renamed and (await server_facts(url)).superuser
    if may_be_renamed and (not is_project or await is_operator_server(Server.from_url(url))):
        renamed[POSTGRES] = default_name(POSTGRES, saved)
    return [renamed.get(name, name) for name in selected]


def check_destination(url: str, options: RestoreOptions, *, is_project: bool) -> Server:
    """`is_project` means that `url` is the application's own, from the settings."""
    server = Server.from_url(url)
    if options.in_place and server.database in ("template0", "template1"):
        usage(f"--in-place cannot replace {server.database}. End the URL with the name of the database to replace.")
    # A script learns this before anything is contacted.
    if _must_ask(options) and not is_project and not sys.stdin.isatty():
        usage(f"--in-place replaces data at {server.address}. See which with --dry-run, then add --yes.")
    return server


def _must_ask(options: RestoreOptions) -> bool:
    return options.in_place and not (options.yes or options.dry_run)


def restore(url: str, access: StoreAccess, options: RestoreOptions, *, is_project: bool) -> None:
    server = Server.from_url(url)
    store, task, opened = access.run(_plan(server, access, options))
    if options.in_place and options.backup_id == "latest":
        warn(*access.run(check_latest(access.spec, access.open_folder, url, access.among), "reading manifests"))
    access.call(lambda: access.check_before_restore(opened.manifest), "reading manifests")
    if options.dry_run or _must_ask(options):
        saved = [database.name for database in opened.details.databases]
        if unknown := sorted(set(task.databases).difference(saved)):
            usage(f"{opened.body.name} has no database {unknown[0]}.")
        names = access.run(_target_names(url, task, saved, is_project=is_project))
        if options.dry_run:
            destination = f"{', '.join(names)} at {server.address}"
            show_preview(opened.body.name, destination, options, replaces=options.in_place)
            return
        access.call(lambda: check_before_restore(store, opened.manifest, is_latest=False))  # Warn before asking.
        _confirm(server, names, task, opened.body.name)
    done = access.run(load(server, access.transfer(store), task, is_project=is_project))
    show_restored(done.backup_name, done, access.tracker.warnings, options)
    if is_project:
        continue_project(url, task, done, opened.manifest, options)


async def load(server: Server, transfer: Transfer, task: RestoreTask, *, is_project: bool) -> RestoreResult:
    try:
        return await transfer.restore_server(server, task, into_postgres=is_project, holds_jobs=not is_project)
    except DatabaseOccupied as error:
        # Do not suggest replacing a database that the URL does not name. On a shared server, it may be production.
        if error.database != server.database:
            error.next_step = _RESTORE_BESIDE
        raise


def continue_project(
    url: str, task: RestoreTask, done: RestoreResult, restored: Manifest, options: RestoreOptions
) -> None:
    require_application_restored(task, done)
    continue_backups(url, restored, options.endpoint)


def show_restored(subject: str, done: RestoreResult, warnings: list[str], options: RestoreOptions) -> None:
    warn(*warnings)
    if options.as_json:
        show_json({"superusers": [], "roles_without_password": [], **msgspec.to_builtins(done), "warnings": warnings})
        return
    show(
        f"{subject} is restored: {console.printable(', '.join(done.databases)) or 'only roles'}; "
        f"{counted(done.tables, 'table')} with {counted(done.rows, 'row')}, as in the backup."
    )
    if done.schemas:
        show(f"Restored schemas: {console.printable(', '.join(done.schemas))}.")
    for name in done.kept_schemas:
        note(f"the replaced rows are kept in the schema {console.printable(name)}; drop it when you no longer need it")
    for name in done.kept:
        note(f"the replaced database is kept as {console.printable(name)}; drop it when you no longer need it")
    warn(*subscriptions.warnings(done.subscriptions, own=done.own, left=done.left))
