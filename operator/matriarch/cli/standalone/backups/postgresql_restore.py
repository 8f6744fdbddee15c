"""`matriarch restore` into a running PostgreSQL server, without Kubernetes."""

from __future__ import annotations

import sys

import msgspec

from matriarch.backup.postgresql import subscriptions
from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.project.after_restore import protecting
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.standalone.backups.restore_request import restore_request
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import show, show_json, usage
from matriarch.common import console
from matriarch.common.console import note, warn
from matriarch.common.plural import counted
from matriarch.jobs.result import RestoreResult
from matriarch.local.restore import postgresql as restores
from matriarch.local.restore.request import Request
from matriarch.local.transfer import require_application_restored, selected_databases
from matriarch.sql.server import Server


def restore(url: str, options: RestoreOptions, *, is_project: bool = False) -> None:
    """`is_project` means that `url` is the application's own, from the settings."""
    server = Server.from_url(url)
    must_ask = options.in_place and not (options.yes or options.dry_run)
    if options.in_place and server.database in ("template0", "template1"):
        usage(f"--in-place cannot replace {server.database}. End the URL with the name of the database to replace.")
    # A script learns this before anything is contacted.
    if must_ask and not is_project and not sys.stdin.isatty():
        usage(f"--in-place replaces data at {server.address}. See which with --dry-run, then add --yes.")

    request = restore_request(url, options, is_project=is_project)
    access = StoreAccess.for_restore(
        options, options.backup_id, options.max_rate, databases=options.database, url=url, only_own=is_project
    )
    choice = access.run(restores.choose(access, request), "reading the store")
    announced = []
    if choice.recovery is None and (options.dry_run or options.in_place):
        announced = access.run(restores.extension_changes(access, request, choice.opened), "reading the store")
        warn(*announced)
    if options.dry_run:
        _preview(server, access, request, choice, options)
        return
    if must_ask:
        _confirm(server, access, request, choice)
    if choice.recovery is not None and not request.replays:
        earlier = "--target-time" if choice.state_time else "--backup"
        note(f"restoring {choice.description}; {earlier} chooses an earlier state")
    with protecting(request, choice.opened.manifest, options):
        done = access.run(restores.apply(access, request, choice))
        subject = choice.description[0].upper() + choice.description[1:] if choice.state_time else choice.description
        _show_restored(subject, done, access.tracker.warnings, announced, options)
        if is_project:
            require_application_restored(request.task, done)


def _recovered_names(server: Server, request: Request) -> str:
    """Which databases a physical backup has is known only after its recovery."""
    return ", ".join(selected_databases(server) or request.task.databases or ["all databases"])


def _preview(
    server: Server, access: StoreAccess, request: Request, choice: restores.Choice, options: RestoreOptions
) -> None:
    if choice.recovery is None:
        names = ", ".join(access.run(restores.target_names(request, choice.opened)).values())
    else:
        names = _recovered_names(server, request)
    backup = choice.opened.body.name if choice.state_time else choice.description
    destination = f"{names} at {server.address}"
    show_preview(backup, destination, options, replaces=options.in_place, state_time=choice.state_time)


def _confirm(server: Server, access: StoreAccess, request: Request, choice: restores.Choice) -> None:
    origin = choice.description
    if choice.recovery is None:
        names = access.run(restores.target_names(request, choice.opened))
        if not request.is_latest:
            access.call(lambda: access.check_not_failed(choice.opened.manifest))  # Warn before asking.
        noun = "database" if len(names) == 1 else "databases"
        subject = f"{noun} {', '.join(names.values())}" if names else "the roles"
        if renamed := [saved for saved, name in names.items() if name != saved]:
            origin = f"{', '.join(renamed)} of {origin}"
    else:
        subject = _recovered_names(server, request)
    outcome = "kept" if request.task.keep_old else "deleted"
    question = f"Replace {subject} at {server.address} with {origin}? The replaced data is {outcome}."
    terminal.confirm(console.printable(question), yes=False)


def _show_restored(
    subject: str, done: RestoreResult, warnings: list[str], announced: list[str], options: RestoreOptions
) -> None:
    warn(*(warning for warning in warnings if warning not in announced))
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
