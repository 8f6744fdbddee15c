"""Run the private servers and the programs of an upgrade. Nothing here reaches a network or flushes to disk."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from matriarch.backup.postgresql.drill import settings as private
from matriarch.backup.postgresql.recovery.settings import lines
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.controldata import ControlData, parse_controldata
from matriarch.postgres.restore_marker import ORIGINS
from matriarch.postgres.session_settings import as_options
from matriarch.postgres.version import MajorVersion
from matriarch.sql.server import Server, restore_parameters

START_SECONDS = 3600  # includes crash recovery
_AUTO_CONF = "postgresql.auto.conf"


class ProgramFailedError(Refused):
    """A program exited with an error. `output` has what it printed."""

    def __init__(self, program: str, output: str) -> None:
        super().__init__(f"{program} failed: {' '.join(output.split())[-400:]}", reason=Reason.UPGRADE_FAILED)
        self.output = output


async def run_program(program: Path | str, *arguments: object, cwd: Path | None = None, options: str = "") -> str:
    """Run a program and return its output. The Job's deadline is its timeout. Raises ProgramFailedError.

    `options` becomes PGOPTIONS.
    """
    process = await asyncio.create_subprocess_exec(
        program,
        *map(str, arguments),
        cwd=cwd,
        env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C.UTF-8", "TZ": "UTC", "PGOPTIONS": options},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
    )
    try:
        output = (await process.communicate())[0].decode(errors="replace")
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
    if process.returncode != 0:
        raise ProgramFailedError(Path(program).name, output)
    return output


@dataclass(frozen=True, slots=True)
class PrivateServer:
    """A data directory of one major version. `runtime` is a short private path for its socket and log."""

    version: MajorVersion
    data: Path
    runtime: Path

    def __post_init__(self) -> None:
        if not self.program("postgres").exists():
            raise Refused(
                f"The image has no PostgreSQL {self.version}. An upgrade needs both versions: build spec.image from "
                "Matriarch's image of the new version.",
                reason=Reason.VERSION_UNSUPPORTED,
            )

    def program(self, name: str) -> Path:
        return self.version.bin_dir / name

    @property
    def client_options(self) -> str:
        """The PGOPTIONS that override a database's own settings, such as its default role and timeouts."""
        return as_options(restore_parameters(self.version.number * 10_000))

    async def control(self) -> ControlData:
        return parse_controldata(await run_program(self.program("pg_controldata"), "-D", self.data))

    async def create(self, *, checksums: bool = True, superuser: str = "postgres") -> None:
        """Run initdb. pg_upgrade later replaces its locale with that of the old data."""
        await run_program(
            self.program("initdb"),
            *("-D", self.data, "-U", superuser, "-E", "UTF8", "--locale=C.UTF-8", "--no-sync", "--no-instructions"),
            *("--auth-local=peer", "--auth-host=reject", "--data-checksums" if checksums else "--no-data-checksums"),
        )

    def disown(self) -> None:
        """Remove what ties a copied directory to its original: the lock file and the configuration."""
        (self.data / "postmaster.pid").unlink(missing_ok=True)
        (self.data / "postgresql.conf").write_text("")

    def configure(self, limits: Mapping[str, int], **others: str) -> None:
        """Write the settings of a private server. `limits` are those from the old control file."""
        hba, ident = self.runtime / "hba", self.runtime / "ident"
        hba.write_text(private.HBA)
        ident.touch()
        settings = {
            **private.settings(str(self.runtime), str(hba), str(ident), limits.get("max_prepared_transactions", 0)),
            # Restoring a schema locks many tables at once.
            "max_connections": str(max(limits.get("max_connections", 0), 100)),
            "max_locks_per_transaction": str(max(limits.get("max_locks_per_transaction", 0), 256)),
            "max_worker_processes": "0",  # A preloaded library must not run its jobs on the copy.
            "wal_level": "logical",  # The server does not start with a lower level while it has a logical slot.
            "hot_standby": "on",  # Otherwise pg_ctl returns when crash recovery begins.
            "fsync": "off",
            **others,
        }
        if self.version.number >= 18:
            settings["max_active_replication_origins"] = str(ORIGINS)
        (self.data / _AUTO_CONF).write_text("\n".join([*lines(settings), ""]))

    def remove_configuration(self) -> None:
        (self.data / _AUTO_CONF).write_text("")

    @contextlib.asynccontextmanager
    async def running(self, superuser: str = "postgres") -> AsyncIterator[Server]:
        """Start the server, yield its connection settings, and shut it down cleanly."""
        log, pg_ctl = self.runtime / "log", (self.program("pg_ctl"), "-D", self.data, "-t", START_SECONDS)
        try:
            await run_program(*pg_ctl, "-l", log, "start")
        except ProgramFailedError:
            cause = private.last_log_error(log.read_text(errors="replace"))
            raise Refused(f"PostgreSQL {self.version} did not start: {cause}", reason=Reason.UPGRADE_FAILED) from None
        where = {"host": str(self.runtime), "port": str(private.PORT), "user": superuser, "dbname": "postgres"}
        yield Server(where, parameters=restore_parameters(self.version.number * 10_000))
        await run_program(*pg_ctl, "-m", "fast", "stop")

    async def kill(self) -> None:
        """Stop a server that a failed or cancelled step left running."""
        if (self.data / "postmaster.pid").exists():
            with contextlib.suppress(ProgramFailedError):
                await run_program(self.program("pg_ctl"), "-D", self.data, "-t", 15, "-m", "immediate", "stop")
