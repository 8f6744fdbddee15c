"""Back up and restore a SQLite file, without Kubernetes."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from matriarch.backup.sqlite import identity, in_use
from matriarch.backup.sqlite.pages.states import StoredState
from matriarch.backup.sqlite.pod_volume import undisturbed
from matriarch.cli import terminal
from matriarch.cli.backup_options import BackupOptions, RestoreOptions
from matriarch.cli.project.after_restore import continue_backups
from matriarch.cli.project.files import warn_unless_ignored
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.standalone.backups import sqlite_states
from matriarch.cli.standalone.context import StoreAccess, describe
from matriarch.cli.terminal import show, show_json
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import require_file, sqlite_path
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.decide.sqlite.pages import format_time
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.local.ownership.backups import check_other_file
from matriarch.local.ownership.folder import check_latest
from matriarch.local.sqlite_states import state_to_restore
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.manifest_reader import require_engine
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.reading import read_database

_NO_KEY = """\
Backups are encrypted, and no key was given. If you have no key yet, run `matriarch init`, or create one:

    (umask 077; set -C; openssl rand -hex 32 > ~/matriarch.key)

Then add --key-file ~/matriarch.key to this command, or set BACKUP_ENCRYPTION_KEY to the key or to passphrase:TEXT.
Keep a copy of the key elsewhere: no backup can be restored without it. --unencrypted stores a backup without a key."""


def backup(url: str, access: StoreAccess, options: BackupOptions) -> Manifest:
    path = sqlite_path(url)
    with database.translate_errors(path):
        require_file(path)
    if not access.keys and not options.unencrypted:
        raise Refused(_NO_KEY, reason=Reason.KEY_MISSING)
    store = access.open_for_backup(url, same_database=options.same_database, in_empty_parent=True)
    task = BackupTask(compression=options.compress, encryption=not options.unencrypted)
    opened = access.run(access.transfer(store).back_up_file(path, task, same_database=options.same_database))
    body = opened.body
    warn(*body.warnings)
    if options.as_json:
        show_json(describe(opened.manifest))
        return opened.manifest
    show(body.file)
    note(
        f"{counted(body.tables, 'table')}, {counted(body.rows, 'row')}, {size(body.size)} stored as "
        f"{size(body.stored_size)} in {store.address} and verified"
    )
    return opened.manifest


def restore(url: str, options: RestoreOptions, *, is_project: bool = False) -> None:
    path = sqlite_path(url)
    access = StoreAccess.for_reading(options, options.backup_id, options.max_rate, url=url)
    target = datetime.fromisoformat(options.recovery_target().value) if options.target_time is not None else None

    def prepare() -> tuple[Store, OpenedManifest, StoredState | None, bool]:
        opened, state = _choose(access, target, allow_unencrypted=options.allow_unencrypted)
        with undisturbed(path, access.stop):
            replaces = _replaces_data(opened, path, options)
        return state.store if state else access.open_cluster(), opened, state, replaces

    store, opened, state, replaces = access.call(prepare, "reading manifests")
    source = state.description if state else opened.body.name
    if options.backup_id == "latest":
        warn(*access.run(check_latest(access.spec, access.open_folder, url, access.among), "reading manifests"))
        if is_project and options.store is None and not replaces:
            warn(*check_other_file(opened.manifest, path, store))
    if options.dry_run:
        state_time = format_time(state.time) if state else None
        show_preview(opened.body.name, str(path), options, replaces=replaces, state_time=state_time)
        return
    if replaces:
        outcome = "deleted" if options.drop_old else "kept beside it"
        terminal.confirm(f"Replace {path} with {source}? The current file is {outcome}.", yes=options.yes)
    task = RestoreTask(
        backup=opened.body.name,  # pin the name, because another backup may become the latest
        mode="in-place" if replaces else "new",
        restore_id="cli",
        keep_old=not options.drop_old,
        manifest_sha256=opened.manifest.sha256,
        allow_unencrypted=options.allow_unencrypted,
    )
    interrupted = "the database is either unchanged or completely restored"
    done = access.run(access.transfer(store).restore_file(path, task, state), interrupted=interrupted)
    if not replaces:
        warn_unless_ignored(path)
    warn(*access.tracker.warnings)
    if options.as_json:
        show_json(done)
    else:
        _show_restored(done, path)
    if is_project:
        continue_backups(url, opened.manifest, options.endpoint)


def _choose(
    access: StoreAccess, target: datetime | None, *, allow_unencrypted: bool
) -> tuple[OpenedManifest, StoredState | None]:
    """Return the backup to restore, and the state to reach unless that is simply the backup."""
    if target is not None:
        return sqlite_states.state_at(access, target, allow_unencrypted=allow_unencrypted)
    opened = access.find_backup(None, allow_unencrypted=allow_unencrypted)
    require_engine(opened, sqlite=True)
    state = None
    if access.backup_id == "latest":
        newest = (access.open_cluster(), opened.manifest)
        state = state_to_restore(newest, sqlite_states.own_history(access), "--target-time or --backup")
    if state is None:
        access.check_before_restore(opened.manifest)
        return opened, None
    return sqlite_states.open_base(access, state, allow_unencrypted=allow_unencrypted), state


def _show_restored(done: RestoreResult, path: Path) -> None:
    source = f"The state of {done.state_time}" if done.state_time else done.backup_name
    show(
        printable(f"{source} is restored to {path}: {counted(done.tables, 'table')} with {counted(done.rows, 'row')}.")
    )
    for kept in done.kept:
        note(printable(f"the replaced database is kept as {kept}; delete it when you no longer need it"))


def _replaces_data(opened: OpenedManifest, path: Path, options: RestoreOptions) -> bool:
    """Return whether `path` holds anything. Raises Refused if it is in use or is another database."""
    with database.translate_errors(path):
        if not path.is_file() or not path.stat().st_size:
            return False
        _check_unused(path, is_preview=options.dry_run)
    try:
        if read_database(path, database.is_empty):
            return False
        tables = read_database(path, database.table_names)
    except Corrupt:
        tables = []
    if not options.in_place and not identity.is_same_database(opened, path, tables):
        assert opened.body.sqlite is not None
        raise Refused(
            printable(f"{opened.body.name} is a backup of {opened.body.sqlite.path}, not of {path}. ")
            + "Restore it to a new file, or add --in-place to replace this one anyway.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    return True


def _check_unused(path: Path, *, is_preview: bool) -> None:
    """A preview only warns, because it helps to choose a time before the application is stopped."""
    try:
        with database.translate_errors(path):
            in_use.require_unused(path.resolve())
    except Refused as error:
        if not is_preview or error.reason not in (Reason.DATABASE_IN_USE, Reason.PERMISSION_DENIED):
            raise
        warn(f"The restore itself would be refused now. {error}")
