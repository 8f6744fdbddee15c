"""What a continuous backup needs before `init`, `serve` or `status` may promise a loss of about a minute.

To store changes, it needs a key that decrypts and, for PostgreSQL, stores with conditional writes and a server that can
be archived. `serve` meets the same checks when it starts to store. To restore PostgreSQL, this machine also needs the
server's programs, locales and extensions. Archiving continues without those, because another machine may have them.

Each function returns the first unmet requirement, or None. A store or a server that does not respond proves nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

from matriarch.backup.continuous import Failure, require_decrypting_key, store_refusal, tablespace_refusal
from matriarch.common.cancellation import StopFlag
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.local import last_results
from matriarch.local.stores import STORE_OUTAGE
from matriarch.repository import ownership
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store

RECOVERY_NOT_POSSIBLE_HERE = "RecoveryNotPossibleHere"
_TRIAL = "recovery-trial"


async def check_settings(url: str, stores: Sequence[StoreSpec], keys: tuple[Kek, ...]) -> Failure | None:
    """Check the key and the stores. This takes a few requests for each bucket."""
    try:
        require_decrypting_key(keys[0] if keys else None)
    except Refused as error:
        return Failure.of(error)
    if is_sqlite_url(url):  # Each chain of changes has a random name.
        return None
    for spec in stores:
        if spec.local is None and (failure := await asyncio.to_thread(_check_bucket, spec)):
            return failure
    return None


def _check_bucket(spec: StoreSpec) -> Failure | None:
    with contextlib.suppress(MatriarchError):
        store = open_store(spec, outage=STORE_OUTAGE)
        if not ownership.has_conditional_writes(store, store.get(ownership.OWNER)):
            return Failure.of(store_refusal(store.address))
    return None


async def check_server(url: str) -> Failure | None:
    """Check the PostgreSQL server and the login of continuous backups, which may be missing. This creates no slot."""
    from matriarch.backup.postgresql.continuous.live_wal import open_live_wal
    from matriarch.local.server_facts import archive_server

    try:
        async with open_live_wal(archive_server(url), StopFlag()) as live:
            tablespaces = (await live.sample()).tablespaces
    except MatriarchError as error:
        return Failure.of(error)
    return Failure.of(tablespace_refusal(tablespaces)) if tablespaces else None


async def check_programs(url: str, major: int) -> Failure | None:
    """Check this machine without starting a server. For locales and extensions, return what the last trial found."""
    from matriarch.backup.postgresql.continuous.recovery_check import find_missing_programs

    missing = await asyncio.to_thread(find_missing_programs, major)
    trial = last_results.load(url, _TRIAL)
    if not missing and isinstance(trial, dict) and trial.get("major") == major:
        missing = [str(sentence) for sentence in trial.get("missing", ())]
    return _recovery_failure(missing)


async def try_recovery(url: str) -> Failure | None:
    """Check this machine with an empty temporary server. Raises MatriarchError or a driver's error."""
    from matriarch.backup.postgresql.continuous import recovery_check
    from matriarch.sql.server import Server

    needs = await recovery_check.read_needs(Server.from_url(url))
    if missing := await asyncio.to_thread(recovery_check.find_missing_programs, needs.major):
        return _recovery_failure(missing)
    missing = await recovery_check.find_missing(needs)
    last_results.save(url, _TRIAL, {"major": needs.major, "missing": missing})
    return _recovery_failure(missing)


def _recovery_failure(missing: Sequence[str]) -> Failure | None:
    if not missing:
        return None
    message = f"This machine cannot restore the continuous backup yet. {' '.join(missing)}"
    return Failure(RECOVERY_NOT_POSSIBLE_HERE, message)
