"""Run the real `matriarch` commands in the demo's folder, and show them as a user would type them."""

from __future__ import annotations

import contextlib
import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from matriarch.cli.demo import signals
from matriarch.cli.terminal import show
from matriarch.common.errors import Unavailable

COMMAND_TIMEOUT = 120.0  # seconds
# Only what Python needs to start. DATABASE_URL, keys and BACKUP_* settings must not reach the sample.
_INHERITED = ("PATH", "HOME", "LANG", "TZ", "PYTHONHOME", "PYTHONUSERBASE", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH")


def environment(inherited: Mapping[str, str], folder: Path) -> dict[str, str]:
    """Return the variables of a command, which keeps its temporary files and its state in `folder`."""
    search_path = [str(Path(entry).absolute()) for entry in inherited.get("PYTHONPATH", "").split(os.pathsep) if entry]
    return {
        **{name: inherited[name] for name in _INHERITED if name in inherited},
        "PYTHONPATH": os.pathsep.join(search_path),
        "PYTHONUTF8": "1",
        "PYTHONUNBUFFERED": "1",  # keeps stdout and stderr in order
        "TMPDIR": str(folder),
        "XDG_STATE_HOME": str(folder / ".state"),
        "XDG_DATA_HOME": str(folder / ".data"),
    }


def print_line(text: str = "", *, indent: int = 0) -> None:
    show(" " * indent + text if text else "")
    sys.stdout.flush()


@dataclass(frozen=True, slots=True)
class Shell:
    folder: Path

    def run(self, arguments: str) -> tuple[int, str]:
        """Run a command to its end. Return its exit code and output."""
        with self.start(arguments) as process, deadline(process):
            output = "".join(f"{line}\n" for line in relay(process))
            return process.wait(), output

    @contextlib.contextmanager
    def start(self, arguments: str, **variables: str) -> Iterator[subprocess.Popen[str]]:
        """Start a command, and kill it at the end of the block. It works only on disposable data."""
        assignments = "".join(f"{name}={value} " for name, value in variables.items())
        print_line(f"$ {assignments}matriarch {arguments}", indent=3)
        with contextlib.ExitStack() as stack:
            with signals.deferred():
                process = stack.enter_context(self._spawn(arguments, variables))
                stack.callback(process.wait)
                stack.callback(process.kill)
            yield process

    def _spawn(self, arguments: str, variables: Mapping[str, str]) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-P", "-m", "matriarch.cli.main", *shlex.split(arguments)],
            cwd=self.folder,
            env={**environment(os.environ, self.folder), **variables},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
        )


def relay(process: subprocess.Popen[str]) -> Iterator[str]:
    """Show and yield each line of the output."""
    for line in process.stdout or ():
        print_line(line.rstrip(), indent=5)
        yield line.rstrip()


@contextlib.contextmanager
def deadline(process: subprocess.Popen[str]) -> Iterator[None]:
    """Kill the process and raise Unavailable if the block takes too long."""
    expired = threading.Event()

    def expire() -> None:
        expired.set()
        process.kill()

    timer = threading.Timer(COMMAND_TIMEOUT, expire)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
    if expired.is_set():
        raise Unavailable(f"The command above did not finish within {COMMAND_TIMEOUT:g} s.", reason="DemoFailed")
