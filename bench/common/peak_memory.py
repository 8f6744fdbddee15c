"""Measure a command's time, and the peak memory of its whole process tree."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from bench.common.timed import Run, timed

SAMPLE_SECONDS = 0.1


def measure(name: str, command: Sequence[object], env: Mapping[str, str] | None = None) -> Run:
    """Run a command. Its peak is the sampled sum over its processes, and at least the exact peak of the largest one."""
    peak = 0
    done = threading.Event()

    def sample() -> None:
        nonlocal peak
        while not done.wait(SAMPLE_SECONDS):
            # The only child of this process is the starter of `timed`, which is not counted.
            tree = [pid for starter in _children(os.getpid()) for pid in _descendants(starter)]
            peak = max(peak, sum(map(_proportional_bytes, tree)))

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        run = timed(name, [str(word) for word in command], env)
    finally:
        done.set()
        sampler.join()
    return replace(run, peak=max(run.peak, peak))


def _children(pid: int) -> list[int]:
    with contextlib.suppress(OSError):  # the process has ended
        return [int(n) for file in Path(f"/proc/{pid}/task").glob("*/children") for n in file.read_text().split()]
    return []


def _descendants(pid: int) -> list[int]:
    return [descendant for child in _children(pid) for descendant in (child, *_descendants(child))]


def _proportional_bytes(pid: int) -> int:
    """Return the process's PSS, which counts pages that forked workers share only once."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
            if line.startswith("Pss:"):
                return int(line.split()[1]) << 10
    return 0
