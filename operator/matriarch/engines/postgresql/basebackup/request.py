"""The inputs of a physical backup."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.engines.postgresql.server import Server
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import BackupName
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store

LEVEL = 1  # of zstd
WORKERS = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalBackupRequest:
    """`key` None: in the clear, which the caller has asked for. `pgdata` is the server's data directory.

    `max_increments` None: a full backup; else an incremental one where a chain with fewer can go on.
    `primary_only`: a server that is a standby by now is refused (Unavailable, SourceChanged).
    `chosen` was chosen before: an attempt at it that is complete already is only reported. None: a new one.
    """

    store: Store
    server: Server
    pgdata: Path
    key: Kek | None
    chosen: BackupName | None = None
    encryption: bool = True
    workers: int = WORKERS
    level: int = LEVEL
    max_increments: int | None = None
    primary_only: bool = False  # a standby may not have replayed all that was acknowledged
    cluster: ClusterIdentity | None = None
    resource: str | None = None
    schedule: str | None = None
    scheduled_for: str | None = None
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)
