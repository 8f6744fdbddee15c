"""Test that multipart uploads stay within S3's part limit and the backup Job's memory."""

from __future__ import annotations

import time
import tracemalloc
from typing import Any

import pytest

from matriarch.backup.postgresql.dump.backup import estimate_stored_size
from matriarch.common.units import quantity
from matriarch.repository.spec import S3Store
from matriarch.repository.stores import s3
from matriarch.repository.stores import s3 as stores_s3
from matriarch.resources.jobs.job import logical_memory

GIB = 1 << 30


class SlowClient:
    """A fake S3 client that accepts parts more slowly than they are produced."""

    def __init__(self, pause: float = 0.05) -> None:
        self.pause = pause
        self.parts: dict[int, int] = {}

    def list_objects_v2(self, **_):
        return {"IsTruncated": False}

    def create_multipart_upload(self, **_: Any) -> dict[str, str]:
        return {"UploadId": "u"}

    def upload_part(self, *, PartNumber: int, Body: bytes, **_: Any) -> dict[str, str]:  # noqa: N803 - S3's names
        time.sleep(self.pause)
        self.parts[PartNumber] = len(Body)
        return {"ETag": str(PartNumber)}

    def complete_multipart_upload(self, **_: Any) -> dict[str, str]:
        return {}


@pytest.mark.parametrize("stored", [GIB, 300 * GIB, 480 * GIB, 900 * GIB])
def test_memory_has_a_bound_for_normal_sizes(stored: int) -> None:
    server = SlowClient()
    store = s3.S3(S3Store(bucket="b"))
    store._made = server  # type: ignore[assignment]
    upload = store.upload("logical/x", estimate=stored)
    piece = bytes(1 << 20)
    pieces = 400
    tracemalloc.start()
    try:
        for _ in range(pieces):
            upload.write(piece)
        upload.finish()
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert sum(server.parts.values()) == pieces << 20
    assert len({size for number, size in server.parts.items() if number < len(server.parts)}) == 1
    assert peak < 170 << 20


@pytest.mark.parametrize(("compression", "ratio"), [(True, 1.08), (False, 2.05)])
@pytest.mark.parametrize("size", [GIB, 205 * GIB, 480 * GIB, 1000 * GIB])
def test_random_bytes_fit_into_the_memory_of_the_job(size: int, compression: bool, ratio: float) -> None:
    """`ratio` is the number of bytes stored per byte of a database that holds only random bytea."""
    estimate = estimate_stored_size(size, compression=compression)
    remaining = int(size * ratio)
    parts = []
    while remaining > 0:
        parts.append(min(remaining, stores_s3.part_size(estimate, len(parts) + 1)))
        remaining -= parts[-1]
    assert len(parts) <= stores_s3.MAX_PARTS
    overhead = 112 << 20  # the Job's other memory; see docs/backup/backups.md
    assert overhead + max(parts) <= quantity(logical_memory(size, compressed=compression))


@pytest.mark.parametrize("stored", [GIB, 300 * GIB, 900 * GIB, 3000 * GIB])
def test_part_limit_allows_three_times_the_estimate(stored: int) -> None:
    first = stores_s3.part_size(stored, 1)
    assert first <= max(stores_s3.PART, 160 << 20, stored // 6999)
    sizes = [stores_s3.part_size(stored, number) for number in range(1, stores_s3.MAX_PARTS + 1)]
    assert sum(size for size in sizes if size == first) >= stored
    assert sum(sizes) >= 3 * stored


def test_parts_grow_to_stay_within_part_limit() -> None:
    server = SlowClient(pause=0)
    store = s3.S3(S3Store(bucket="b"))
    store._made = server  # type: ignore[assignment]
    upload = store.upload("logical/x", estimate=0, part=10)
    pieces = 2 * stores_s3.MAX_PARTS
    for number in range(pieces):
        upload.write(number.to_bytes(10))
    upload.finish()
    assert sorted(server.parts) == list(range(1, len(server.parts) + 1))
    assert len(server.parts) <= stores_s3.MAX_PARTS
    assert sum(server.parts.values()) == 10 * pieces
