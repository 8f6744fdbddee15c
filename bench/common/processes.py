"""Find and identify a Pod's processes from the host.

The local Kubernetes runs on this machine, so faults can be injected without relying on anything inside the Pod.
"""

from __future__ import annotations

import contextlib
import re
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Process:
    """A process of a pod; `inner` is its pid within the container, `command` its command line or title."""

    pid: int
    inner: int
    parent: int
    name: str
    command: str = ""


def pod_processes(uid: str, proc: Path = Path("/proc")) -> list[Process]:
    """Every process of the pod's containers, found by its cgroup; empty when the pod runs on another machine."""
    marks = (f"pod{uid}", f"pod{uid.replace('-', '_')}")
    processes = []
    for folder in proc.iterdir():
        if not folder.name.isdigit():
            continue
        with contextlib.suppress(OSError):  # the process has just exited
            if any(mark in (folder / "cgroup").read_text() for mark in marks):
                fields = dict(
                    line.split(":", 1) for line in (folder / "status").read_text().splitlines() if ":" in line
                )
                inner = int(fields["NSpid"].split()[-1])
                command = (folder / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
                processes.append(Process(int(folder.name), inner, int(fields["PPid"]), fields["Name"].strip(), command))
    return processes


def servers(processes: list[Process]) -> list[Process]:
    """Every process of PostgreSQL: the postmaster and its children."""
    return [p for p in processes if p.name == "postgres"]


def postmaster(processes: list[Process]) -> int | None:
    """Return the PID of the `postgres` process whose parent is not `postgres`, or None."""
    pids = {p.pid for p in servers(processes)}
    return next((p.pid for p in processes if p.pid in pids and p.parent not in pids), None)


def backend(processes: list[Process], user: str) -> int | None:
    """Return the PID of one of the user's TCP sessions, identified by its process title, or None."""
    title = re.compile(rf"\b{re.escape(user)} \S+ [0-9a-f.:]+\(\d+\)")
    return next((p.pid for p in servers(processes) if title.search(p.command)), None)


def first_process(processes: list[Process]) -> int | None:
    """PID 1 of the instance's container, not the one of the pod's sandbox."""
    return next((p.pid for p in processes if p.inner == 1 and p.name != "pause"), None)


def agent(processes: list[Process], mark: str) -> int | None:
    """Return the PID of the HA agent: a process other than PID 1 with `mark` in its command line."""
    return next((p.pid for p in processes if mark in p.command and p.inner != 1 and p.name != "postgres"), None)
