"""Terminal output: tables, a progress line, and errors with their exit codes.

Data goes to stdout and everything else to stderr. Colour and in-place progress need a terminal, and NO_COLOR disables
colour. No state is shown by colour alone.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NoReturn, TypeVar

import msgspec
import typer

from matriarch.common.console import note, printable
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable

T = TypeVar("T")

NOTHING_LEFT = "no partial results were left behind"

_RED = 31  # ANSI colour code
_CLEAR_LINE = "\r\x1b[K"


class Exit(IntEnum):
    """Exit codes. DEGRADED means unhealthy or failed; UNREACHABLE means that a server did not respond."""

    OK = 0
    DEGRADED = 1
    USAGE = 2
    NOT_FOUND = 3
    UNREACHABLE = 4
    INTERRUPTED = 130


_NOT_FOUND = {"BackupNotFound", "NotFound", "BucketMissing", "ManifestMissing", "DatabaseNotFound", "TableNotFound"}
_USAGE = {"BackupAmbiguous", "BadSpec", "KeyMissing", "BadKey", "Usage"}


@dataclass(slots=True)
class _Output:
    has_result: bool = False


_json_output: ContextVar[_Output | None] = ContextVar("json_output", default=None)


@contextlib.contextmanager
def failing_as_json() -> Iterator[None]:
    """Print the error as a document if the block fails before it has printed one. Its output stays one document."""
    output = _Output()
    token = _json_output.set(output)
    try:
        yield
    except SystemExit as failure:
        if failure.code and not output.has_result:
            show_json(failure_document(failure))
        raise
    except typer.TyperException as error:
        show_json({"error": {"reason": "Usage", "message": error.format_message()}})
        raise
    finally:
        _json_output.reset(token)


def failure_document(failure: SystemExit) -> dict[str, Any]:
    """Describe the error as the REST API does."""
    error = failure.__cause__
    if failure.code == Exit.INTERRUPTED:
        return {"error": {"reason": "Interrupted", "message": "The command was interrupted."}}
    if not isinstance(error, MatriarchError):
        return {"error": {"reason": "Failed", "message": "The command failed. Standard error has the details."}}
    return {"error": {"reason": getattr(error, "reason", "Failed"), "message": str(error)}}


def exit_for(error: MatriarchError) -> Exit:
    reason = getattr(error, "reason", "")
    if isinstance(error, Unavailable):
        return Exit.UNREACHABLE
    if reason in _NOT_FOUND:
        return Exit.NOT_FOUND
    return Exit.USAGE if reason in _USAGE else Exit.DEGRADED


def fail(error: MatriarchError) -> NoReturn:
    reason = getattr(error, "reason", "")
    label = "damaged" if isinstance(error, Corrupt) else "error"
    suffix = f" [{reason}]" if reason else ""
    note(f"{_paint(label, _RED)}: {error}{suffix}")
    raise SystemExit(exit_for(error)) from error


def usage(message: str) -> NoReturn:
    fail(Refused(message, reason="Usage"))


def confirm(question: str, *, yes: bool) -> None:
    """Ask for confirmation before data is lost. Without a terminal, `--yes` is required."""
    if yes:
        return
    if not sys.stdin.isatty():
        usage(f"{question} Cannot ask for confirmation without a terminal: add --yes.")
    typer.confirm(question, abort=True, err=True)


class ProgressNotes:
    """Prints the message of each poll, unless it is empty or repeats the last one."""

    last = ""

    def update(self, message: str) -> None:
        if message and printable(message) != self.last:
            self.last = printable(message)
            note(self.last)


def show(text: str) -> None:
    """Print a line. Characters that the locale lacks are shown as escapes."""
    if (output := _json_output.get()) is not None:
        output.has_result = True
    encoding = sys.stdout.encoding or "utf-8"
    sys.stdout.write(text.encode(encoding, "backslashreplace").decode(encoding) + "\n")


def show_json(value: Any) -> None:
    is_utf8 = (sys.stdout.encoding or "").lower() == "utf-8"
    show(json.dumps(value, indent=2, ensure_ascii=not is_utf8, default=msgspec.to_builtins))


def show_result(document: Any, text: str, *, as_json: bool) -> None:
    if as_json:
        show_json(document)
    else:
        show(text)


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format aligned columns, two spaces apart. Control characters in the rows are replaced."""
    cells = [list(head)]
    cells += [list(map(printable, row)) for row in rows]
    widths = [max(len(row[column]) for row in cells) for column in range(len(head))]
    lines = []
    for row in cells:
        padded = [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]
        lines.append("  ".join(padded).rstrip())
    return "\n".join(lines)


def colour() -> bool:
    return sys.stderr.isatty() and "NO_COLOR" not in os.environ and os.environ.get("TERM") != "dumb"


def _paint(text: str, code: int) -> str:
    return f"\x1b[{code}m{text}\x1b[0m" if colour() else text


def run(
    work: Coroutine[Any, Any, T],
    *,
    line: Callable[[], str] | None = None,
    stop: Callable[[], None] | None = None,
    interrupted: str = NOTHING_LEFT,
) -> T:
    """Run `work` to completion, showing `line()` as progress after 2 s.

    Ctrl-C, SIGTERM and SIGHUP call `stop`, cancel the work and print `interrupted`.
    """
    try:
        return asyncio.run(_run_interruptible(work, line, stop))
    except MatriarchError as error:
        fail(error)
    except asyncio.CancelledError:
        note(f"interrupted: {interrupted}")
        raise SystemExit(Exit.INTERRUPTED) from None


async def _run_interruptible(
    work: Coroutine[Any, Any, T], line: Callable[[], str] | None, stop: Callable[[], None] | None
) -> T:
    task = asyncio.ensure_future(work)

    def interrupt() -> None:
        if task.cancelling():  # second signal: the clean-up may be blocked on an unresponsive store
            note("interrupted again: exiting without cleaning up")
            os._exit(Exit.INTERRUPTED)
        if stop is not None:
            stop()
        task.cancel()

    def hang_up() -> None:
        if not task.cancelling():  # When a terminal closes, both the shell and the kernel send the signal.
            interrupt()

    loop = asyncio.get_running_loop()
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # as under nohup
        loop.add_signal_handler(signal.SIGHUP, hang_up)
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, interrupt)
    progress = asyncio.ensure_future(_progress(line)) if line is not None else None
    try:
        return await task
    finally:
        if progress is not None:
            progress.cancel()
            await asyncio.gather(progress, return_exceptions=True)


async def _progress(line: Callable[[], str]) -> None:
    """Show progress: one line updated in place on a terminal, otherwise a new line every 10 s."""
    in_place = sys.stderr.isatty()
    started = time.monotonic()
    await asyncio.sleep(2)
    try:
        while True:
            text = printable(line())
            seconds = int(time.monotonic() - started)
            if in_place:
                width = os.get_terminal_size(sys.stderr.fileno()).columns
                sys.stderr.write(_CLEAR_LINE + f"{text} ({seconds} s)"[: width - 1])
                sys.stderr.flush()
            else:
                note(f"{text} ({seconds} s)")
            await asyncio.sleep(0.5 if in_place else 10)
    finally:
        if in_place:
            with contextlib.suppress(OSError):
                sys.stderr.write(_CLEAR_LINE)
                sys.stderr.flush()
