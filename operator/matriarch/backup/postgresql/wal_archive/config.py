"""The archiver's configuration, which the agent or a restore passes in MATRIARCH_ARCHIVE. It holds no secrets."""

from __future__ import annotations

import json
from typing import Literal

import msgspec

from matriarch.common.records import Record
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stores.credentials import SecretEntry

ENVIRONMENT = "MATRIARCH_ARCHIVE"
SOCKET = "/run/matriarch/archive.sock"
KEY_FOLDER = "/etc/matriarch/archive-key"
STORE_FOLDER = "/etc/matriarch/archive-store"
MIB = 1 << 20


class ArchiveConfig(Record, kw_only=True):
    """The settings of one archiver process.

    With `own_folder`, `store` excludes the cluster's own prefix, which is known only once the data's system identifier
    is.
    """

    cluster: ClusterIdentity
    store: StoreSpec
    pgdata: str
    # Files in `key_folder`. The first encrypts and all can decrypt. Empty means unencrypted.
    keys: tuple[str, ...] = ()
    credentials: tuple[SecretEntry, ...] = ()  # The files that the store's Secret must provide.
    key_folder: str = KEY_FOLDER
    own_folder: bool = False  # Append <namespace>/<cluster>-<system identifier> to the store's prefix.
    socket: str = SOCKET
    spool: str = "/var/lib/matriarch/archive-spool"  # On the data volume, so that files can be renamed into place.
    leads: bool | None = None  # Whether this instance is the primary. None means not yet known, and acts as a replica.
    parallel: int = 4  # Files in memory at once, at most about 48 MiB each.
    level: int = 1  # zstd compression level.
    max_rate: int | None = None  # Bytes per second of uploads or, in mode `fetch`, of WAL that is read.
    conditional_writes_optional: bool = False  # See `wal_repository.py`.
    prefetch: int = 256 * MIB  # Bytes that a recovery reads ahead.
    patience: float = 45.0  # Seconds before an unfinished push is answered with the reason for the delay.
    parent: int = 0  # PID of the process to exit with. 0 means the parent at startup.
    mode: Literal["archive", "fetch", "follow"] = "archive"
    """`fetch` serves a recovery. `follow` serves a standby that follows the archive continuously. Neither uploads."""

    def to_json(self) -> str:
        return json.dumps(msgspec.to_builtins(self), sort_keys=True)

    @classmethod
    def from_json(cls, text: str) -> ArchiveConfig:
        """Parse the configuration. Raises ValueError with the path of the first invalid or unknown field."""
        return msgspec.json.decode(text, type=cls)
