"""Compare reads from S3, Google Cloud Storage and Azure when every request is delayed.

    python -m bench.backups.store_reads [--latency 20] [--objects 6] [--rounds 3]

    pack       Stream, decrypt, decompress and hash a 64 MiB pack, as a physical restore does.
    download   Stream the same object and discard it. This mostly measures the emulator.
    segment    Get a 16 MiB object of the same data in one call and decode it, like a WAL segment.

There is one reader. The stores are local emulators without TLS. The delay is added in the client, before each request
and each new connection, so bandwidth is unlimited. The stores take turns, and the median of the rounds counts. The last
line is JSON, with each store's time divided by that of S3.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import random
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any
from unittest.mock import patch

import zstandard
from urllib3.connection import HTTPConnection

from bench.common.commandline import AbortCatcher, positive
from dev.servers import azurite, gcs, s3
from matriarch.backup.postgresql.basebackup.objects import FRAME_BYTES
from matriarch.repository.crypto.format import Opener, seal
from matriarch.repository.crypto.keys import Dek
from matriarch.repository.stores.base import Store
from tests.postgres.backup import azurebed, bed, gcsbed

KEY = Dek.generate()


@contextmanager
def emulated_stores(folder: Path) -> Iterator[dict[str, Store]]:
    with (
        s3.temporary(folder / "s3") as s3_server,
        gcs.temporary(folder / "gcs") as gcs_server,
        azurite.temporary(folder / "azure") as azure_server,
    ):
        s3_server.make_bucket("backups")
        gcs_server.make_bucket("backups")
        azure_server.make_container("backups")
        yield {
            "s3": bed.s3_store(s3_server, "backups", folder / "s3-credentials"),
            "gcs": gcsbed.gcs_store(gcs_server, "backups"),
            "azure": azurebed.azure_store(azure_server, folder / "azure-credentials", "backups"),
        }


@contextmanager
def delayed(method: str, seconds: float) -> Iterator[list[None]]:
    """Delay a method of the connection class that all three libraries use. The list gets one item per call."""
    original = getattr(HTTPConnection, method)
    calls = list[None]()

    def late(*args: Any, **kwargs: Any) -> Any:
        calls.append(None)
        time.sleep(seconds)
        return original(*args, **kwargs)

    with patch.object(HTTPConnection, method, late):
        yield calls


def encode(frames: int) -> bytes:
    """Return an encrypted object of rows that compress to about a fifth."""
    numbers = random.Random(0)
    rows = "".join(f"{n} customer-{n % 997}@example.org {numbers.getrandbits(128):x}".ljust(128) for n in range(8192))
    return seal(KEY, {}, "zstd", zstandard.compress(rows.encode()[:FRAME_BYTES], 1) * frames, ())


def decode(pieces: Iterable[bytes]) -> None:
    opener = Opener(KEY)
    stored = hashlib.sha256()
    content = hashlib.sha256()
    decompressor = zstandard.ZstdDecompressor().decompressobj(read_across_frames=True)
    for piece in pieces:
        stored.update(piece)
        for chunk in opener.update(piece):
            content.update(decompressor.decompress(chunk))
    content.update(decompressor.decompress(opener.finish()))


def pack(store: Store) -> None:
    with store.read("pack") as pieces:
        decode(pieces)


def download(store: Store) -> None:
    with store.read("pack") as pieces:
        sum(map(len, pieces))


def segment(store: Store) -> None:
    decode([store.get("segment") or b""])


def measure(read: Callable[[Store], None], store: Store, latency: float, objects: int) -> tuple[float, float, float]:
    """Return the seconds, the client's CPU seconds and the requests per object."""
    with delayed("connect", latency), delayed("putrequest", latency) as requests:
        started = time.monotonic()
        cpu = time.process_time()
        for _ in range(objects):
            read(store)
        return (time.monotonic() - started) / objects, (time.process_time() - cpu) / objects, len(requests) / objects


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--latency", type=float, default=20, help="milliseconds per request")
    parser.add_argument("--objects", type=positive, default=6, help="reads per round")
    parser.add_argument("--rounds", type=positive, default=3)
    args = parser.parse_args()
    figures = {"load": round(os.getloadavg()[0], 1)}
    with (
        AbortCatcher("store_reads") as ended,
        tempfile.TemporaryDirectory() as name,
        emulated_stores(Path(name)) as stores,
    ):
        for key, data in (("pack", encode(64)), ("segment", encode(16))):
            figures[f"{key}_stored_mib"] = round(len(data) / 2**20, 1)
            for store in stores.values():
                store.put(key, data)
        print("| Read | Store | ms | Client CPU, ms | Requests |\n|---|---|---:|---:|---:|")
        for read in (pack, download, segment):
            rounds = [
                {kind: measure(read, store, args.latency / 1000, args.objects) for kind, store in stores.items()}
                for _ in range(args.rounds)
            ]
            for kind in stores:
                seconds, cpu, requests = map(median, zip(*(results[kind] for results in rounds), strict=True))
                print(f"| {read.__name__} | {kind} | {seconds * 1000:.0f} | {cpu * 1000:.0f} | {requests:.0f} |")
                if kind != "s3":
                    figures[f"{read.__name__}_{kind}_vs_s3"] = round(seconds / median(r["s3"][0] for r in rounds), 2)
    print(json.dumps(figures | ended.why))
    return ended.code


if __name__ == "__main__":
    raise SystemExit(main())
