"""barman-cloud beside ours: a base backup into the same S3 server, its restore, and WAL as an archive_command sends it.

It encrypts nothing itself, so it has less to do than the others. Debian's 3.4 knows gzip, and snappy where another
package is there; gzip is what its manual begins with. It has no incremental backups.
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

    from bench.backups.peers import Bed

_PREFIX = "c"
_SERVER = "bench"


def _environment(bed: Bed) -> dict[str, str]:
    return {
        "AWS_ACCESS_KEY_ID": bed.store.access_key,
        "AWS_SECRET_ACCESS_KEY": bed.store.secret_key,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_CA_BUNDLE": str(bed.store.ca_file),
        "PYTHONPATH": "",  # it has its own
    }


def physical(bed: Bed) -> tuple[Run, Run]:
    """A base backup with gzip, and its restore."""
    folder = bed.bucket("barman")
    store = ["--cloud-provider", "aws-s3", "--endpoint-url", bed.store.endpoint]
    place = [f"s3://barman/{_PREFIX}", _SERVER]
    how = ["--gzip", "--immediate-checkpoint", "--jobs", str(bed.jobs), "--host", str(bed.place), "--user", "postgres"]
    backup = timed("barman-cloud gzip, physical", ["barman-cloud-backup", *store, *how, *place], _environment(bed))
    backup = replace(backup, stored=bytes_in(folder))
    (made,) = (folder / _PREFIX / _SERVER / "base").iterdir()  # by its time, which only the store knows
    restored = bed.place / "restored"
    words = ["barman-cloud-restore", *store, *place, made.name, str(restored)]
    restore = timed("barman-cloud gzip, restore", words, _environment(bed))
    check(restored)
    shutil.rmtree(restored)
    bed.emptied("barman")
    return backup, restore


def wal(bed: Bed, segments: Sequence[Path]) -> Run:
    """One process for each segment, one after the other, as PostgreSQL calls it."""
    bed.bucket("barmanwal")
    send = "barman-cloud-wal-archive --cloud-provider aws-s3 --gzip --endpoint-url"
    loop = f'for f in "$@"; do {send} {bed.store.endpoint} s3://barmanwal/{_PREFIX} {_SERVER} "$f" || exit 1; done'
    run = timed("barman-cloud gzip, WAL", ["sh", "-c", loop, "sh", *map(str, segments)], _environment(bed))
    bed.emptied("barmanwal")
    return run
