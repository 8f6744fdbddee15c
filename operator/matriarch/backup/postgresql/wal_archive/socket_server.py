"""The Unix socket through which PostgreSQL's archive and restore commands and the agent reach the archiver.

Each request and each reply is one line:

    push <name> <device> <inode>    ok <name> | no <message>
    fetch <name>                    ok <name> <path> | missing <message> | no <message>
                                    `no` ends with (<reason>) if a retry cannot help.
    last <segment> <lsn>            ok <segment> | no <message>
                                    The cluster has shut down for good, with its last record at <lsn>.
    record <packed JSON>            ok | no <message>
    status leads|follows            An ArchiverReport as JSON, with a `continuous` and a `proof`.
                                    The argument sets this member's role.
    status <role> <timeline> <lsn>  The same, with the position up to which the running server has flushed WAL.
    status                          The same, without changing the role.
    trail                           A FollowerReport as JSON, from a follower of another site's archive.
    trail open|closed               The same. `closed` stops the delivery of WAL.

Only processes in this Pod that run as PostgreSQL's user can reach the socket.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.wal_archive.archiver import Archiver
from matriarch.backup.postgresql.wal_archive.continuity import ContinuityWatch
from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher
from matriarch.backup.postgresql.wal_archive.follower import ArchiveFollower
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

_MAX_LINE_BYTES = 1 << 16
_MAX_REPLY_BYTES = 4000  # for the compiled client, which asks for no JSON reports


async def serve(
    path: Path, archiver: Archiver | None, fetcher: Fetcher, watch: ContinuityWatch | None = None
) -> asyncio.Server:
    """Start listening, and replace any socket that an earlier process left behind."""
    path.parent.mkdir(parents=True, exist_ok=True)
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.unlink(missing_ok=True)

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, ValueError), contextlib.closing(writer):
            line = (await reader.readline()).decode("ascii", "replace").strip()
            response = " ".join((await _answer(line, archiver, fetcher, watch)).split("\n"))
            reply = response.encode()
            if not line.startswith(("status", "trail")):
                reply = reply[:_MAX_REPLY_BYTES]
            writer.write(reply + b"\n")
            await writer.drain()

    server = await asyncio.start_unix_server(handle, str(fresh), limit=_MAX_LINE_BYTES, backlog=32)
    fresh.chmod(0o600)
    fresh.replace(path)  # Rename last, so that this socket is never visible before it listens.
    return server


async def _answer(line: str, archiver: Archiver | None, fetcher: Fetcher, watch: ContinuityWatch | None) -> str:
    match line.split():
        case ["push", name, device, inode] if archiver is not None and device.isdecimal() and inode.isdecimal():
            result = await archiver.push(name, int(device), int(inode))
            return f"ok {name}" if result.word == "ok" else f"no {result.why}"
        case ["last", name, lsn] if archiver is not None and lsn.isdecimal():
            result = await archiver.store_last(name, int(lsn))
            return f"ok {name}" if result.word == "ok" else f"no {result.why}"
        case ["record", packed] if archiver is not None:
            result = await archiver.store_record(packed)
            return f"{result.word} {result.why}"
        case ["fetch", name]:
            found = await fetcher.fetch(name)
            if found.reason:
                return f"no {name}: {found.text} ({found.reason})"
            return f"ok {name} {found.text}" if found.word == "ok" else f"{found.word} {found.text}"
        case ["status", *words] if archiver is not None:
            if words:
                flushed = WalPosition(int(words[1]), int(words[2])) if len(words) >= 3 else None
                replicated = int(words[3]) if len(words) == 4 else None
                archiver.set_role(leads=words[0] == "leads", flushed=flushed, replicated=replicated)
            report = msgspec.to_builtins(archiver.report())
            watched = {"continuous": watch and watch.latest, "proof": watch and watch.proof}
            return json.dumps(report | msgspec.to_builtins(watched))
        case ["trail", *word] if isinstance(fetcher, ArchiveFollower):
            if word:
                fetcher.closed = word == ["closed"]
            return json.dumps(msgspec.to_builtins(await fetcher.report()))
    return "no this archiver does not do that"
