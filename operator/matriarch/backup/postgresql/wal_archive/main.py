"""The archiver process. The agent starts it with `python -m`, and restarts it.

It is a separate process and not a thread of the agent, for two reasons. Compression and boto3 hold the GIL for longer
than a failover can afford. And when memory runs out, the kernel should kill this process instead of the agent or
PostgreSQL. Killing it at any time loses nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.archiver import Archiver
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.backup.postgresql.wal_archive.continuity import ContinuityWatch
from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher
from matriarch.backup.postgresql.wal_archive.follower import ArchiveFollower
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.pipe_server import serving_pipes
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.backup.postgresql.wal_archive.socket_server import serve
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.heap import share_one_heap
from matriarch.common.logs import configure_logging
from matriarch.common.reasons import Reason as StoreReason
from matriarch.common.throttle import Throttle
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.credentials import describe_missing
from matriarch.repository.stores.factory import open_store
from matriarch.repository.stores.remote import RemoteStore

log = logging.getLogger("matriarch.archive")

_NICE = 5  # Below the agent and the heartbeat, but above PostgreSQL, whose many busy backends would starve it.
_OOM_SCORE = 900  # Out of 1000, so that the OOM killer picks this process first, unless it kills the container.
_PARENT_EVERY = 1.0  # Seconds between checks that the parent is still alive.
_DATA_EVERY = 1.0  # Seconds between checks of the data directory's system identifier.
_STORE_OUTAGE = 20.0  # Seconds that one call waits for the store. The archiver's own backoff then takes over.
_FOLLOWED_OUTAGE = 5.0  # The same for a following standby, which then tries its other WAL sources.


def open_wal_repository(
    config: ArchiveConfig,
    system: int,
    stop: StopFlag,
    given: tuple[Kek, ...] | None = None,
    on_open: Callable[[Store], None] = lambda _: None,
) -> WalRepository:
    """Open the WAL repository. `given` overrides the keys that the configuration names.

    Raises Refused if a key cannot be read, so that this never results in unencrypted uploads.
    """

    def read_keys() -> tuple[Kek, ...]:
        return Kek.read_all(Path(config.key_folder), config.keys)

    keys = given if given is not None else read_keys()
    if keys and not keys[0].opens:
        # Comparing a file that is already stored needs a digest under its data key, which must be decrypted.
        raise Refused(
            f"The WAL archiver must decrypt the files that it writes, but key {keys[0].id} is a public key; "
            "give the archive's store its own key, or the private key.",
            reason=StoreReason.BAD_KEY,
        )
    outage = _FOLLOWED_OUTAGE if config.mode == "follow" else _STORE_OUTAGE
    store = open_store(_with_folder(config, system), stop, outage=outage, connections=config.parallel + 2)
    if isinstance(store, RemoteStore) and (bucket := config.store.bucket) is not None:
        # A missing key is not yet an error, because the client then tries the Pod's cloud identity.
        store.credentials_hint = describe_missing(bucket.credentials, config.credentials)
    store.check()
    on_open(store)
    pace = Throttle(config.max_rate, stop.sleep) if config.max_rate else _no_throttle
    return WalRepository(
        store,
        Keyring(keys, time.time, None if given is not None else read_keys),
        system=system,
        cluster=config.cluster,
        level=config.level,
        conditional_writes_optional=config.conditional_writes_optional,
        before_put=pace if config.mode == "archive" else _no_throttle,
        after_get=pace if config.mode == "fetch" else _no_throttle,
    )


def _no_throttle(_: int) -> None:
    """Do nothing. This replaces the throttle when there is no rate limit."""


def _with_folder(config: ArchiveConfig, system: int) -> StoreSpec:
    if not config.own_folder:
        return config.store
    return config.store.below(f"{config.cluster.namespace}/{config.cluster.name}-{system}")


async def _await_parent_exit(parent: int) -> None:
    """Wait until the parent process has exited.

    An agent that replaces a killed one starts its own archiver. This one would keep running with a stale role.
    """
    while os.getppid() == parent:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(_PARENT_EVERY)


async def _await_data_replaced(folder: WalDirectory) -> None:
    """Wait until the data directory holds another database system.

    The process must then restart, because all its state belongs to the previous system: the archive prefix, the
    prefetched files and the record of what is stored.
    """
    while True:
        try:
            await asyncio.to_thread(folder.own_system)
        except (Unavailable, Corrupt) as error:  # Also raised for missing data or a partial pg_control.
            if error.reason == ArchiveReason.OTHER_SYSTEM:
                log.info("%s; the archiver exits and will be restarted for the new data", error)
                return
        await asyncio.sleep(_DATA_EVERY)


async def amain(
    config: ArchiveConfig,
    keys: tuple[Kek, ...] | None = None,
    *,
    pipes: bool = False,
    fetcher_class: type[Fetcher] = Fetcher,
) -> None:
    """Run until the process is signalled, its parent exits or the data is replaced. For `keys`, see
    `open_wal_repository`. `pipes` also serves a machine without the compiled client.
    """
    parent = config.parent or os.getppid()  # getppid() is already wrong if the parent has died.
    stop = StopFlag()
    folder = WalDirectory(Path(config.pgdata))
    ended = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, ended.set)
    bucket = config.store.bucket
    watch = ContinuityWatch(folder, bucket.endpoint if bucket is not None else None)
    archiver = None
    if config.mode == "archive":
        archiver = Archiver(
            folder,
            lambda system: open_wal_repository(config, system, stop, keys, watch.use_store),
            parallel=config.parallel,
            leads=config.leads,
            patience=config.patience,
        )
    new_fetcher = ArchiveFollower if config.mode == "follow" else fetcher_class
    fetcher = new_fetcher(
        lambda: open_wal_repository(config, folder.own_system(), stop, keys),
        folder.own_system,
        Path(config.spool),
        prefetch=config.prefetch,
        parallel=config.parallel,
        pg_wal=Path(config.pgdata, "pg_wal"),
    )
    await serve(Path(config.socket), archiver, fetcher, watch)
    running = asyncio.create_task(archiver.run()) if archiver is not None else None
    ends = (ended.wait(), _await_parent_exit(parent), _await_data_replaced(folder))
    waits: list[asyncio.Task[object]] = [asyncio.create_task(end) for end in ends]
    waits += [running] if running is not None else []
    waits += [asyncio.create_task(watch.run(archiver.report))] if archiver is not None else []
    async with serving_pipes(Path(config.socket), fetcher) if pipes else contextlib.nullcontext():
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    stop.set()
    if running is not None and running.done():
        running.result()  # Raise the bug's exception. The parent sees this process exit and restarts it.


def main() -> None:
    share_one_heap()
    configure_logging(stream=sys.stderr)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(str(_OOM_SCORE))
    with contextlib.suppress(OSError):
        os.nice(_NICE)
    status = 0
    try:
        asyncio.run(amain(ArchiveConfig.from_json(os.environ[ENVIRONMENT])))
    except Exception:
        log.exception("the archiver is exiting after an error")
        status = 1
    finally:
        os._exit(status)  # A hung store call would otherwise keep its thread, and so the process, alive for a minute.


if __name__ == "__main__":
    main()
