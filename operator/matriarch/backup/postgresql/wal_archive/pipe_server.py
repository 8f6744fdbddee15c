"""Serve WAL to a recovery on a machine that lacks the compiled `matriarch-wal`, through two named pipes.

The restore_command needs only a POSIX shell, because PostgreSQL's account may have no access to this Python. It writes
`<process ID> <file name>` to one pipe, and reads `<process ID> ok|missing|no <path or message>` from the other.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher

_MAX_LINE_BYTES = 500  # Every POSIX system writes this much to a pipe in one piece.

# Exit status 1 means the end of the archive, and one above 125 aborts the recovery. The reply to a command that
# was killed stays in the pipe, so each command waits for its own process ID.
_SCRIPT = """\
if [ -p {requests} ] && echo $$ %f > {requests}; then
    while read -r id word text; do
        [ "$id" = $$ ] || continue;
        [ "$word" = missing ] && exit 1;
        [ "$word" = ok ] && mv "$text" %p && exit 0;
        break;
    done < {replies};
fi;
echo "matriarch-wal: ${{text:-the process that fetches the WAL is not running}}" >&2;
exit 200"""


def _pipes(base: Path) -> tuple[Path, Path]:
    return base.with_name(f"{base.name}.requests"), base.with_name(f"{base.name}.replies")


def shell_command(base: Path) -> str:
    """Return the restore_command for `serving_pipes` with the same path."""
    requests, replies = (shlex.quote(str(pipe)).replace("%", "%%") for pipe in _pipes(base))
    one_line = " ".join(_SCRIPT.split())
    return one_line.format(requests=requests, replies=replies)


@contextlib.asynccontextmanager
async def serving_pipes(base: Path, fetcher: Fetcher) -> AsyncIterator[None]:
    loop = asyncio.get_running_loop()
    request_pipe, reply_pipe = _pipes(base)
    tasks: set[asyncio.Task[None]] = set()

    async def answer(process: str, name: str) -> None:
        word, text = "no", "internal error"
        try:
            result = await fetcher.fetch(name)
            word = result.word
            text = f"{name}: {result.text} ({result.reason})" if result.reason else result.text
        finally:  # Without a reply, the recovery would wait forever.
            line = os.fsencode(f"{process} {word} {text}").replace(b"\n", b" ")
            with contextlib.suppress(BlockingIOError):
                os.write(replies, (line if word == "ok" else line[:_MAX_LINE_BYTES]) + b"\n")

    def accept() -> None:
        for line in os.read(requests, 1 << 16).decode("ascii", "replace").splitlines():
            process, _, name = line.partition(" ")
            task = asyncio.create_task(answer(process, name))
            tasks.add(task)
            task.add_done_callback(tasks.discard)

    with _open_pipe(request_pipe) as requests, _open_pipe(reply_pipe) as replies:
        loop.add_reader(requests, accept)
        try:
            yield
        finally:
            loop.remove_reader(requests)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@contextlib.contextmanager
def _open_pipe(path: Path) -> Iterator[int]:
    """Hold both ends, so that neither a command's start nor its exit blocks anything."""
    path.unlink(missing_ok=True)
    os.mkfifo(path, 0o600)
    descriptor = os.open(path, os.O_RDWR | os.O_NONBLOCK)
    try:
        yield descriptor
    finally:
        path.unlink(missing_ok=True)
        os.close(descriptor)
