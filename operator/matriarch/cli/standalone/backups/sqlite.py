"""Back up and restore a SQLite file, without Kubernetes."""

from __future__ import annotations

import contextlib
from pathlib import Path

from matriarch.backup.sqlite import backup as backup_engine
from matriarch.backup.sqlite import identity, in_use
from matriarch.backup.sqlite import restore as restore_engine
from matriarch.cli import terminal
from matriarch.cli.standalone.context import (
    cluster_store,
    describe,
    format_progress,
    parse_store,
    read_keys,
    start_tracking,
)
from matriarch.cli.terminal import note, printable, show, show_json
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import require_file, sqlite_path
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.jsonclass import encode
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.repository import failed_checks
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.sql.sqlite import database

_NO_KEY = """\
Backups are encrypted, and no key was given. If you have no key yet, create one:

    (umask 077; set -C; openssl rand -hex 32 > ~/matriarch.key)

Then add --key-file ~/matriarch.key to this command, or set BACKUP_ENCRYPTION_KEY to the key or to passphrase:TEXT.
Keep a copy of the key elsewhere: no backup can be restored without it. --unencrypted stores a backup without a key."""


def backup(
    url: str, store: str, *, endpoint: str | None, key_files: list[Path], unencrypted: bool, compress: bool,
    same_database: bool, max_rate: int | None, as_json: bool,
) -> None:  # fmt: skip
    stop, tracker = start_tracking(max_rate)

    def work() -> tuple[OpenedManifest, Store]:
        path, spec, keys = sqlite_path(url), parse_store(store, endpoint), read_keys(key_files)
        with database.translate_errors(path):
            require_file(path)
        if not keys and not unencrypted:
            raise Refused(_NO_KEY, reason=Reason.KEY_MISSING)
        if spec.local is not None:
            # A missing parent suggests a typing error or an unmounted volume, which the store's own check reports.
            with contextlib.suppress(OSError):
                Path(spec.local.path).mkdir(mode=0o700)
                note(f"created the directory {spec.local.path}")
        request = backup_engine.BackupRequest(
            store=open_store(spec, stop),
            path=path,
            key=None if unencrypted else keys[0],
            task=BackupTask(compression=compress, encryption=not unencrypted),
            same_database=same_database,
            tracker=tracker,
            stop=stop,
        )
        return backup_engine.backup(request), request.store

    opened, where = terminal.run(in_thread(work), line=lambda: format_progress(tracker), stop=stop.set)
    body = opened.body
    for warning in body.warnings:
        note(f"warning: {warning}")
    if as_json:
        show_json(describe(opened.manifest))
        return
    show(body.file)
    note(
        f"{body.tables} tables, {body.rows} rows, {size(body.size)} stored as {size(body.stored_size)} in "
        f"{where.address} and verified"
    )


def restore(
    store: str, backup_id: str, to: str, *, endpoint: str | None, key_files: list[Path], in_place: bool, drop_old: bool,
    allow_unencrypted: bool, max_rate: int | None, yes: bool, as_json: bool,
) -> None:  # fmt: skip
    stop, tracker = start_tracking(max_rate)
    path, keys = sqlite_path(to), read_keys(key_files)

    def prepare() -> tuple[Store, OpenedManifest, bool]:
        where = open_store(cluster_store(store, endpoint, stop), stop)
        opened = restore_engine.find_backup(where, backup_id, keys, allow_unencrypted)
        if backup_id == "latest":
            failed_checks.check_before_restore(where, opened.manifest, is_latest=True)
        return where, opened, _replaces_data(opened, path, in_place=in_place)

    where, opened, replaces = terminal.run(in_thread(prepare), line=lambda: "reading manifests", stop=stop.set)
    if replaces:
        fate = "deleted" if drop_old else "kept beside it"
        terminal.confirm(f"Replace {path} with {opened.body.name}? The current file is {fate}.", yes=yes)
    task = RestoreTask(
        backup=opened.body.name,  # pin the name, because another backup may become the latest
        mode="in-place" if replaces else "new",
        restore_id="cli",
        keep_old=not drop_old,
        manifest_sha256=opened.manifest.sha256,
        allow_unencrypted=allow_unencrypted,
    )
    request = restore_engine.RestoreRequest(store=where, path=path, keys=keys, task=task, tracker=tracker, stop=stop)
    done = terminal.run(
        in_thread(lambda: restore_engine.restore(request)),
        line=lambda: format_progress(tracker),
        stop=stop.set,
        interrupted="the database is either unchanged or completely restored",
    )
    for warning in tracker.warnings:
        note(printable(f"warning: {warning}"))
    if as_json:
        show_json(encode(done))
        return
    show(printable(f"{done.backup_name} is restored to {path}: {done.tables} tables with {done.rows} rows."))
    for kept in done.kept:
        note(printable(f"the replaced database is kept as {kept}; delete it when you no longer need it"))


def _replaces_data(opened: OpenedManifest, path: Path, *, in_place: bool) -> bool:
    """Return whether `path` holds anything. Raises Refused if it is in use or is another database."""
    with database.translate_errors(path):
        if not path.is_file() or not path.stat().st_size:
            return False
        in_use.require_unused(path.resolve())
    try:
        with database.open_database(path) as connection:
            if database.is_empty(connection):
                return False
            tables = database.table_names(connection)
    except Corrupt:
        tables = []
    if not in_place and not identity.is_same_database(opened, path, tables):
        assert opened.body.sqlite is not None
        raise Refused(
            printable(f"{opened.body.name} is a backup of {opened.body.sqlite.path}, not of {path}. ")
            + "Restore it to a new file, or add --in-place to replace this one anyway.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    return True
