"""Parse the output of pg_controldata, which describes a data directory without a running server. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.common.errors import Corrupt
from matriarch.postgres.lsn import parse_lsn

# A hot standby pauses replay if any of these is lower than it was on the primary when the WAL was written.
STANDBY_CRITICAL = (
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_xacts",
    "max_locks_per_xact",
)
_SETTING = {"max_prepared_xacts": "max_prepared_transactions", "max_locks_per_xact": "max_locks_per_transaction"}

_CLEAN = ("shut down", "shut down in recovery")


@dataclass(frozen=True, slots=True)
class ControlData:
    """The relevant fields of the control file.

    `timeline` and `redo` belong to the last checkpoint, not to the end of WAL. `critical` is keyed by setting name.
    """

    system_identifier: str
    state: str
    timeline: int
    checkpoint: int
    redo: int
    minimum_recovery_end: int
    minimum_recovery_timeline: int
    checksums: bool
    critical: Mapping[str, int] = field(default_factory=dict)

    @property
    def clean(self) -> bool:
        """Whether the server was shut down cleanly, as a primary or as a standby."""
        return self.state in _CLEAN

    @property
    def was_primary(self) -> bool:
        """Whether the last server on this directory ran as a primary."""
        return self.state in ("shut down", "shutting down", "in production", "in crash recovery")


def parse_controldata(text: str) -> ControlData:
    """Parse pg_controldata's output in the C locale. Raise Corrupt if a field is missing or invalid."""
    fields: dict[str, str] = {}
    for line in text.splitlines():
        name, colon, value = line.partition(":")
        if colon:
            fields[name.strip()] = value.strip()
    try:
        return ControlData(
            system_identifier=str(int(fields["Database system identifier"])),
            state=fields["Database cluster state"],
            timeline=int(fields["Latest checkpoint's TimeLineID"]),
            checkpoint=parse_lsn(fields["Latest checkpoint location"]),
            redo=parse_lsn(fields["Latest checkpoint's REDO location"]),
            minimum_recovery_end=parse_lsn(fields["Minimum recovery ending location"]),
            minimum_recovery_timeline=int(fields["Min recovery ending loc's timeline"]),
            checksums=fields["Data page checksum version"] != "0",
            critical={_SETTING.get(n, n): int(fields[f"{n} setting"]) for n in STANDBY_CRITICAL},
        )
    except (KeyError, ValueError) as error:
        msg = (
            f"cannot parse the output of pg_controldata: {error!r}; the control file is damaged or from another version"
        )
        raise Corrupt(msg) from error
