"""Measure the wall time, CPU time and peak memory of a program and its children."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

GB = 1_000_000_000


@dataclass(frozen=True, slots=True)
class Run:
    """One measurement. `stored` is the number of bytes that the run left in the store."""

    name: str
    seconds: float
    cpu: float  # seconds
    peak: int  # bytes resident in the biggest process
    stored: int = 0

    def row(self, size: int) -> str:
        """Format a Markdown row for a run that processed `size` bytes."""
        return (
            f"| {self.name} | {self.seconds:.1f} | {size / 1e6 / self.seconds:.0f} | {self.cpu * GB / size:.1f} | "
            f"{self.stored / 1e6:.0f} | {self.peak >> 20} |"
        )


HEAD = "| run | s | MB/s | CPU s per GB | MB stored | MiB peak |\n|---|---|---|---|---|---|"


# On Linux a child inherits its parent's peak RSS across exec, so a small intermediate process starts the program.
_STARTER = """
import json, os, subprocess, sys, time
began = time.monotonic()
child = subprocess.Popen(sys.argv[1:], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
_, status, usage = os.wait4(child.pid, 0)
took = time.monotonic() - began
print(json.dumps([os.waitstatus_to_exitcode(status), took, usage.ru_utime + usage.ru_stime, usage.ru_maxrss]))
"""


def timed(
    name: str, words: Sequence[str], env: Mapping[str, str] | None = None, *, exit_codes: Sequence[int] = (0,)
) -> Run:
    """Run and measure a program, passing its stderr through. Raises SystemExit for other `exit_codes`."""
    os.sync()  # do not charge this run for the previous run's dirty pages
    result = subprocess.run(
        [sys.executable, "-I", "-S", "-c", _STARTER, *words],
        env={**os.environ, **(env or {})},
        stdout=subprocess.PIPE,
        check=True,
    )
    code, seconds, cpu, peak = json.loads(result.stdout)
    if code not in exit_codes:
        sys.exit(f"{name} failed with {code}; see its output above")
    run = Run(name, seconds, cpu, peak << 10)
    print(f"{name}: {run.seconds:.1f} s, {run.cpu:.1f} CPU s, {run.peak >> 20} MiB", file=sys.stderr, flush=True)
    return run


def median_run(runs: Sequence[Run]) -> Run:
    """Combine repeated runs into their median times and their highest peak memory."""
    return Run(
        runs[0].name,
        median(r.seconds for r in runs),
        median(r.cpu for r in runs),
        max(r.peak for r in runs),
        round(median(r.stored for r in runs)),
    )
