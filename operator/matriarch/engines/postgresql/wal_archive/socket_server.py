"""The socket at which PostgreSQL's commands and the agent ask. One line in, one line out.

    push <name> <device> <inode>    ok <name> | no <sentence>
    fetch <name>                    ok <name> <path> | missing <sentence> | no <sentence>; with (<reason>) behind it
                                    where another try does not help
    last <segment> <lsn>            ok <segment> | no <sentence>; the system stopped for good with the record at <lsn>
    status leads|follows            a Report as JSON; the word says what this member is now
    status                          the same, nothing is told
    trail                           a TrailReport as JSON, from who follows another site's archive
    trail open|closed               the same; closed gives nothing any more

Whoever can reach the socket is of this Pod and of PostgreSQL's own user.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
from pathlib import Path

from matriarch.common.jsonclass import encode
from matriarch.engines.postgresql.wal_archive.archiver import Archiver
from matriarch.engines.postgresql.wal_archive.fetcher import Fetcher
from matriarch.engines.postgresql.wal_archive.follower import ArchiveFollower

log = logging.getLogger(__name__)

_LINE = 512


async def serve(path: Path, archiver: Archiver | None, fetcher: Fetcher) -> asyncio.Server:
    """Listening when it returns. A socket that an earlier process left is replaced."""
    path.parent.mkdir(parents=True, exist_ok=True)
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.unlink(missing_ok=True)

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, ValueError):
            line = (await reader.readline()).decode("ascii", "replace").strip()
            answer = " ".join((await _answer(line, archiver, fetcher)).split("\n"))
            whole = line.startswith(("status", "trail"))  # the others' is read by the compiled client
            writer.write((answer.encode() if whole else answer.encode()[:4000]) + b"\n")
            await writer.drain()
        with contextlib.suppress(OSError):
            writer.close()

    server = await asyncio.start_unix_server(handle, str(fresh), limit=_LINE, backlog=32)
    fresh.chmod(0o600)
    fresh.replace(path)  # nobody ever meets a socket at which nobody listens
    return server


async def _answer(line: str, archiver: Archiver | None, fetcher: Fetcher) -> str:
    match line.split():
        case ["push", name, device, inode] if archiver is not None and device.isdecimal() and inode.isdecimal():
            said = await archiver.push(name, int(device), int(inode))
            return f"ok {name}" if said.word == "ok" else f"no {said.why}"
        case ["last", name, lsn] if archiver is not None and lsn.isdecimal():
            said = await archiver.store_last(name, int(lsn))
            return f"ok {name}" if said.word == "ok" else f"no {said.why}"
        case ["fetch", name]:
            found = await fetcher.fetch(name)
            if found.reason:
                return f"no {name}: {found.text} ({found.reason})"
            return f"ok {name} {found.text}" if found.word == "ok" else f"{found.word} {found.text}"
        case ["status", *role] if archiver is not None:
            if role:
                archiver.leads = role == ["leads"]
            return json.dumps(encode(archiver.report()))
        case ["trail", *word] if isinstance(fetcher, ArchiveFollower):
            if word:
                fetcher.closed = word == ["closed"]
            return json.dumps(encode(await fetcher.report()))
    return "no this archiver does not do that"
