"""Configure and stop the temporary server of a recovery whose data directory is kept, for a cluster's instance.

Subscriptions receive nothing during replay, and are disabled before any other process starts the copy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass

from matriarch.backup.postgresql import interrupted_import, subscriptions
from matriarch.backup.postgresql.databases import format_names
from matriarch.backup.postgresql.drill.server import ServerExitedError, TemporaryServer
from matriarch.backup.postgresql.recovery.replay_errors import replay_error
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.sessions import DRIVER_ERRORS

_STOP_TIMEOUT = 1800.0  # Seconds allowed for the shutdown checkpoint of a large cache on a slow disk.
_READY_TIMEOUT = 30.0  # Seconds allowed for the server to respond once it reports "ready".
# DROP DATABASE sets this connection limit outside its transaction, before it deletes anything.
_HALF_DROPPED = "SELECT datname FROM pg_catalog.pg_database WHERE datconnlimit = -2 ORDER BY 1"


@dataclass(frozen=True, slots=True)
class Findings:
    """The names of the disabled subscriptions, and of the databases that cannot be used as they are."""

    subscriptions: str
    closed_by_import: str
    half_dropped: list[str]

    @property
    def warnings(self) -> list[str]:
        if not self.half_dropped:
            return []
        message = (
            f"DROP DATABASE had already begun at the recovery target for: {format_names(self.half_dropped)}. "
            "To get such a database back, restore to an earlier time."
        )
        return [message]


async def configure(temporary: TemporaryServer) -> None:
    """Call this between the restore of the files and the replay."""
    temporary.overrides |= settings((await temporary.read_control()).critical)
    temporary.forwards_log = True


def settings(floors: Mapping[str, int]) -> dict[str, str]:
    """Return the settings that differ from a drill's.

    `floors` are the limits in pg_control, which prepared transactions and their locks need.
    """
    return {
        "fsync": "on",
        "full_page_writes": "on",
        "track_commit_timestamp": "on",  # Otherwise the server discards the existing commit timestamps.
        "shared_buffers": "128MB",
        "log_min_messages": "warning",
        "log_timezone": "UTC",
        **{name: str(value) for name, value in floors.items()},
        "max_prepared_transactions": str(max(floors.get("max_prepared_transactions", 0), 256)),
    }


async def finish(temporary: TemporaryServer, *, own: bool) -> Findings:
    """Disable the subscriptions, and shut down cleanly. `own` is passed to subscriptions.disable."""
    findings = await _disable_subscriptions(temporary, own)
    try:
        async with asyncio.timeout(_STOP_TIMEOUT):
            await temporary.shut_down()
    except TimeoutError:
        raise Unavailable("PostgreSQL did not stop in time.", reason=Reason.TARGET_UNAVAILABLE) from None
    except ServerExitedError:
        raise replay_error(temporary.log_lines, failures=()) from None
    return findings


async def _disable_subscriptions(temporary: TemporaryServer, own: bool) -> Findings:
    try:
        async with (
            asyncio.timeout(_READY_TIMEOUT),
            temporary.server.session("template1", name="matriarch restore") as session,
        ):
            return Findings(
                subscriptions=subscriptions.format_subscriptions(await subscriptions.disable(session, own=own)),
                closed_by_import=await session.fetchval(interrupted_import.CLOSED_DATABASES),
                half_dropped=[name for (name,) in await session.fetch(_HALF_DROPPED)],
            )
    except (MatriarchError, *DRIVER_ERRORS) as error:
        raise Unavailable(
            f"Cannot query the recovered server: {safe_error_text(error)}", reason=Reason.TARGET_UNAVAILABLE
        ) from None
