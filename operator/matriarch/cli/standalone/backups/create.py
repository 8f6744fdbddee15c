"""Back up a database of either engine into every store, without Kubernetes."""

from __future__ import annotations

from matriarch.cli.backup_options import BackupOptions
from matriarch.cli.standalone.backups.backup_output import show_backup
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit
from matriarch.common.console import note, warn
from matriarch.common.database_url import is_sqlite_url, require_file, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup, omissions
from matriarch.local.notification import BackupReport
from matriarch.local.outcomes import record_failed_backup
from matriarch.local.ownership.backups import subject_of
from matriarch.local.stores import create_directory
from matriarch.repository.manifest import Manifest
from matriarch.settings.project import DatabaseChoice
from matriarch.settings.stores import address
from matriarch.sql.sqlite import database

_NOT_ATTEMPTED = (Exit.USAGE, Exit.INTERRUPTED)
_NO_KEY = """\
Backups are encrypted, and no key was given. If you have no key yet, run `matriarch init`, or create one:

    (umask 077; set -C; openssl rand -hex 32 > ~/matriarch.key)

Then add --key-file ~/matriarch.key to this command, or set BACKUP_ENCRYPTION_KEY to the key or to passphrase:TEXT.
Keep a copy of the key elsewhere: no backup can be restored without it. --unencrypted stores a backup without a key."""


def back_up(url: str, options: BackupOptions, report: BackupReport, *, is_compress_given: bool = False) -> None:
    """Add the result of each store to `report`."""
    report.database = DatabaseChoice(url).address
    access = StoreAccess(options, options.max_rate)
    access.warn_of_unused_settings()
    task = BackupTask(
        method="logical" if options.method == "logical" else "physical",
        pgdata=str(options.pgdata) if options.pgdata else None,
        max_increments=options.max_increments if options.incremental else None,
        databases=tuple(options.database or ()),
        form="directory" if options.form == "directory" else "plain",
        jobs=options.jobs,
        compression=options.compress if is_compress_given else access.compresses,
        encryption=access.encrypts,
    )
    request = backup.Request(url=url, task=task, same_database=options.same_database, level=options.level)
    access.in_each_store(lambda each: _back_up_to(each, request, options, report))


def _back_up_to(access: StoreAccess, request: backup.Request, options: BackupOptions, report: BackupReport) -> None:
    try:
        manifest = _store(access, request, as_json=options.as_json)
    except BaseException as error:
        report.failed_stores.append(address(access.spec))
        report.add_failure(error)
        if isinstance(error, MatriarchError) or (isinstance(error, SystemExit) and error.code not in _NOT_ATTEMPTED):
            record_failed_backup(request.url, report.failed_stores, " ".join(report.messages[-1:]))
        raise
    body = manifest.body
    report.backup_id = report.backup_id or body.file
    report.messages += [f"Stored {body.file} ({size(body.stored_size)}) in {address(access.spec)}.", *body.warnings]
    subject = subject_of(request.url, options.database)
    comparison = access.call(
        lambda: backup.compare_with_earlier(access, access.spec, manifest, subject),
        "reading manifests",
        interrupted="the backup is complete",
    )
    if comparison.emptied:
        warn(comparison.emptied)
        report.is_emptied = True
        report.messages.append(comparison.emptied)
    if comparison.omission:
        warn(f"{comparison.omission} [{omissions.REASON}]")
        report.has_new_omission = True
        report.messages.append(comparison.omission)


def _store(access: StoreAccess, request: backup.Request, *, as_json: bool) -> Manifest:
    # A wrong path or key must leave no directory behind.
    is_sqlite = is_sqlite_url(request.url)
    if is_sqlite:
        path = sqlite_path(request.url)
        with database.translate_errors(path):
            require_file(path)
    if not access.keys and request.task.encryption:
        raise Refused(_NO_KEY, reason=Reason.KEY_MISSING)
    if create_directory(access.spec, in_empty_parent=is_sqlite):
        note(f"created the directory {access.open().address}")
    if request.task.form == "directory":
        _warn_without_native_reader()
    stored = access.run(backup.back_up(access, access.spec, request))
    warn(*stored.warnings)
    show_backup(stored.opened, stored.store.address, as_json=as_json)
    if stored.opened.body.suspect:
        raise SystemExit(Exit.DEGRADED)
    return stored.opened.manifest


def _warn_without_native_reader() -> None:
    from matriarch.backup.postgresql.logical.native import NATIVE

    if NATIVE is None:
        warn(
            "This installation lacks the C library of the image, so large tables are not read in parallel. "
            "The backup is complete all the same. See docs/local/install.md."
        )
