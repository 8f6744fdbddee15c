"""WAL archiving on a real S3 server, with a fault injected at each request.

A file is either stored once and intact, or reported as not stored. Each call that the archiver and the fetcher make
to the WAL repository is tested as in a newly started process.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Refused, Unavailable
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.s3 import S3
from tests.postgres.archive.archivebed import CLUSTER, KEY
from tests.postgres.backup.faultbed import ProxiedPrefix, count_requests, fault_rounds, proxy
from tests.postgres.backup.faultproxy import TRANSIENT, Fault, FaultProxy
from tests.unit.support.archive_world import SYSTEM, parse_wal_name, wal_segment

__all__ = ["proxy"]

SEGMENT = parse_wal_name(segment_name(1, SEGMENT_SIZE))
NEXT = parse_wal_name(segment_name(1, 2 * SEGMENT_SIZE))
HISTORY = parse_wal_name("00000002.history")
FILES: dict[WalName, bytes] = {
    SEGMENT: wal_segment(1, 1, fill=b"one"),
    NEXT: wal_segment(1, 2, fill=b"two"),
    HISTORY: b"1\t0/9000000\tpromoted\n",
}


def open_repository(store: Store) -> WalRepository:
    """Open the repository like a newly started process, with no cached data key."""
    return WalRepository(store, Keyring((KEY,), time.time), system=SYSTEM, cluster=CLUSTER)


def push(store: S3) -> None:
    repository = open_repository(store)
    repository.claim()
    for name, data in FILES.items():
        repository.put(name, data)


def push_again(store: S3) -> None:
    """Push files that are already stored, as after a kill between the upload and the reply to PostgreSQL."""
    for name, data in FILES.items():
        assert open_repository(store).put(name, data) == 0


def confirm(store: S3) -> None:
    for name, data in FILES.items():
        assert open_repository(store).confirm(name, data)


def fetch(store: S3) -> None:
    for name, data in FILES.items():
        assert open_repository(store).get(name) == data
    assert open_repository(store).get(parse_wal_name(segment_name(1, 3 * SEGMENT_SIZE))) is None


CALLS: dict[str, Callable[[S3], None]] = {
    "push": push,
    "push again": push_again,
    "confirm": confirm,
    "fetch": fetch,
}


@pytest.fixture
def new_prefix(proxy: FaultProxy, s3server: S3Server, tmp_path: Path) -> Callable[[str], ProxiedPrefix]:
    """Return a function that makes a new prefix for a call: empty for "push", and with all files for the others."""
    filled = ProxiedPrefix(proxy, s3server, tmp_path, f"{tmp_path.name}-filled")
    push(filled.direct)
    created: list[ProxiedPrefix] = []

    def make(call: str) -> ProxiedPrefix:
        name = f"{tmp_path.name}-{len(created)}"
        created.append(ProxiedPrefix(proxy, s3server, tmp_path, name) if call == "push" else filled.copied(name))
        return created[-1]

    return make


def assert_all_files_stored(prefix: ProxiedPrefix) -> None:
    prefix.proxy.clear_faults()
    fetch(prefix.direct)
    assert len([*prefix.direct.list("wal")]) == len(FILES)


@pytest.mark.parametrize("share", [25, None], ids=["some", "every"])
@pytest.mark.parametrize("call", CALLS)
def test_transient_fault_is_retried(call: str, share: int | None, new_prefix: Callable[[str], ProxiedPrefix]) -> None:
    prefix = new_prefix(call)
    requests = count_requests(prefix, lambda: CALLS[call](prefix.proxied()))
    assert requests >= len(FILES)
    for request_number, fault in fault_rounds(requests, TRANSIENT, share):
        prefix = new_prefix(call)
        prefix.proxy.inject(request_number, fault)
        CALLS[call](prefix.proxied())
        assert len(prefix.proxy.faulted) == 1, (request_number, fault)
        assert_all_files_stored(prefix)


@pytest.mark.parametrize("call", CALLS)
def test_lasting_fault_is_reported_and_a_retry_succeeds(call: str, new_prefix: Callable[[str], ProxiedPrefix]) -> None:
    """Acknowledged files stay stored, no file is reported as missing, and a retry recognizes its own uploads."""
    prefix = new_prefix(call)
    requests = count_requests(prefix, lambda: CALLS[call](prefix.proxied()))
    for request_number, fault in fault_rounds(requests, (Fault.DENIED, Fault.SLOW_DOWN, Fault.LOST), 9):
        prefix = new_prefix(call)
        prefix.proxy.inject(request_number, fault, persistent=True)
        error_class, reason = (
            (Refused, "CredentialsRefused") if fault is Fault.DENIED else (Unavailable, "StoreUnavailable")
        )
        with pytest.raises(error_class) as error:
            CALLS[call](prefix.proxied())
        assert getattr(error.value, "reason", "") == reason
        prefix.proxy.clear_faults()
        CALLS[call](prefix.proxied())
        assert_all_files_stored(prefix)


def test_split_brain_is_detected_despite_a_lost_response(new_prefix: Callable[[str], ProxiedPrefix]) -> None:
    """A writer that checks whether its upload succeeded must not accept another server's object."""
    for fault in (Fault.LATE_ERROR, Fault.LOST, Fault.STALLED, Fault.SLOW_DOWN):
        prefix = new_prefix("fetch")
        repository = open_repository(prefix.proxied())
        repository.claim()  # as the archiver does; the store then relies on conditional writes
        prefix.proxy.inject(1, fault, matching=lambda r: r.method == "PUT")
        with pytest.raises(Refused) as error:
            repository.put(SEGMENT, wal_segment(1, 1, fill=b"other"))
        assert error.value.reason == "SplitBrain"
        assert len(prefix.proxy.faulted) == 1
        assert_all_files_stored(prefix)
