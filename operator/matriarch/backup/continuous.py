"""What a continuous backup reports about itself, for both engines."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.crypto.keys import Kek

BASE_SCHEDULE = "continuous"
"""The schedule's name in the manifests of PostgreSQL's base backups. Their retention deletes no others."""
ALREADY_RUNNING = "AlreadyRunning"
"""The reason while another process stores the changes of the same SQLite file."""


@dataclass(frozen=True, slots=True)
class Failure:
    reason: str
    message: str

    @staticmethod
    def of(error: MatriarchError) -> Failure:
        return Failure(getattr(error, "reason", "Failed"), str(error))


@dataclass(frozen=True, slots=True)
class ContinuousState:
    recovery_point: datetime | None = None
    """Every commit up to this time is in the store. It advances while the database is idle. None if not known yet."""
    failure: Failure | None = None
    """Why the last attempt failed. The next success clears it."""
    recovery_failure: Failure | None = None
    """Why this machine could not restore the stored changes."""


@dataclass(frozen=True, slots=True)
class StreamEnd:
    """How far the WAL or the change sets in a store can be restored."""

    until: datetime
    fault: str = ""
    """A sentence that names the missing or damaged object, if later writes were stored but cannot be reached."""


def require_decrypting_key(key: Kek | None) -> None:
    if key is not None and not key.opens:
        raise Refused(
            f"Continuous backups compare the database with what they have stored, but {key.id} is a public key, which "
            "cannot decrypt. Give the private key, or turn them off.",
            reason=Reason.BAD_KEY,
        )


def store_refusal(address: str) -> Refused:
    return Refused(
        f"{address} does not support conditional writes (If-None-Match), so a copy of this server could overwrite its "
        "WAL. Use another store for continuous backups. Scheduled backups continue.",
        reason=Reason.STORE_OVERWRITES,
    )


def tablespace_refusal(names: Sequence[str]) -> Refused:
    return Refused(
        f"Continuous backups do not support tablespaces, and the server has {', '.join(names)}. No base backup is "
        "possible while one exists, and `serve` takes one as soon as all are dropped. Scheduled backups continue.",
        reason=Reason.TABLESPACE_EXISTS,
    )
