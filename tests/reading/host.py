"""A mount namespace in which commands run as real users, and in which their leftovers can be found.

It has its own /tmp and /var/tmp. Its users can run this Python and the project, even if those are in root's home.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import shlex
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from dev.clients.kubectl import wait
from dev.host import PROJECT

_TEMPORARY = (Path("/tmp"), Path("/var/tmp"))


@dataclass(frozen=True, slots=True)
class User:
    name: str
    member_of: str | None = None  # another user, whose group this one has too

    @property
    def ids(self) -> tuple[int, int]:
        entry = pwd.getpwnam(self.name)
        return entry.pw_uid, entry.pw_gid


@dataclass(frozen=True, slots=True)
class Host:
    holder_pid: int  # a process that keeps the namespace alive

    def command(self, user: User, folder: Path, *command: object) -> list[str]:
        uid, gid = user.ids
        groups = f"--groups={User(user.member_of).ids[1]}" if user.member_of else "--clear-groups"
        enter = ["nsenter", f"--target={self.holder_pid}", "--mount", "env", f"--chdir={folder}"]
        return [*enter, "setpriv", f"--reuid={uid}", f"--regid={gid}", groups, *map(str, command)]

    def processes(self) -> dict[int, str]:
        """Return the command lines of the processes that were started here, and of their descendants."""
        namespace = Path(f"/proc/{self.holder_pid}/ns/mnt").readlink()
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # It has ended.
                if (process / "ns/mnt").readlink() == namespace:
                    found[int(process.name)] = (process / "cmdline").read_text().replace("\0", " ")
        del found[self.holder_pid]
        return found

    def temporary_files(self) -> set[Path]:
        root = Path(f"/proc/{self.holder_pid}/root")
        return {folder / entry.name for folder in _TEMPORARY for entry in Path(f"{root}{folder}").iterdir()}


@contextlib.contextmanager
def new_host(folder: Path, programs: Path) -> Iterator[Host]:
    """`folder` keeps its path in the namespace. The end of the block kills all processes there."""
    needed = [Path(path).resolve() for path in (folder, programs, PROJECT, sys.prefix, sys.base_prefix)]
    ready = folder / "mounted"
    script = "\n".join([*_mounts(needed, folder / "views"), f"touch {shlex.quote(str(ready))}", "exec cat"])
    command = ["unshare", "--mount", "--propagation=private", "sh", "-ec", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as holder:
        wait("the mounts", lambda: ready.exists() or holder.poll(), timeout=60)
        assert holder.poll() is None, "the mount namespace could not be set up"
        host = Host(holder.pid)
        try:
            yield host
        finally:
            for pid in host.processes():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


def _mounts(needed: Sequence[Path], views: Path) -> list[str]:
    """Cover each temporary or closed folder with an open one that has only the needed paths."""
    closed = {parent for path in needed for parent in path.parents if not parent.stat().st_mode & stat.S_IXOTH}
    candidates = closed | set(_TEMPORARY)
    outermost = [folder for folder in candidates if candidates.isdisjoint(folder.parents)]
    outermost.sort(key=views.is_relative_to)  # Covering the folder with the views must come last.
    commands = ["umask 022"]
    for number, covered in enumerate(outermost):
        view = views / str(number)
        commands.append(shlex.join(["install", "-d", "-m", "1777" if covered in _TEMPORARY else "755", str(view)]))
        for path in sorted(path for path in needed if path.is_relative_to(covered)):
            mount_point = str(view / path.relative_to(covered))
            commands.append(shlex.join(["mkdir", "-p", mount_point]))
            commands.append(shlex.join(["mount", "--bind", str(path), mount_point]))
        commands.append(shlex.join(["mount", "--rbind", str(view), str(covered)]))
    return commands
