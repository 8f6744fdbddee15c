"""The first data of a replica cluster from its source's archive: `python -m matriarch.recovery.copy SYSTEM`.

Lays the newest physical backup from which the archive leads on into the working folder, which is empty, and ends. What
comes of it is a standby in the middle of its recovery: the agent starts it with the archive to follow. SYSTEM: the
database system that it must be of; empty for any.

Progress and complaints go to stderr, `1234/5678 kB` as PostgreSQL's own tools write it. It ends with its parent.
"""

from __future__ import annotations

import logging
import os
import sys
import threading
import time
from pathlib import Path

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.decide.restore.pitr import LATEST
from matriarch.engines.postgresql.recovery import restore as physical_restore
from matriarch.engines.postgresql.recovery.plan import find_way
from matriarch.engines.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.engines.postgresql.wal_archive.wal_repository import system_of
from matriarch.jobs.spec import RecoveryTarget
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.ownership import OWNER
from matriarch.repository.stores.factory import open_store

_EVERY = 1.0  # seconds


def copy(config: ArchiveConfig, system: str, directory: Path, tracker: ProgressTracker, stop: StopFlag) -> str:
    """The name of the backup that was laid down. Raises MatriarchError with the directory as empty as it was."""
    store = open_store(config.store, stop)
    keys = tuple(Kek.read(Path(config.key_folder) / name) for name in config.keys)
    store.check()
    if store.size(OWNER) is None:
        raise Refused(f"{store.address} is no cluster's folder: correct replica.source.archive")
    found = str(system_of(store))
    if system not in ("", found):
        raise Refused(
            f"{store.address} is of database system {found}, and this cluster is a copy of {system}: correct"
            " replica.source.archive"
        )
    way = find_way(store, "latest", keys, RecoveryTarget(kind="latest"), allow_unencrypted=not keys, pause=stop.sleep)
    physical_restore.restore(
        physical_restore.PhysicalRestoreRequest(
            store=store,
            keys=keys,
            backup=way.opened.body.file,
            directory=directory,
            target=LATEST,
            allow_unencrypted=not keys,
            tracker=tracker,
            stop=stop,
        )
    )
    return way.opened.body.name


def _watch(parent: int, tracker: ProgressTracker) -> None:
    while True:
        time.sleep(_EVERY)
        if os.getppid() != parent:
            os._exit(1)
        if tracker.bytes_total:
            print(f"{tracker.bytes_done >> 10}/{tracker.bytes_total >> 10} kB", file=sys.stderr, flush=True)


def main() -> None:
    logging.basicConfig(level="INFO", format="%(message)s", stream=sys.stderr)
    tracker = ProgressTracker()
    threading.Thread(target=_watch, args=(os.getppid(), tracker), daemon=True).start()
    try:
        config = ArchiveConfig.from_json(os.environ[ENVIRONMENT])
        name = copy(config, sys.argv[1], Path.cwd(), tracker, StopFlag())
    except MatriarchError as error:
        print(f"error: {error}", file=sys.stderr, flush=True)
        sys.exit(1)
    print(f"{name} is laid down", file=sys.stderr, flush=True)
