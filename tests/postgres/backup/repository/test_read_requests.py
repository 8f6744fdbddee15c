"""Count the requests of a read. Each one that the reader waits for costs a round trip to the store."""

from __future__ import annotations

import random
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from matriarch.repository.stores.base import Store, read_head
from tests.postgres.backup import faultproxy
from tests.postgres.backup.azurebed import azure_store
from tests.postgres.backup.bed import s3_store
from tests.postgres.backup.faultproxy import FaultProxy
from tests.postgres.backup.gcsbed import gcs_store
from tests.postgres.backup.repository.store_calls import read

DATA = random.Random(0).randbytes(9 << 20)
SERVERS = {"s3": "s3server", "gcs": "gcsserver", "azure": "azure_server"}


@pytest.fixture
def proxy(kind: str, request: pytest.FixtureRequest) -> Iterator[FaultProxy]:
    with faultproxy.in_front_of(request.getfixturevalue(SERVERS[kind])) as found:
        yield found


@pytest.fixture
def store(kind: str, proxy: FaultProxy, tmp_path: Path) -> Store:
    if kind == "azure":
        return azure_store(proxy.server, tmp_path / "c", tmp_path.name)
    if kind == "gcs":
        return gcs_store(proxy.server, "backups", tmp_path.name)
    return s3_store(proxy.server, "backups", tmp_path / "c", tmp_path.name)


@pytest.mark.parametrize("kind", SERVERS)
@pytest.mark.parametrize(("size", "on_azure"), [(0, [1, 1, 1]), (4 << 20, [1, 1, 3]), (8 << 20, [1, 2, 5])])
def test_requests_per_read(kind: str, size: int, on_azure: list[int], store: Store, proxy: FaultProxy) -> None:
    data = DATA[:size]
    counts = []
    store.put("big", data)
    for is_correct in (
        lambda: read_head(store, "big", 100)[:100] == data[:100],
        lambda: store.get("big") == data,
        lambda: read(store) == data,
    ):
        proxy.clear_faults()
        assert is_correct()
        counts.append(len(proxy.seen))
    assert counts == (on_azure if kind == "azure" else [1, 1, 1])


@pytest.mark.parametrize("kind", ["azure"])
def test_later_ranges_share_a_round_trip(store: Store, proxy: FaultProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    store.put("big", DATA)
    together = threading.Barrier(4, timeout=10)
    pass_on = proxy._pass_on

    def wait_for_the_others(request: bytes) -> bytes:
        if b"bytes=0-" not in request and not together.broken:
            together.wait()
        return pass_on(request)

    monkeypatch.setattr(proxy, "_pass_on", wait_for_the_others)
    assert read(store) == DATA
    assert not together.broken
