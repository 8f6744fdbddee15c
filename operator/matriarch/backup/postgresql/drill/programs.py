"""Run PostgreSQL's server programs, each in its own process group and without this process's environment."""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from matriarch.common.child_process import ChildProcess
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason

_MAX_ERROR_LENGTH = 400  # characters
STOP_TIMEOUT = 15.0  # Seconds allowed for an immediate shutdown, out of a grace period of 60.


class ProgramFailedError(Unavailable):
    """A program exited with an error. `output` has what it printed."""

    def __init__(self, program: object, output: str) -> None:
        message = f"{Path(str(program)).name} failed: {' '.join(output.split())[-_MAX_ERROR_LENGTH:]}"
        super().__init__(message, reason=Reason.TARGET_UNAVAILABLE)
        self.output = output


def start_program(*command: object, env: Mapping[str, str] = {}, **options: Any) -> ChildProcess[str]:
    """`options` are those of ChildProcess. An asyncio process would end with its event loop."""
    try:
        return ChildProcess(
            list(map(str, command)),
            env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C", "TZ": "UTC", **env},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            start_new_session=True,
            **options,
        )
    except OSError as error:
        raise cannot_start(command[0], error, options.get("user")) from None


def cannot_start(program: object, error: OSError, uid: int | None) -> Refused:
    advice = f" PostgreSQL does not run as root, so user {uid} must have access." if uid else ""
    return Refused(f"Cannot start {program} ({error.strerror}).{advice}", reason=Reason.VERSION_UNSUPPORTED)


async def run_program(*command: object, timeout: float | None = None, **options: Any) -> str:
    """Return the program's output, or raise ProgramFailedError. Only a Job with a deadline may omit `timeout`."""
    process = start_program(*command, **options)
    try:
        output, _ = await asyncio.wait_for(asyncio.to_thread(process.communicate), timeout)
    except TimeoutError:
        raise ProgramFailedError(command[0], f"it did not finish within {timeout:g} s.") from None
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                os.killpg(process.pid, signal.SIGKILL)
                process.wait(STOP_TIMEOUT)
    if process.returncode != 0:
        raise ProgramFailedError(command[0], output)
    return output
