"""Run a temporary server under an unprivileged account when this process is root, as in CI containers."""

from __future__ import annotations

import contextlib
import os
import pwd
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from matriarch.backup.postgresql.installed_tools import find_tool
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_NAMES = ("postgres", "nobody")  # Other services may run as nobody, and could read the data.


@dataclass(frozen=True, slots=True)
class Account:
    uid: int
    gid: int
    descriptor: int  # of the server's folder

    @property
    def folder(self) -> Path:
        """A path to the server's folder that works even if the account cannot enter its parents, such as /root."""
        return Path(f"/proc/self/fd/{self.descriptor}")

    @property
    def process_options(self) -> dict[str, Any]:
        return {"user": self.uid, "group": self.gid, "extra_groups": (), "pass_fds": (self.descriptor,), "cwd": "/"}

    def own(self, path: Path) -> None:
        """Give the account a directory with its contents. Links are not followed."""
        os.lchown(path, self.uid, self.gid)
        for _, folders, files, parent in os.fwalk(path):
            for name in (*folders, *files):
                with contextlib.suppress(FileNotFoundError):
                    os.chown(name, self.uid, self.gid, dir_fd=parent, follow_symlinks=False)


def find_account(folder: Path) -> Account | None:
    """Return None if PostgreSQL can run as this process does. The caller closes the descriptor."""
    if os.geteuid() != 0 or not Path("/proc/self/fd").exists() or not _refuses_root():
        return None
    for name in _NAMES:
        with contextlib.suppress(KeyError):
            entry = pwd.getpwnam(name)
            return Account(entry.pw_uid, entry.pw_gid, os.open(folder, os.O_RDONLY))
    raise Refused(
        "PostgreSQL does not run as root, and there is no user postgres or nobody. Run the command as another user.",
        reason=Reason.PERMISSION_DENIED,
    )


def _refuses_root() -> bool:
    """The program on PATH may be a wrapper that changes the user itself."""
    try:
        command = [find_tool("postgres"), "-D", os.devnull]
        process = subprocess.run(
            command, env={**os.environ, "LC_ALL": "C"}, capture_output=True, timeout=60, check=False
        )
    except (Refused, OSError, subprocess.TimeoutExpired):
        return False  # The server's start reports it.
    return b'"root" execution' in process.stderr
