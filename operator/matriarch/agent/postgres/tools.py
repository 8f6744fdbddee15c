"""Run PostgreSQL's command-line programs, and kill them if they time out or stall."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from matriarch.agent.postgres import processes
from matriarch.common.errors import Unavailable

_MAX_OUTPUT_BYTES = 64 * 1024  # bytes of output retained for error messages
FINAL_STALL_TIMEOUT = 3600.0
"""Stall timeout in seconds after a tool has reported 100%. It then syncs the disk or scans WAL without any output."""
# pg_basebackup estimates the total in advance, so its last progress line may show 99%. Only that line counts every
# tablespace as done: `12345/12399 kB (99%), 1/1 tablespace`.
_ALL_DONE = re.compile(rb"\(100%\)|\b(\d+)/\1 tablespace")

# LC_ALL=C because the agent parses the tools' messages. The agent's own PG* variables are not passed on.
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin", "LC_ALL": "C", "HOME": "/tmp", "TZ": "UTC"}  # noqa: S108 - PostgreSQL's tools look for ~/.pgpass; there is none


@dataclass(frozen=True, slots=True)
class ToolResult:
    status: int
    out: str
    err: str

    @property
    def error_line(self) -> str:
        """The last error line of stderr, or failing that its last line or the exit status."""
        lines = [line.strip() for line in self.err.splitlines() if line.strip()]
        wrong = [line for line in lines if "error" in line or "fatal" in line.lower()]
        return (wrong or lines or [f"exit status {self.status}"])[-1]


async def run(
    argv: Sequence[str],
    *,
    timeout: float | None = None,
    stall: float | None = None,
    on_line: Callable[[str], None] | None = None,
    on_output: Callable[[str], None] | None = None,
    stdin: str = "",
    scans_wal: bool = False,
) -> ToolResult:
    """Run `argv` in its own session. Pass each line of stderr to `on_line`, and of stdout to `on_output`.

    Raise Unavailable after `timeout` seconds in total, or after `stall` seconds without a line on stderr
    (`FINAL_STALL_TIMEOUT` once the tool has reported completion). On a timeout or cancellation, the program and its
    children are killed before the call ends. A tool that `scans_wal` prints nothing meanwhile, so it has stalled only
    if it also uses no CPU.
    """
    process = await asyncio.create_subprocess_exec(
        *argv,
        stdin=asyncio.subprocess.PIPE if stdin else asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=ENVIRONMENT,
        start_new_session=True,
    )
    assert process.stdout is not None
    assert process.stderr is not None
    if process.stdin is not None:
        process.stdin.write(stdin.encode())
        process.stdin.close()
    out = bytearray()
    err = bytearray()
    try:
        async with asyncio.timeout(timeout), asyncio.TaskGroup() as group:
            group.create_task(_collect(process.stdout, out, None, on_output))
            group.create_task(_collect(process.stderr, err, stall, on_line, process.pid if scans_wal else None))
            status = await process.wait()
    except TimeoutError:
        msg = f"{argv[0].rpartition('/')[2]} did not finish within {timeout:g} s and was killed"
        raise Unavailable(msg) from None
    except ExceptionGroup as group_error:
        msg = f"{argv[0].rpartition('/')[2]} made no progress for {stall} s and was killed"
        raise Unavailable(msg) from group_error
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
    return ToolResult(status, out.decode(errors="replace"), err.decode(errors="replace"))


async def _read_line(stream: asyncio.StreamReader) -> bytes:
    try:
        return await stream.readuntil(b"\n")
    except asyncio.IncompleteReadError as error:
        return error.partial
    except asyncio.LimitOverrunError as error:
        return await stream.read(error.consumed or 1)


async def _collect(
    stream: asyncio.StreamReader,
    kept: bytearray,
    stall: float | None,
    on_line: Callable[[str], None] | None,
    watched_pid: int | None = None,
) -> None:
    cpu_seconds = 0.0
    while True:
        try:
            async with asyncio.timeout(stall):
                line = await _read_line(stream)
        except TimeoutError:
            if watched_pid is None or (used := processes.tree_cpu_seconds(watched_pid)) == cpu_seconds:
                raise
            cpu_seconds = used
            continue
        if not line:
            return
        if stall is not None and _ALL_DONE.search(line):
            stall = max(stall, FINAL_STALL_TIMEOUT)
        kept += line
        del kept[:-_MAX_OUTPUT_BYTES]
        if on_line is not None:
            on_line(line.decode(errors="replace").strip())
