"""The entry point of every Job.

The process reads its task from MATRIARCH_JOB, and reports the result in the termination log and its exit code.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from pathlib import Path
from typing import NoReturn

from matriarch.common.errors import Refused
from matriarch.common.heap import share_one_heap
from matriarch.common.logs import configure_logging
from matriarch.common.pod_namespace import require_own_namespace
from matriarch.common.reasons import Reason
from matriarch.jobs import result as job_result
from matriarch.jobs import spec as job_spec
from matriarch.jobs.result import Result, exit_code
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec

SHUTDOWN_TIMEOUT = (
    50  # seconds from SIGTERM until a result is written even if the task hangs; the Pod is killed after 60
)


async def _run(spec: JobSpec) -> NoReturn:
    def count_down() -> None:
        if not signal.getitimer(signal.ITIMER_REAL)[0]:
            signal.alarm(SHUTDOWN_TIMEOUT)

    message = "The Job was stopped while its store or server was not responding; a later Job cleans up after it."
    overdue = Result(ok=False, task=spec.task, reason=Reason.CANCELLED, message=message, retryable=True)
    signal.signal(signal.SIGALRM, lambda *_: _exit_with_result(overdue))
    result = await Job(spec, os.environ.get("MATRIARCH_KEY_FOLDER", job_spec.KEY_FOLDER)).run(count_down)
    signal.alarm(0)
    _exit_with_result(result)


def _exit_with_result(result: Result) -> NoReturn:
    """Write the result and exit at once. A thread may be blocked on the store, and the grace period is short."""
    print(result.to_json(), flush=True)
    path = Path(os.environ.get("MATRIARCH_TERMINATION_LOG", job_result.TERMINATION_LOG))
    with contextlib.suppress(OSError):  # there is no termination log outside Kubernetes
        path.write_text(result.without_row_values().to_json())  # This becomes part of the Pod's status.
    os._exit(exit_code(result))


def main() -> NoReturn:
    share_one_heap()
    configure_logging(stream=sys.stderr)
    try:
        spec = JobSpec.from_json(os.environ[job_spec.ENVIRONMENT])
    except (KeyError, ValueError) as error:
        message = f"The task in {job_spec.ENVIRONMENT} is invalid: {error}"
        _exit_with_result(Result(ok=False, task=job_result.UNKNOWN_TASK, reason=Reason.BAD_SPEC, message=message))
    try:
        require_own_namespace()
    except Refused as error:
        _exit_with_result(Result(ok=False, task=spec.task, reason=Reason.BAD_SPEC, message=str(error)))
    asyncio.run(_run(spec))
    raise AssertionError("unreachable: _run ends the process")
