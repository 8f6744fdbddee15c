"""The inputs of a physical backup."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import BackupName
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Server

COMPRESSION_LEVEL = 1  # zstd compression level.
WORKERS = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalBackupRequest:
    """The inputs of a physical backup.

    - `pgdata` is the server's data directory on this machine. With None, the files are read through connections.
    - `key` is None if the caller asked for an unencrypted backup.
    - `max_increments` is None for a full backup. Otherwise the backup is incremental, provided that a chain with fewer
      increments can be continued.
    - `incremental_only` refuses to take a full backup, with Refused (FullBackupNeeded).
    - `primary_only` refuses a server that is now a standby, with Unavailable (SourceChanged).
    - `chosen` is a name chosen in advance. If an attempt under that name is complete, it is returned. With None, a new
      name is generated.
    """

    store: Store
    server: Server
    pgdata: Path | None
    key: Kek | None
    chosen: BackupName | None = None
    encryption: bool = True
    workers: int = WORKERS
    level: int = COMPRESSION_LEVEL
    max_increments: int | None = None
    incremental_only: bool = False
    primary_only: bool = False  # A standby may not have replayed every acknowledged commit.
    slot_timeout: float | None = None  # seconds after which a stalled backup stops retaining WAL on the server
    cluster: ClusterIdentity | None = None
    resource: str | None = None
    schedule: str | None = None
    scheduled_for: str | None = None
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)
