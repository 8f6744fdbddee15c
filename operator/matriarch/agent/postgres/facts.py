"""Plain values that the agent passes to or reads from its PostgreSQL server.

LSNs are byte offsets (see `matriarch.postgres.lsn`). Times are in seconds unless the name gives another unit.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from matriarch.postgres.timeline import Switch, WalPosition


@dataclass(frozen=True, slots=True)
class Paths:
    """File locations in a database Pod. Tests override them."""

    volume: Path = Path("/var/lib/matriarch")
    run: Path = Path("/run/matriarch")
    secret: Path = Path("/etc/matriarch/tls")  # the mounted Secret: tls.crt, tls.key and ca.crt
    bin: Path | None = None  # PostgreSQL's programs; by default, those of the data's major version
    source: Path = Path("/etc/matriarch/source")  # replica clusters: credentials for the source server
    source_store: Path = Path("/etc/matriarch/source-store")  # replica clusters: credentials for the source's archive
    source_key: Path = Path("/etc/matriarch/source-key")
    logins: Path = Path("/etc/matriarch")  # has the mounted Secrets `superuser` and `app`

    @property
    def pgdata(self) -> Path:
        return self.volume / "pgdata"

    @property
    def socket_dir(self) -> Path:
        return self.run / "pg"

    @property
    def tls(self) -> Path:
        return self.run / "tls"

    @property
    def stream(self) -> Path:
        return self.run / "stream"

    @property
    def source_keys(self) -> Path:
        return self.run / "source"


@dataclass(frozen=True, slots=True)
class Identity:
    """The identity of this member. `pod_ip` is informational; the settings determine where PostgreSQL listens."""

    cluster: str
    namespace: str
    instance: str
    incarnation: str
    pod_ip: str


@dataclass(frozen=True, slots=True)
class ReceiverStatus:
    """A row of `pg_stat_wal_receiver`. A missing row does not prove that no receiver is running (S4)."""

    status: str
    sender_host: str
    timeline: int
    flushed_lsn: int
    last_message: datetime | None


@dataclass(frozen=True, slots=True)
class PendingRestart:
    """A setting whose new value takes effect only after a restart."""

    running: str
    wanted: str


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """The result of one status query against the running server.

    - `timeline` is the timeline of the last WAL written, received or replayed.
    - `flushed_lsn` is 0 on a standby, and `replayed_lsn` is 0 on a primary.
    - `received_lsn` is None until a WAL receiver has run since the server started.
    - `lag_seconds` is the time since the last replayed transaction committed. It is None if all received WAL has been
      replayed, or if no transaction has been replayed yet.
    - `last_commit` is the commit time of that transaction, whether or not the standby is lagging.
    - `connection_backups` is whether the backup role may read the data directory through a connection.
    """

    in_recovery: bool
    timeline: int
    flushed_lsn: int
    received_lsn: int | None
    replayed_lsn: int
    lag_seconds: float | None
    system_identifier: str
    version: str
    started: datetime
    receiver: ReceiverStatus | None = None
    pending_restart: Mapping[str, PendingRestart] = field(default_factory=dict)
    standby_names: str = ""
    last_commit: datetime | None = None
    connection_backups: bool = False

    @property
    def position(self) -> WalPosition:
        """The end of this server's WAL. Elections use `vote_position()`, which also covers WAL not visible here."""
        lsn = max(self.received_lsn or 0, self.replayed_lsn) if self.in_recovery else self.flushed_lsn
        return WalPosition(self.timeline, lsn)


@dataclass(frozen=True, slots=True)
class WalSender:
    """A row of `pg_stat_replication`. `slot` is the slot in use, and `address` is None for the Unix socket."""

    pid: int
    role: str
    application_name: str
    address: str | None
    state: str  # startup, catchup, streaming, backup or stopping
    sent_lsn: int
    flush_lsn: int
    replay_lsn: int
    slot: str | None
    started: datetime


@dataclass(frozen=True, slots=True)
class Slot:
    """A physical replication slot that Matriarch manages.

    - `restart_lsn` is None while the slot retains no WAL.
    - `lost` means that WAL which the slot needs has been removed.
    - `retains_rows` means that the slot has an `xmin` or `catalog_xmin`, and so retains dead rows for a member's
      queries.
    - `stale` means that the slot retains rows on a standby, left over from when its member streamed from this server.
    """

    name: str
    active: bool
    restart_lsn: int | None
    lost: bool
    stale: bool = False
    retains_rows: bool = False


@dataclass(frozen=True, slots=True)
class LogicalSlot:
    """A logical slot with `failover` enabled.

    `synced` is true for a synchronized copy on a standby. `usable` is true if the slot is usable after a promotion.
    """

    name: str
    pid: int | None
    synced: bool
    usable: bool
    confirmed_lsn: int


@dataclass(frozen=True, slots=True)
class Promotion:
    """The result of a promotion.

    The server is now the primary on `timeline`, which forked from `parent` at `switch_lsn`. `lsn` is a position on the
    new timeline.
    """

    timeline: int
    parent: int
    switch_lsn: int
    lsn: int
    line: tuple[Switch, ...]


@dataclass(frozen=True, slots=True)
class RewindResult:
    """The outcome of a rewind.

    - `done`: the data directory can start as a standby of the source.
    - `unusable`: the data directory must be re-cloned. Any other failure leaves it as it was.
    - `refused`: the source did not accept the connection, which implies nothing about the data.
    - `needless`: all WAL replayed here is part of the source's history. WAL that was received but not replayed is not
      checked, and may extend past the fork point.
    """

    done: bool
    unusable: bool = False
    refused: bool = False
    needless: bool = False
    reason: str = ""

    def __str__(self) -> str:
        if self.done:
            return "not needed" if self.needless else "done"
        return f"failed, so a re-clone is needed: {self.reason}" if self.unusable else f"failed: {self.reason}"


@dataclass(frozen=True, slots=True)
class CloneProgress:
    """Progress of a clone. `step` is `copy` or `verify`. `total_bytes` is an estimate, or 0 if unknown."""

    step: str
    done_bytes: int
    total_bytes: int
