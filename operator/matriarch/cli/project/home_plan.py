"""What `matriarch init` does about the project's home: find it again, choose one, or copy an older store into it."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import typer

from matriarch.cli.project import files
from matriarch.cli.terminal import usage
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.folder_owner import open_file
from matriarch.common.reasons import Reason
from matriarch.local.saved_key import find_unsaved_key, require_saved_key
from matriarch.local.stores import STORE_OUTAGE
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.settings import stores
from matriarch.settings.acknowledged import setting_with
from matriarch.settings.home import HOME_SETTING, PRIVATE_FOLDER, STORE, Home, homes_in, is_in_work_tree
from matriarch.settings.home_files import NO_HOME, copy_store
from matriarch.settings.project import PROJECT_FILE, DatabaseChoice, Project


def recover_settings(project: Project) -> Project:
    """Bring back the settings that were never committed. Raises OSError."""
    copy = project.home.path / PROJECT_FILE
    if project.is_initialized or not os.path.lexists(copy):
        return project
    note(printable(f"This folder had settings before. To start without them, delete {copy} and {PROJECT_FILE}."))
    files.create(project.root / PROJECT_FILE, copy.read_text(), 0o644)
    return replace(project, is_initialized=True)


def choose_home(project: Project, database: DatabaseChoice, store: str | None) -> Home:
    home = project.home
    if not home.is_lasting:
        return _ask_for_home(project) if _needs_home(project, store) else home
    if home.owner != project.root and _has_other_database(home.owner, database):
        return home.separate()
    if not home.checkouts:
        _name_abandoned_homes(home)
    return home


def _needs_home(project: Project, store: str | None) -> bool:
    """Return whether a new key or a new default store would otherwise be in the work tree."""
    generated = stores.generated_key_file(project) if stores.is_on(project, "BACKUP_ENCRYPTION") else None
    if generated is not None and not generated.exists():
        return True
    specs = stores.choose_stores(replace(project, is_initialized=True), store, None)
    return stores.is_only_default(project, specs) and not project.local_stores[0].exists()


def _ask_for_home(project: Project) -> Home:
    if project.is_initialized or not sys.stdin.isatty():
        usage(NO_HOME)
    note("This user has no lasting home directory, as is usual in a container.")
    answer = typer.prompt("In which folder outside the project should the key and the backups be kept?", err=True)
    path = Path(os.path.abspath(os.path.expanduser(answer)))  # noqa: PTH100, PTH111 - these also take .. and ~unknown
    if is_in_work_tree(path, project.root):
        usage(f"`git clean` would delete {path}. Choose a folder outside the project.")
    return Home(path, project.root)


def _has_other_database(checkout: Path, database: DatabaseChoice) -> bool:
    """A missing file may be about to be restored from the other checkout's backups."""
    if is_sqlite_url(database.url) and not sqlite_path(database.url).exists():
        return False
    with contextlib.suppress(MatriarchError):
        other = Project(checkout, is_initialized=True).saved_database()
        return other is not None and other.identity != database.identity
    return False


def _name_abandoned_homes(new: Home) -> None:
    """Without its settings, a project at a new path looks like any other with that folder name."""
    for home in homes_in(new.path.parent, new.checkout):
        former = [checkout for checkout in home.checkouts if checkout.name == new.checkout.name]
        if home.owner == new.checkout and former:
            command = f"{HOME_SETTING}={home.path.name} matriarch init"
            note(printable(f"If this project was in {former[0]} before, get its key and backups with `{command}`."))


def copy_store_out(project: Project, specs: Sequence[StoreSpec]) -> None:
    """Services that are running keep writing to the store in the work tree, so that one stays a store too."""
    old = project.root / PRIVATE_FOLDER / STORE
    new = project.home.path / STORE
    if not stores.is_only_default(project, specs) or not old.is_dir() or old.is_symlink():
        return
    if not project.home.is_lasting:
        warn(f"The backups stay in {old}. {NO_HOME}")
    if new.exists():
        return
    try:
        copy_store(project.home)
    except OSError as error:
        cause = error.strerror or "a file has changed, or the disk is full"
        raise Refused(
            f"Cannot copy {old} to {new}: {cause}. Run `init` again.", reason=Reason.STORE_UNAVAILABLE
        ) from None
    note(printable(f"copied the backups to {new}. Restart `matriarch serve`, so that it backs up to both folders."))


def confirm_saved_key(specs: Sequence[StoreSpec], *, yes: bool) -> None:
    """Raises Refused (KeyNotSaved) if a bucket must wait for that. --yes is no proof of a saved key."""
    project = Project.find()
    buckets = [spec for spec in specs if spec.bucket is not None]
    keys = stores.read_keys(project, []) if buckets and stores.is_on(project, "BACKUP_ENCRYPTION") else ()
    if (unsaved := find_unsaved_key(project, keys)) is None:
        return
    if sys.stdin.isatty() and not yes:
        note(printable(f"\nWithout {unsaved.path}, a bucket's backups are useless once this machine is lost."))
        if typer.confirm("Have you saved a copy of it elsewhere, as in a password manager?", err=True):
            with open_file(project.root / PROJECT_FILE, "ab") as file:
                file.write(f"\n{setting_with(project, unsaved.token)}\n".encode())
            return
    for spec in buckets:
        require_saved_key(spec, partial(open_store, outage=STORE_OUTAGE), keys)
    warn(f"The key of the bucket's backups would be lost with this machine. {unsaved.advice}")
