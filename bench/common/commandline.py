"""Shared command-line support for benchmarks: argument types, and aborting without losing results."""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import traceback
from pathlib import Path
from typing import TYPE_CHECKING

from bench.environment import CALLED_FROM
from dev.host import DevError, on_termination

if TYPE_CHECKING:
    from types import TracebackType


def positive(text: str) -> int:
    """Parse a count, which must be at least 1."""
    number = int(text)
    if number < 1:
        message = f"{number} is less than 1"
        raise argparse.ArgumentTypeError(message)
    return number


def caller_path(text: str) -> Path:
    """Parse a path relative to the directory from which the benchmark was started."""
    return Path(os.environ.get(CALLED_FROM) or Path.cwd()) / text


class AbortCatcher:
    """Catches any error that aborts a measurement and logs it, so that partial results can still be printed.

    with AbortCatcher("failover") as ended:
        measure(found)
    print(json.dumps({**found, **ended.why}))
    return ended.code

    SIGTERM and SIGHUP are handled like errors, so servers are stopped and faults are undone.
    """

    def __init__(self, name: str, *, failed: int = 1) -> None:
        self.code = 0
        self.why: dict[str, str] = {}
        self._name = name
        self._failed = failed
        self._killed = 0

    def __enter__(self) -> AbortCatcher:
        on_termination(self._kill)
        return self

    def _kill(self, number: int) -> None:
        self._killed = number
        sys.exit(128 + number)

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> bool:
        if error is None:
            return False
        self.code = self._failed
        text = str(error)
        if self._killed:
            self.code, text = 128 + self._killed, f"ended by {signal.Signals(self._killed).name}"
        elif isinstance(error, KeyboardInterrupt):
            self.code = 128 + signal.SIGINT
            text = "ended by SIGINT"
        elif not isinstance(error, (DevError, SystemExit, subprocess.CalledProcessError)):
            traceback.print_exception(error)  # unexpected, so show where it came from
            text = f"{type(error).__name__}: {error}"
        self.why = {"error": text}
        print(f"{self._name}: {text}", file=sys.stderr, flush=True)
        return True
