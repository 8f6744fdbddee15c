"""Shared code for tests that inject a fault at each request: a proxied store with short waits, and the test rounds."""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest

from dev.servers.s3 import S3Server
from matriarch.common.cancellation import StopFlag
from matriarch.repository.stores import s3 as s3_module
from matriarch.repository.stores.s3 import S3
from tests.postgres.backup import faultproxy
from tests.postgres.backup.bed import s3_spec, s3_store
from tests.postgres.backup.faultproxy import Fault, FaultProxy

if TYPE_CHECKING:
    from types_boto3_s3.client import S3Client

OUTAGE = 2.0  # seconds that a call waits for an unavailable store: enough for one retry on a slow machine
READ_TIMEOUT = 0.7  # seconds; longer than the real server needs for these small requests


class FastRetries(StopFlag):
    """Shortens the pauses between retries without skipping any."""

    def sleep(self, seconds: float) -> None:
        super().sleep(min(seconds, 0.02))


@pytest.fixture
def proxy(s3server: S3Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultProxy]:
    monkeypatch.setattr(s3_module, "READ_TIMEOUT", READ_TIMEOUT)
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.01)
    with faultproxy.in_front_of(s3server) as fault_proxy:
        yield fault_proxy


_clients: dict[tuple[int, str], S3Client] = {}  # by port and access key: another server may get a port again


class ProxiedPrefix:
    """A prefix of the bucket that can be reached directly and through the proxy."""

    def __init__(self, proxy: FaultProxy, real: S3Server, folder: Path, name: str) -> None:
        self.proxy = proxy
        self._real = real
        self._folder = folder
        self.prefix = name
        self.direct: S3 = s3_store(real, "backups", folder / "credentials", prefix=name)
        cache_key = (real.port, real.access_key)
        self.direct._made = _clients.get(cache_key) or _clients.setdefault(cache_key, self.direct.client)

    def proxied(self) -> S3:
        """Return the store behind the proxy. The boto3 client is cached, because creating it is slower than a test."""
        spec = s3_spec(self.proxy.server, "backups", self._folder / "credentials", prefix=self.prefix)
        store = S3(spec, FastRetries(), outage=OUTAGE)
        cache_key = (self.proxy.server.port, self.proxy.server.access_key)
        store._made = _clients.get(cache_key) or _clients.setdefault(cache_key, store.client)
        return store

    def copied(self, name: str) -> ProxiedPrefix:
        """Copy the objects to another prefix."""
        copy = ProxiedPrefix(self.proxy, self._real, self._folder, name)
        client = self.direct.client
        for entry in self.direct.list(""):
            source = {"Bucket": "backups", "Key": f"{self.prefix}/{entry.key}"}
            client.copy_object(Bucket="backups", Key=f"{name}/{entry.key}", CopySource=source)  # type: ignore[arg-type]
        return copy

    def content(self) -> dict[str, int]:
        return {e.key: e.size for e in self.direct.list("")}


def seeded_random() -> random.Random:
    seed = int(os.environ.get("SEED", "0")) or random.randrange(1, 1 << 30)
    print("seed", seed)  # shown when the test fails: SEED=… repeats it
    return random.Random(seed)


def count_requests(place: ProxiedPrefix, work: Callable[[], object]) -> int:
    """Return how many requests `work` makes without faults."""
    place.proxy.clear_faults()
    # Use a new client with a long timeout. A retry after a slow response would count as another request.
    with patch.object(s3_module, "READ_TIMEOUT", faultproxy.HELD), patch.dict(_clients, clear=True):
        work()
    return len(place.proxy.seen)


def fault_rounds(requests: int, faults: Iterable[Fault], share: int | None = None) -> list[tuple[int, Fault]]:
    """Return every pair of request number and fault, or a random sample of `share` pairs."""
    rounds = [(number, fault) for number in range(1, requests + 1) for fault in faults]
    if share is None or share >= len(rounds):
        return rounds
    return sorted(seeded_random().sample(rounds, share), key=lambda r: (r[0], r[1].value))
