"""Private folders for temporary copies of data, which a later command removes if theirs was killed.

Each folder has a marker file, which its command keeps locked. The kernel releases the lock however the command ends.
The marker holds the folder's name, so a folder that a user has copied or renamed is no longer ours.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_PREFIX = "matriarch-"
MARKER = ".matriarch-scratch"
_ATTEMPTS = 20
_PAUSE = 0.2  # seconds


class ScratchFolder:
    """A new folder in `parent`, or else in TMPDIR. Raises Refused (BadSpec).

    Prefer `scratch_folder`, which also removes the abandoned ones.
    """

    def __init__(self, parent: Path | None, label: str = "") -> None:
        try:
            if parent is not None:
                parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.path = Path(tempfile.mkdtemp(prefix=_PREFIX + label, dir=parent)).absolute()
            self._marker = (self.path / MARKER).open("xb", buffering=0)
        except OSError as error:
            raise Refused(
                f"Cannot create {error.filename}: {error.strerror}. Choose another scratch directory.",
                reason=Reason.BAD_SPEC,
            ) from None
        # The name is written only under the lock. On a file system without locks, no other command removes the folder.
        with contextlib.suppress(OSError):
            fcntl.flock(self._marker, fcntl.LOCK_EX)
            self._marker.write(os.fsencode(self.path.name))

    def remove(self) -> None:
        with self._marker, contextlib.suppress(OSError), _opened(self.path, os.O_RDONLY | os.O_DIRECTORY) as directory:
            _remove_data(directory)
        remove_folder(self.path)  # NFS cannot remove a folder while one of its files is open.

    def keep(self) -> None:
        """Leave the folder to the user."""
        with self._marker:
            (self.path / MARKER).unlink(missing_ok=True)


@contextlib.contextmanager
def scratch_folder(parent: Path | None = None) -> Iterator[Path]:
    """Yield a private folder in `parent`, or else in TMPDIR, and delete it on exit. Raises Refused (BadSpec)."""
    remove_abandoned(parent)
    folder = ScratchFolder(parent)
    try:
        yield folder.path
    finally:
        folder.remove()


def remove_abandoned(parent: Path | None) -> None:
    """Remove the folders of killed commands from `parent`, or else from TMPDIR, as far as this user may."""
    with contextlib.suppress(OSError):
        for folder in list(Path(parent or tempfile.gettempdir()).glob(f"{_PREFIX}*")):
            with contextlib.suppress(OSError):
                _remove_if_abandoned(folder)


def remove_folder(folder: Path) -> None:
    for _ in range(_ATTEMPTS):  # A file that was being fetched may still arrive.
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists():
            return
        time.sleep(_PAUSE)


def _remove_if_abandoned(folder: Path) -> None:
    """Raises OSError if the folder has no marker, or if its command still runs."""
    name = os.fsencode(folder.name)
    # Any user can create entries in /tmp, including links and pipes.
    with (
        _opened(folder, os.O_RDONLY | os.O_DIRECTORY) as directory,
        _opened(MARKER, os.O_RDWR | os.O_NONBLOCK, directory) as marker,
    ):
        if os.read(marker, len(name) + 1) != name:
            return
        fcntl.flock(marker, fcntl.LOCK_EX | fcntl.LOCK_NB)
        _remove_data(directory)
    remove_folder(folder)


def _remove_data(directory: int) -> None:
    """Remove all but the marker, which a later command needs if this one is killed meanwhile."""
    with os.scandir(directory) as entries:
        for entry in list(entries):
            if entry.is_dir(follow_symlinks=False):
                shutil.rmtree(entry.name, ignore_errors=True, dir_fd=directory)
            elif entry.name != MARKER:
                os.unlink(entry.name, dir_fd=directory)


@contextlib.contextmanager
def _opened(path: Path | str, flags: int, directory: int | None = None) -> Iterator[int]:
    descriptor = os.open(path, flags | os.O_NOFOLLOW, dir_fd=directory)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
