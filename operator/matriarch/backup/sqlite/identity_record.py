"""Keep the random identity of a SQLite database outside Kubernetes. See docs/decisions/sqlite-identity.md.

The record is in a folder beside the file, which every user and container that reaches the file can read, and which
Git ignores. A copy in the user's state directory outlasts `git clean` and a new checkout.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import secrets
import stat
from pathlib import Path

from matriarch.common.folder_owner import make_folder, open_file
from matriarch.common.state_folder import state_folder

FOLDER = ".matriarch-identity"
_IDENTITY_BYTES = 16
_IDENTITY = re.compile(r"[0-9a-f]{32}(\.[0-9]{13})?")  # An adopted one ends with the time.
_MAX_RECORD_BYTES = 100
_READABLE = 0o644  # whatever the umask is: a user who could not read the record would take it for missing


def new_identity() -> str:
    return secrets.token_hex(_IDENTITY_BYTES)


def read_identity(database: Path) -> str | None:
    """Return None if this machine has no record for the path. The file itself may be missing."""
    identity = _read(_record(database))
    with contextlib.suppress(RuntimeError):
        identity = identity or _read(_copy(database))
    return identity


def keep_identity(database: Path, proposed: str, *, replaces: bool = False) -> str | None:
    """Return the database's identity, which becomes `proposed` if it has none, or if that `replaces` it.

    Return None if it has none and its folder is read-only. A record in the state directory alone would give each user,
    and each start of a container, another identity.
    """
    record = _record(database)
    identity = proposed if replaces else read_identity(database) or proposed
    if _read(record) != identity:
        with contextlib.suppress(OSError):
            _make_ignored_folder(record.parent)
            _write(record, identity)
    if (recorded := read_identity(database)) is not None:
        with contextlib.suppress(OSError, RuntimeError):
            if _read(copy := _copy(database)) != recorded:
                make_folder(copy.parent, 0o700)
                _write(copy, recorded)
    return recorded


def _record(database: Path) -> Path:
    path = Path(os.path.realpath(database))
    return path.parent / FOLDER / f"{path.name}.id"


def _copy(database: Path) -> Path:
    digest = hashlib.sha256(os.fsencode(os.path.realpath(database))).hexdigest()
    return state_folder() / f"identity-{digest[:16]}"


def _read(record: Path) -> str | None:
    try:
        with record.open("rb") as file:
            text = file.read(_MAX_RECORD_BYTES).decode(errors="replace").strip()
    except OSError:
        return None
    return text if _IDENTITY.fullmatch(text) else None


def _make_ignored_folder(folder: Path) -> None:
    """The folder gets the permissions of its parent, so that the same users can add the record of another file."""
    if not folder.is_dir():
        make_folder(folder, parents=False)
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        _set_mode(descriptor, stat.S_IMODE(folder.parent.stat().st_mode))
        os.close(descriptor)
    if not (folder / ".gitignore").exists():
        _write(folder / ".gitignore", "*")


def _write(path: Path, line: str) -> None:
    temporary = path.with_name(f".{secrets.token_hex(4)}")
    try:
        with open_file(temporary, "xb") as file:
            _set_mode(file.fileno(), _READABLE)
            file.write(f"{line}\n".encode())
            file.flush()
            os.fsync(file.fileno())  # A backup must not outlive its identity in a crash.
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _set_mode(descriptor: int, mode: int) -> None:
    with contextlib.suppress(OSError):  # FAT and SMB have no permissions.
        os.fchmod(descriptor, mode)
