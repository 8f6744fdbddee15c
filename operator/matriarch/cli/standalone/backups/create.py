"""Back up a database of either engine into every store, without Kubernetes."""

from __future__ import annotations

from dataclasses import replace

from matriarch.cli.backup_options import BackupOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit
from matriarch.common.console import warn
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError
from matriarch.common.progress import size
from matriarch.local import omissions
from matriarch.local.health.loss_watch import remember_backup
from matriarch.local.notification import BackupReport
from matriarch.local.outcomes import record_failed_backup, record_used_directory
from matriarch.local.ownership.backups import subject_of
from matriarch.local.shrinking import check_new_backup
from matriarch.repository.manifest import Manifest
from matriarch.settings.project import DatabaseChoice
from matriarch.settings.stores import address

_NOT_ATTEMPTED = (Exit.USAGE, Exit.INTERRUPTED)


def back_up(url: str, options: BackupOptions, report: BackupReport, *, is_compress_given: bool = False) -> None:
    """Add the result of each store to `report`."""
    report.database = DatabaseChoice(url).address
    access = StoreAccess(options, options.max_rate)
    access.warn_of_unused_settings()
    compress = options.compress if is_compress_given else access.compresses
    options = replace(options, unencrypted=not access.encrypts, compress=compress)
    access.in_each_store(lambda each: _back_up_to(each, url, options, report))


def _back_up_to(access: StoreAccess, url: str, options: BackupOptions, report: BackupReport) -> None:
    try:
        manifest = _run_engine(access, url, options)
    except BaseException as error:
        report.failed_stores.append(address(access.spec))
        report.add_failure(error)
        if isinstance(error, MatriarchError) or (isinstance(error, SystemExit) and error.code not in _NOT_ATTEMPTED):
            record_failed_backup(url, report.failed_stores, " ".join(report.messages[-1:]))
        raise
    if access.spec.local is not None:
        record_used_directory(access.spec.local.path)
    remember_backup(access.spec, manifest)
    body = manifest.body
    report.backup_id = report.backup_id or body.file
    report.messages += [f"Stored {body.file} ({size(body.stored_size)}) in {address(access.spec)}.", *body.warnings]
    subject = subject_of(url, options.database)
    emptied = access.call(
        lambda: check_new_backup(manifest, subject, access.spec, access.open_folder, access.keys),
        "reading manifests",
        interrupted="the backup is complete",
    )
    if emptied:
        warn(emptied)
        report.is_emptied = True
        report.messages.append(emptied)
    omission = access.call(
        lambda: omissions.check_new_omissions(manifest, subject, access.spec, access.open_folder, access.keys),
        "reading manifests",
        interrupted="the backup is stored",
    )
    if omission:
        warn(f"{omission} [{omissions.REASON}]")
        report.has_new_omission = True
        report.messages.append(omission)


def _run_engine(access: StoreAccess, url: str, options: BackupOptions) -> Manifest:
    if is_sqlite_url(url):
        from matriarch.cli.standalone.backups import sqlite

        return sqlite.backup(url, access, options)
    from matriarch.cli.standalone.backups import postgresql_backup

    return postgresql_backup.backup(url, access, options)
