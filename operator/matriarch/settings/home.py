"""Find a project's home: the folder outside the work tree that has its generated key and its default store.

MATRIARCH_HOME names a folder in the user's data directory, so that the committed setting holds for every user. A home
lists the checkouts that have written to it. It is therefore also found after `git clean` has deleted the settings, and
for a project whose settings name none.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import pwd
import re
import stat
from dataclasses import dataclass
from pathlib import Path

from matriarch.settings.variables import bad_value, quoted

HOME_SETTING = "MATRIARCH_HOME"
PRIVATE_FOLDER = Path(".matriarch")
"""Holds a checkout's own records, which stay out of Git. Up to 0.7, it also held the key and the default store."""
HOME_RECORD = PRIVATE_FOLDER / "home"
"""Holds the home's path, for cron, `sudo` and others that have another HOME or XDG_DATA_HOME."""
KEY = "backup.key"
STORE = "backups"
URL = "database-url"
CHECKOUTS = "checkouts"
_CONTAINER_MARKS = ("/.dockerenv", "/run/.containerenv", "/run/secrets/kubernetes.io")
_ROOT = 0


@dataclass(frozen=True, slots=True)
class Home:
    path: Path
    checkout: Path

    @property
    def is_lasting(self) -> bool:
        """False if the user has no data directory, so that the checkout's private folder stands in."""
        return self.path != self.checkout / PRIVATE_FOLDER

    @property
    def checkouts(self) -> list[Path]:
        return [Path(line) for line in _read_lines(self.path / CHECKOUTS)]

    @property
    def owner(self) -> Path:
        """The first checkout that still exists. This one takes over from those that were moved or deleted."""
        return next(filter(_is_folder, self.checkouts), self.checkout)

    @property
    def is_private(self) -> bool:
        """Whether no other checkout, such as a staging one, can have backups here."""
        return len(self.checkouts) <= 1 and self.owner == self.checkout

    def separate(self) -> Home:
        """Return the home of a second checkout that has the same settings, but a database of its own."""
        return Home(self.path.with_name(f"{self.path.name}-{_digest(self.checkout)}"), self.checkout)


def find_home(checkout: Path, setting: str | None) -> Home:
    """Return the home, which may not exist yet. Raises Refused (BadValue) for an invalid setting."""
    recorded = [Home(Path(line), checkout) for line in _read_lines(checkout / HOME_RECORD) if _is_folder(line)]
    directory = recorded[0].path.parent if recorded else data_directory(checkout)
    if setting is not None:
        path = Path(os.path.expanduser(setting))  # noqa: PTH111 - Path's raises for ~unknown
        if not path.is_absolute() and not re.fullmatch(r"\w[-\w.]*", setting):
            raise bad_value(f"{HOME_SETTING} must be a folder's name or an absolute path, not {quoted(setting)}.")
        if path.is_absolute() or directory is not None:
            named = Home((directory or Path()) / path, checkout)
            return named.separate() if _is_folder(named.separate().path) else named
    if directory is None:
        return Home(checkout / PRIVATE_FOLDER, checkout)
    if recorded and recorded[0].owner == checkout:  # A copy of the checkout has the record too.
        return recorded[0]
    if used := [home for home in homes_in(directory, checkout) if checkout in home.checkouts]:
        return min(used, key=lambda home: (home.checkouts.index(checkout), -_last_written(home)))
    return _new_home(directory, checkout)


def _new_home(directory: Path, checkout: Path) -> Home:
    """The name is taken if its project has moved away from this path."""
    label = re.sub(r"[^A-Za-z0-9]+", "-", checkout.name)[:40].strip("-") or "project"
    name = f"{label}-{_digest(checkout)}"
    names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
    return next(home for home in (Home(directory / each, checkout) for each in names) if not home.checkouts)


def homes_in(directory: Path, checkout: Path) -> list[Home]:
    try:
        return [Home(path, checkout) for path in sorted(directory.iterdir())]
    except OSError:
        return []


def data_directory(checkout: Path) -> Path | None:
    """Return the folder of this user's homes, or None if it would not outlast the checkout."""
    configured = Path(os.environ.get("XDG_DATA_HOME", ""))
    if configured.is_absolute():
        directory = configured / "matriarch"
    elif (user_home := _user_home(checkout)) is not None:
        directory = user_home / ".local/share/matriarch"
    else:
        return None
    return None if is_in_work_tree(directory, checkout) and not _is_folder(directory) else directory


def is_in_work_tree(path: Path, checkout: Path) -> bool:
    """Return whether `git clean` in the checkout can delete this path."""
    has_repository = any(os.path.lexists(folder / ".git") for folder in (checkout, *checkout.parents))
    return has_repository and Path(os.path.realpath(path)).is_relative_to(checkout)


def _user_home(checkout: Path) -> Path | None:
    """With `sudo`, that is the home directory of the checkout's owner, whose own commands must find the key."""
    with contextlib.suppress(OSError, RuntimeError):
        owner = checkout.stat().st_uid
        is_foreign = os.geteuid() == _ROOT and owner != _ROOT
        if is_foreign:
            with contextlib.suppress(KeyError, OSError):
                home = Path(pwd.getpwuid(owner).pw_dir)
                if home.stat().st_uid == owner and _lasts(home, checkout):
                    return home
        home = Path.home()
        is_reachable = not is_foreign or _can_enter(home, owner)
        if is_reachable and _lasts(home, checkout):
            return home
    return None


def _can_enter(folder: Path, user: int) -> bool:
    status = folder.stat()
    return status.st_uid == user or bool(status.st_mode & stat.S_IXOTH)


def _lasts(home: Path, checkout: Path) -> bool:
    """Raises OSError if it is missing. Images often set HOME to / or to /tmp."""
    status = home.stat()
    if home == Path("/") or status.st_mode & stat.S_ISVTX:
        return False
    if _is_folder(home / ".local/share/matriarch"):
        return True
    # The checkout is a volume, and the home directory is deleted with the container.
    is_in_image = status.st_dev == Path("/").stat().st_dev != checkout.stat().st_dev
    return os.access(home, os.W_OK) and not (is_in_image and any(map(os.path.exists, _CONTAINER_MARKS)))


def _is_folder(path: Path | str) -> bool:
    return os.path.isdir(path)  # noqa: PTH112 - Path's raises in another user's home directory


def _last_written(home: Home) -> float:
    return (home.path / CHECKOUTS).stat().st_mtime


def _digest(checkout: Path) -> str:
    return hashlib.sha256(os.fsencode(checkout)).hexdigest()[:8]


def _read_lines(path: Path) -> list[str]:
    try:
        return os.fsdecode(path.read_bytes()).splitlines()
    except OSError:
        return []
