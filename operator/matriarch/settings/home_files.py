"""Create a project's home, and copy into it what `git clean` would delete. The originals stay where they are."""

from __future__ import annotations

import contextlib
import hashlib
import os
import secrets
import shutil
from pathlib import Path

from matriarch.common.console import note, printable, warn
from matriarch.common.errors import Refused
from matriarch.common.files import fsync
from matriarch.common.folder_owner import make_folder, open_file, pass_owner_down
from matriarch.settings.home import CHECKOUTS, HOME_RECORD, HOME_SETTING, KEY, PRIVATE_FOLDER, STORE, URL, Home
from matriarch.settings.project import PROJECT_FILE, Project, make_private_folder
from matriarch.settings.store_syntax import BUCKET_VARIABLES

NO_HOME = (
    "The key and the backups need a place that outlasts the work tree, and this user has no lasting home directory. "
    "Set XDG_DATA_HOME to such a folder, as on a volume. Or name a store with --store, and set BACKUP_ENCRYPTION_KEY."
)


def require_lasting_home(project: Project) -> None:
    """Refuse to start a project's only store in the work tree. A project of 0.7 may have it there already."""
    if project.home.is_lasting or project.lookup(*BUCKET_VARIABLES, "BACKUP_STORE"):
        return
    is_older = os.path.lexists(project.home.path) or project.is_initialized
    if not is_older or (project.lookup(HOME_SETTING) and not os.path.lexists(project.home.path / STORE)):
        raise Refused(NO_HOME, reason="Usage")


def update_home(project: Project, *, is_store: bool) -> None:
    """For commands that write. `is_store` means that a backup goes to the home. A failure stops no other store."""
    home = project.home
    paths = (home.path, project.root / PRIVATE_FOLDER / KEY, project.root / PRIVATE_FOLDER / URL)
    if not home.is_lasting or not (is_store or any(map(os.path.exists, paths))):
        return
    with contextlib.suppress(OSError):  # The checkout may be read-only.
        record_home(home)
    try:
        create_home(home)
        if home.owner == project.root:
            _copy_files(home)
    except OSError as error:
        warn(f"Cannot update {home.path}, which keeps the key outside the work tree: {error.strerror}.")


def record_home(home: Home) -> None:
    """Raises OSError."""
    make_private_folder(home.checkout / PRIVATE_FOLDER)
    _save(home.checkout / HOME_RECORD, os.fsencode(f"{home.path}\n"))


def create_home(home: Home) -> None:
    """Create the home if it is missing, and add the checkout to its list. Raises OSError."""
    if not home.path.is_dir():
        make_folder(home.path, 0o700)
        status = home.checkout.stat()
        if os.geteuid() == 0 and home.path.stat().st_uid == 0:  # The checkout's owner runs the nightly backups.
            with contextlib.suppress(OSError):  # Some file systems have no owners.
                os.chown(home.path, status.st_uid, status.st_gid, follow_symlinks=False)
    checkouts = dict.fromkeys([home.checkout] if home.is_private else [*home.checkouts, home.checkout])
    _save(home.path / CHECKOUTS, os.fsencode("".join(f"{checkout}\n" for checkout in checkouts)))


def _copy_files(home: Home) -> None:
    key = home.checkout / PRIVATE_FOLDER / KEY
    copy = home.path / KEY
    if key.exists():
        if copy.exists() and (earlier := copy.read_bytes()) != key.read_bytes():  # It may be that key's last copy.
            _save(home.path / f"{KEY}.{hashlib.sha256(earlier).hexdigest()[:8]}", earlier)
        if _save(copy, key.read_bytes()):
            note(printable(f"copied the key to {copy}, where `git clean` does not delete it"))
    for source in (home.checkout / PROJECT_FILE, home.checkout / PRIVATE_FOLDER / URL):
        if source.exists():
            _save(home.path / source.name, source.read_bytes())


def _save(path: Path, content: bytes) -> bool:
    """Replace the file atomically. Return False if it already has this content."""
    if path.exists() and path.read_bytes() == content:
        return False
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        with open_file(temporary, "xb", 0o600) as file:
            file.write(content)
        fsync(temporary)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    fsync(path.parent)
    return True


def copy_store(home: Home) -> None:
    """Copy the store in the work tree. It counts as a second store only once it is complete. Raises OSError."""
    partial = home.path / f".{STORE}.partial"
    shutil.rmtree(partial, ignore_errors=True)
    try:
        make_folder(partial, 0o700)
        shutil.copytree(home.checkout / PRIVATE_FOLDER / STORE, partial, symlinks=True, dirs_exist_ok=True)
        pass_owner_down(partial)
        fsync(*(path for path in partial.rglob("*") if not path.is_symlink()))
        partial.rename(home.path / STORE)
    finally:
        shutil.rmtree(partial, ignore_errors=True)
