"""Bootstrap a replica cluster from its source's archive. The agent starts it with the system identifier.

The process restores into its empty working directory and exits. It uses the newest physical backup from which the WAL
archive continues. The result is a standby in mid-recovery, which the agent starts and has follow the archive. SYSTEM is
the required system identifier, or empty to accept any.

Errors and progress go to stderr, the latter in the `1234/5678 kB` format of PostgreSQL's tools. The process exits when
its parent does.
"""

from __future__ import annotations

import logging
import os
import sys
import threading
import time
from pathlib import Path

from matriarch.backup.postgresql.recovery import restore as physical_restore
from matriarch.backup.postgresql.recovery.plan import plan_recovery
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.backup.postgresql.wal_archive.wal_repository import system_of
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.heap import share_one_heap
from matriarch.common.progress import ProgressTracker
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.spec import RecoveryTarget
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.ownership import read_claim
from matriarch.repository.stores.factory import open_store

_EVERY = 1.0  # Seconds between progress reports.


def copy(config: ArchiveConfig, system: str, directory: Path, tracker: ProgressTracker, stop: StopFlag) -> str:
    """Restore the backup and return its name. Raises MatriarchError, leaving the directory empty."""
    store = open_store(config.store, stop)
    keys = tuple(Kek.read(Path(config.key_folder) / name) for name in config.keys)
    store.check()
    if read_claim(store) is None:
        raise Refused(f"{store.address} is not a cluster's folder: correct replica.source.archive")
    stored_system = str(system_of(store))
    if system not in ("", stored_system):
        raise Refused(
            f"{store.address} belongs to database system {stored_system}, but this cluster is a copy of {system}: "
            "correct replica.source.archive"
        )
    plan = plan_recovery(
        store, "latest", keys, RecoveryTarget(kind="latest"), allow_unencrypted=not keys, pause=stop.sleep
    )
    if plan.choice:
        print(f"warning: {plan.choice}", file=sys.stderr, flush=True)
    physical_restore.restore(
        physical_restore.PhysicalRestoreRequest(
            store=store,
            keys=keys,
            backup=plan.opened.body.file,
            directory=directory,
            target=LATEST,
            allow_unencrypted=not keys,
            tracker=tracker,
            stop=stop,
        )
    )
    return plan.opened.body.name


def _watch(parent: int, tracker: ProgressTracker) -> None:
    while True:
        time.sleep(_EVERY)
        if os.getppid() != parent:
            os._exit(1)
        if tracker.bytes_total:
            print(f"{tracker.bytes_done >> 10}/{tracker.bytes_total >> 10} kB", file=sys.stderr, flush=True)


def main() -> None:
    share_one_heap()
    logging.basicConfig(level="INFO", format="%(message)s", stream=sys.stderr)
    tracker = ProgressTracker()
    threading.Thread(target=_watch, args=(os.getppid(), tracker), daemon=True).start()
    try:
        config = ArchiveConfig.from_json(os.environ[ENVIRONMENT])
        name = copy(config, sys.argv[1], Path.cwd(), tracker, StopFlag())
    except MatriarchError as error:
        print(f"error: {error}", file=sys.stderr, flush=True)
        sys.exit(1)
    print(f"{name} was restored", file=sys.stderr, flush=True)


if __name__ == "__main__":
    main()
