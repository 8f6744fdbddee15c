"""Measure barman-cloud against the same S3 server: base backup, restore and WAL archiving.

It does less work than the others, because it does not encrypt. Debian's 3.4 supports gzip, which its manual lists
first, and snappy with an extra package. It has no incremental backups.
"""

from __future__ import annotations

import shutil
from dataclasses import replace
from typing import TYPE_CHECKING

from bench.backups.peers import bytes_in, check
from bench.common.timed import Run, timed
from dev.servers.s3 import REGION

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from bench.backups.peers import BackupEnvironment

_PREFIX = "c"
_SERVER = "bench"


def _environment(bed: BackupEnvironment) -> dict[str, str]:
    return {
        "AWS_ACCESS_KEY_ID": bed.store.access_key,
        "AWS_SECRET_ACCESS_KEY": bed.store.secret_key,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_CA_BUNDLE": str(bed.store.ca_file),
        "PYTHONPATH": "",  # barman uses its own packages
    }


def physical(bed: BackupEnvironment) -> tuple[Run, Run]:
    """A base backup with gzip, and its restore."""
    folder = bed.bucket("barman")
    store = ["--cloud-provider", "aws-s3", "--endpoint-url", bed.store.endpoint]
    place = [f"s3://barman/{_PREFIX}", _SERVER]
    flags = [
        "--gzip",
        "--immediate-checkpoint",
        "--jobs",
        str(bed.jobs),
        "--host",
        str(bed.place),
        "--user",
        "postgres",
    ]
    backup = timed("barman-cloud gzip, physical", ["barman-cloud-backup", *store, *flags, *place], _environment(bed))
    backup = replace(backup, stored=bytes_in(folder))
    (backup_folder,) = (folder / _PREFIX / _SERVER / "base").iterdir()  # named by a timestamp that only the store has
    restored = bed.place / "restored"
    words = ["barman-cloud-restore", *store, *place, backup_folder.name, str(restored)]
    restore = timed("barman-cloud gzip, restore", words, _environment(bed))
    check(restored)
    shutil.rmtree(restored)
    bed.emptied("barman")
    return backup, restore


def wal(bed: BackupEnvironment, segments: Sequence[Path]) -> Run:
    """Archive the segments sequentially with one process each, as archive_command would."""
    bed.bucket("barmanwal")
    send = "barman-cloud-wal-archive --cloud-provider aws-s3 --gzip --endpoint-url"
    loop = f'for f in "$@"; do {send} {bed.store.endpoint} s3://barmanwal/{_PREFIX} {_SERVER} "$f" || exit 1; done'
    run = timed("barman-cloud gzip, WAL", ["sh", "-c", loop, "sh", *map(str, segments)], _environment(bed))
    bed.emptied("barmanwal")
    return run
