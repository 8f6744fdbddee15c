"""List the processes that have a SQLite file open, and what their locks show them to be doing. Needs Linux."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import NamedTuple

from matriarch.sql.sqlite.live_file import sidecar_path

_WAL_WRITE_BYTE, _WAL_READ_BYTES = 120, range(123, 128)  # in the -shm file
_LOCK = re.compile(r"^\d+: POSIX +ADVISORY +(READ|WRITE) +(\d+) \w+:\w+:(\d+) (\d+) (\d+)$", re.MULTILINE)


class Process(NamedTuple):
    pid: int
    program: str
    state: str  # writing, reading or idle
    connections: int


def list_processes(path: Path) -> list[Process]:
    target = path.resolve()
    states = _lock_states(path)
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # The process ended, or belongs to another user.
            pid = int(process.name)
            count = sum(_target(link) == target for link in (process / "fd").iterdir())
            if count and pid != os.getpid():
                program = (process / "comm").read_text(errors="replace").strip()
                processes.append(Process(pid, program, states.get(pid, "idle"), count))
    return sorted(processes)


def _target(link: Path) -> Path | None:
    try:
        return link.readlink()
    except OSError:
        return None


def _lock_states(path: Path) -> dict[int, str]:
    # In WAL mode, every connection keeps a shared lock on the database, and transactions lock bytes of the -shm file.
    shared_memory = sidecar_path(path, "-shm")
    uses_wal = shared_memory.exists()
    states: dict[int, str] = {}
    with contextlib.suppress(OSError):
        locked_inode = (shared_memory if uses_wal else path).stat().st_ino
        for mode, pid, inode, first, last in _LOCK.findall(Path("/proc/locks").read_text()):
            locked = range(int(first), int(last) + 1)
            if int(inode) != locked_inode:
                continue
            if mode == "WRITE" and (not uses_wal or _WAL_WRITE_BYTE in locked):
                states[int(pid)] = "writing"
            elif not uses_wal or any(byte in locked for byte in _WAL_READ_BYTES):
                states.setdefault(int(pid), "reading")
    return states
