"""Measure the CPU time of PostgreSQL's processes, without the agent and the monitor that share their container."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import NamedTuple

_ATTEMPTS = 3


class _Process(NamedTuple):
    parent: int
    own_ticks: int
    ended_children_ticks: int


def postgres_cpu_seconds(socket_directory: str, port: int) -> float | None:
    """Return the CPU time since the postmaster started, or None if it is not running."""
    try:
        return tree_cpu_seconds(int(Path(socket_directory, f".s.PGSQL.{port}.lock").read_text().split()[0]))
    except (OSError, ValueError, IndexError):
        return None


def tree_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process and of its children, including those that have ended. Raises OSError."""
    for _ in range(_ATTEMPTS):  # A child that ends during the scan could count twice.
        before = _read(str(pid))
        running = 0
        for entry in os.scandir("/proc"):
            with contextlib.suppress(OSError):
                if entry.name.isdecimal() and (child := _read(entry.name)).parent == pid:
                    running += child.own_ticks + child.ended_children_ticks
        after = _read(str(pid))
        if after.ended_children_ticks == before.ended_children_ticks:
            break
    return (running + after.own_ticks + after.ended_children_ticks) / os.sysconf("SC_CLK_TCK")


def _read(pid: str) -> _Process:
    fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    return _Process(int(fields[1]), int(fields[11]) + int(fields[12]), int(fields[13]) + int(fields[14]))
