"""Inspect PostgreSQL's processes through /proc, and terminate them.

Only the process list shows reliably whether a WAL receiver exists (S4). `pg_stat_wal_receiver` shows a receiver only
after it has connected. And a startup process that is waiting for a query's lock leaves the receiver running even after
`primary_conninfo` has been cleared.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

_PROC = Path("/proc")
_POLL = 0.005

_SEGMENT = re.compile(r" (?:recovering|waiting for) ([0-9A-F]{24})\b")
_WRITERS = ("initdb", "pg_basebackup", "pg_rewind", "pg_verifybackup")


@dataclass(frozen=True, slots=True)
class Process:
    """A process. `started` (clock ticks since boot) distinguishes it from a later process with the same PID."""

    pid: int
    parent: int
    state: str
    started: int


def read_process(pid: int) -> Process | None:
    """Return the process with this PID, or None if there is none. A zombie is returned with state Z."""
    try:  # This runs several times a second, and pathlib would double its cost.
        descriptor = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
    except (FileNotFoundError, ProcessLookupError):
        return None
    try:
        raw = os.read(descriptor, 1024)
    except ProcessLookupError:
        return None
    finally:
        os.close(descriptor)
    fields = raw[raw.rindex(b")") + 2 :].split()
    return Process(pid, int(fields[1]), fields[0].decode(), int(fields[19]))


def cpu_seconds(pid: int) -> float:
    """Return the CPU time that the process has used, in seconds, or 0 if it has exited."""
    try:
        raw = (_PROC / str(pid) / "stat").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return 0.0
    fields = raw[raw.rindex(b")") + 2 :].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def tree_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process and its live descendants."""
    return cpu_seconds(pid) + sum(tree_cpu_seconds(child.pid) for child in children(pid))


def context_switches(pid: int) -> int | None:
    """Return the number of context switches of a process that is not runnable.

    Return None if it has exited, is running or runnable, or the kernel does not report the counters.
    """
    try:
        lines = (_PROC / str(pid) / "status").read_text(errors="replace").splitlines()
    except (FileNotFoundError, ProcessLookupError):
        return None
    counts = [int(line.split()[1]) for line in lines if "voluntary_ctxt_switches:" in line]
    runs = any(line.startswith("State:\tR") for line in lines)
    return None if runs or len(counts) != 2 else sum(counts)


def alive(process: Process | None) -> bool:
    """Return whether this exact process is still running, and not another one with its PID."""
    if process is None:
        return False
    now = read_process(process.pid)
    return now is not None and now.started == process.started and now.state not in "ZX"


async def terminate(pids: Iterable[int]) -> None:
    """Terminate these backends and wait for them to exit. The caller must apply a timeout.

    The signal is repeated, because after the first one a backend can block while it sends the error to a client that
    is not reading.
    """
    targets = [p for pid in pids if (p := read_process(pid)) is not None]
    while left := [p for p in targets if alive(p)]:
        for process in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGTERM)
        await asyncio.sleep(_POLL)


def children(parent: int) -> list[Process]:
    """Return the live children of `parent`.

    The result includes every child that lives throughout the call, which /proc/PID/task/TID/children does not
    guarantee.
    """
    candidates = (read_process(int(entry)) for entry in os.listdir(_PROC) if entry.isdecimal())  # noqa: PTH208 - hot path
    return [p for p in candidates if p is not None and p.parent == parent and p.state not in "ZX"]


def title(pid: int) -> str:
    """Return the process title, or an empty string if the process has exited."""
    try:
        raw = (_PROC / str(pid) / "cmdline").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return ""
    return raw.rstrip(b"\0").replace(b"\0", b" ").decode(errors="replace").strip()


def has_loaded(pid: int, library: str) -> bool:
    """Return whether the process has mapped the shared library with this name (given without `.so`)."""
    try:
        text = (_PROC / str(pid) / "maps").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return False
    return f"/{library}.so" in text


def may_have_client(pid: int) -> bool:
    """Return whether the process holds a socket besides its standard streams, as a backend does from its fork on."""
    try:
        for descriptor in (_PROC / str(pid) / "fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # closed meanwhile
                if int(descriptor.name) > 2 and descriptor.readlink().name.startswith("socket:"):
                    return True
    except (FileNotFoundError, ProcessLookupError):
        return False
    except PermissionError:
        return True
    return False


def is_walreceiver(text: str) -> bool:
    """Match a title such as `postgres: orders-2: walreceiver streaming 0/3000148`."""
    return text.startswith("postgres: ") and "walreceiver" in text.split(" ")[1:4]


def is_walsender(text: str) -> bool:
    """Match a title such as `postgres: orders-1: walsender matriarch_stream 10.0.1.7(41234) streaming 0/3000148`."""
    return text.startswith("postgres: ") and text.split(" ")[2:3] == ["walsender"]


def is_startup(text: str) -> bool:
    """Match a title such as `postgres: orders-2: startup recovering 000000010000000000000003`."""
    words = text.split(" ")
    return words[0] == "postgres:" and words[2:3] == ["startup"] and words[3:4] in ([], ["recovering"], ["waiting"])


def wanted_segment(text: str) -> str:
    """Return the WAL segment that a startup process title names as being replayed or awaited, or "" if none."""
    match = _SEGMENT.search(text)
    return match[1] if match is not None else ""


def is_checkpointer(text: str) -> bool:
    """Match a title such as `postgres: orders-1: checkpointer performing shutdown checkpoint`."""
    return text.startswith("postgres: ") and text.split(" ")[2:3] == ["checkpointer"]


def is_summarizer(text: str) -> bool:
    """Match a title such as `postgres: orders-2: walsummarizer`."""
    return text.startswith("postgres: ") and text.split(" ")[2:3] == ["walsummarizer"]


def is_autovacuum_worker(text: str) -> bool:
    """Match a title such as `postgres: orders-1: autovacuum worker app`."""
    return text.startswith("postgres: ") and text.split(" ")[2:4] == ["autovacuum", "worker"]


def is_archiver(text: str) -> bool:
    """Match a title such as `postgres: orders-1: archiver last was 000000010000000000000003`."""
    return text.startswith("postgres: ") and text.split(" ")[2:3] == ["archiver"]


def outlives_archiver(text: str) -> bool:
    """Match `postgres: orders-1: io worker 0` and an idle `postgres: orders-1: checkpointer` (PostgreSQL 18)."""
    words = text.split(" ")
    return words[0] == "postgres:" and (words[2:] == ["checkpointer"] or words[2:4] == ["io", "worker"])


def is_slot_worker(text: str) -> bool:
    """Match a title such as `postgres: orders-2: slotsync worker`. This process synchronizes logical slots."""
    words = text.split(" ")
    return words[0] == "postgres:" and words[2:] == ["slotsync", "worker"]


def find_orphaned_tools(pgdata: Path) -> list[int]:
    """Return the PIDs of processes that an earlier agent left working on `pgdata` or its siblings.

    These are PostgreSQL's tools, and the server that initdb runs in the new directory, which can outlive initdb.
    """
    orphans = []
    for entry in _PROC.iterdir():
        if not entry.name.isdecimal():
            continue
        try:
            argv = (entry / "cmdline").read_bytes().decode(errors="replace").split("\0")
        except (FileNotFoundError, ProcessLookupError):
            continue
        folders = [word.rpartition("=")[2] for word in argv[1:]]
        tool = argv[0].rpartition("/")[2]
        if (
            (tool in _WRITERS and str(pgdata) in folders)
            or (tool in (*_WRITERS, "postgres") and f"{pgdata}.new" in folders)
            or (tool == "pg_receivewal" and f"{pgdata}.spool" in folders)
        ):
            orphans.append(int(entry.name))
    return orphans + [pid for pid in working_in(pgdata.with_name(f"{pgdata.name}.new")) if pid not in orphans]


def working_in(folder: Path) -> list[int]:
    """Return the PIDs of all processes whose working directory is `folder`.

    For a data directory, these are all processes of its server, including orphans.
    """
    try:
        wanted = folder.stat()
    except FileNotFoundError:
        return []
    pids = []
    for entry in _PROC.iterdir():
        if not entry.name.isdecimal():
            continue
        try:
            cwd = (entry / "cwd").stat()
        except OSError:
            continue  # the process has exited, or belongs to another user
        if (cwd.st_dev, cwd.st_ino) == (wanted.st_dev, wanted.st_ino):
            pids.append(int(entry.name))
    return pids
