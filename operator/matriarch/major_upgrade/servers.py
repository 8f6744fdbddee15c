"""Set up the temporary servers of an upgrade. Nothing here reaches a network or flushes to disk."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from matriarch.backup.postgresql.drill.programs import ProgramFailedError
from matriarch.backup.postgresql.drill.server import ServerExitedError, TemporaryServer, temporary_server
from matriarch.backup.postgresql.recovery.settings import lines
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.version import major_version
from matriarch.sql.server import Server

START_SECONDS = 3600  # includes crash recovery


@contextlib.asynccontextmanager
async def private_server(version: int, data: Path | None = None) -> AsyncIterator[TemporaryServer]:
    """Yield a stopped server. If it or any program fails in the block, raise Refused (UpgradeFailed)."""
    bin_dir = major_version(version).bin_dir
    if not (bin_dir / "postgres").exists():
        raise Refused(
            f"The image has no PostgreSQL {version}. An upgrade needs both versions: build spec.image from "
            "Matriarch's image of the new version.",
            reason=Reason.VERSION_UNSUPPORTED,
        )
    async with temporary_server(data=data) as temporary:
        temporary.bin_dir = bin_dir
        temporary.overrides = {
            "config_file": str(temporary.data / "postgresql.conf"),  # Indexes are rebuilt under initdb's defaults.
            "wal_level": "logical",  # The server does not start with a lower level while it has a logical slot.
            "fsync": "off",
        }
        try:
            yield temporary
        except (ProgramFailedError, ServerExitedError, TimeoutError) as error:
            raise Refused(str(error) or "PostgreSQL did not respond in time.", reason=Reason.UPGRADE_FAILED) from None


@contextlib.asynccontextmanager
async def running(temporary: TemporaryServer) -> AsyncIterator[Server]:
    """Start the server, yield its connection settings, and shut it down cleanly."""
    await asyncio.wait_for(temporary.start(), START_SECONDS)
    yield temporary.server
    await asyncio.wait_for(temporary.shut_down(), START_SECONDS)


def disown(copy: Path) -> None:
    """Remove what ties a copied directory to its original: the lock file and the configuration."""
    (copy / "postmaster.pid").unlink(missing_ok=True)
    for name in ("postgresql.conf", "postgresql.auto.conf"):
        (copy / name).write_text("")


@contextlib.asynccontextmanager
async def startable_by_pg_upgrade(temporary: TemporaryServer) -> AsyncIterator[None]:
    """Put the settings into the data directory for the block. Stop a server that a failure has left running."""
    settings = await temporary.configure({})
    file = temporary.data / "postgresql.auto.conf"
    del settings["config_file"]
    file.write_text("\n".join([*lines(settings), ""]))
    try:
        yield
    finally:
        if (temporary.data / "postmaster.pid").exists():
            with contextlib.suppress(ProgramFailedError):
                await temporary.run_tool("pg_ctl", "--timeout=15", "--mode=immediate", "stop")
    file.write_text("")
