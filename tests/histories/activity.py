"""Tell whether processes have finished their work, so that the clock does not jump in the middle of it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

_IDLE_CPU = 8_000_000  # nanoseconds; polls and the slices of waits use less


def are_idle(pids: Sequence[int]) -> bool:
    """Watch the processes and their children until each thread has slept, so a slow machine only takes longer."""
    before = _sample(pids)
    may_work = set(before)
    time.sleep(0.07)  # for the waits to notice a jump
    while may_work:
        time.sleep(0.03)
        after = _sample(pids)
        if after.keys() != before.keys() or sum(after[thread][1] - before[thread][1] for thread in after) > _IDLE_CPU:
            return False
        may_work &= {thread for thread, (is_running, _) in after.items() if is_running}
    return True


def _sample(pids: Sequence[int]) -> dict[str, tuple[bool, int]]:
    """Return whether each thread runs, and its CPU time."""
    found = {}
    for thread in (thread for pid in pids for thread in _threads(pid)):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            state = (thread / "stat").read_text().rpartition(") ")[2][0]
            found[thread.name] = (state in "RD", int((thread / "schedstat").read_text().split()[0]))
    return found


def _threads(pid: int) -> Iterator[Path]:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            yield thread
            for child in (thread / "children").read_text().split():
                yield from _threads(int(child))
