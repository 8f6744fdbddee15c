"""A short version of `python -m tests.postgres.backup.killing --kills 200`."""

from __future__ import annotations

import os
import random
import shutil
import tempfile
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from tests.postgres.backup import killing


@pytest.mark.timeout(420)
def test_backups_and_wal_survive_random_sigkills(tools: Path, s3server: S3Server) -> None:
    seed = int(os.environ.get("SEED", "0")) or random.randrange(1, 1 << 30)
    print("seed", seed)
    place = Path(tempfile.mkdtemp(prefix="k", dir="/tmp"))
    try:
        with killing.backup_environment(place, s3server, seed) as bed:
            for method in ("logical", "physical", "directory", "physical", "directory"):
                killing.kill_a_job(bed, method)
            for _ in range(2):
                killing.kill_the_archiver(bed)
            killing.restore_all(bed)
        assert sum(n for what, n in bed.counts.items() if what.endswith(("killed", "before"))) == 7
        assert bed.counts["logical restored"] >= 1
        assert bed.counts["physical restored"] >= 1
        assert bed.counts["WAL files compared"] >= 1
    finally:
        shutil.rmtree(place, ignore_errors=True)
