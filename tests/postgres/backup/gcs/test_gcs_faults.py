"""Each store call on the Google Cloud Storage emulator, with each fault at each of its requests.

As in test_store_call_faults.py for S3, transient faults are hidden from the caller, and all others are reported.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dev.servers.gcs import GcsServer
from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.stores import gcs as gcs_module
from matriarch.repository.stores.gcs import Gcs
from tests.postgres.backup import faultproxy
from tests.postgres.backup.faultbed import FastRetries, fault_rounds
from tests.postgres.backup.faultproxy import TRANSIENT, Fault, Request
from tests.postgres.backup.gcsbed import Google, gcs_spec, gcs_store
from tests.postgres.backup.repository.store_calls import BIG, CALLS, DENIED_OPERATIONS, SMALL, abort_upload, upload

OUTAGE = 3.0  # seconds that a call waits for an unavailable store
READ_TIMEOUT = 1.5  # seconds; longer than the emulator needs for these small requests
STATUS_ONLY_CALLS = {"delete"}
"""Calls that need only the status line of the response."""


@pytest.fixture
def google(gcsserver: GcsServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[Google]:
    monkeypatch.setattr(gcs_module, "READ_TIMEOUT", READ_TIMEOUT)
    monkeypatch.setattr(gcs_module, "PART", 5 << 20)
    with faultproxy.in_front_of(gcsserver, Google) as found:
        assert isinstance(found, Google)
        yield found


@pytest.fixture
def create_stores(google: Google, gcsserver: GcsServer, tmp_path: Path) -> Callable[[], tuple[Gcs, Gcs]]:
    """Each call fills a new prefix with two objects, and returns a direct store and a proxied one."""
    created: list[Gcs] = []

    def make() -> tuple[Gcs, Gcs]:
        prefix = f"{tmp_path.name}-{len(created)}"
        google.clear_faults()
        direct = gcs_store(gcsserver, "backups", prefix)
        direct.put("there", SMALL)
        direct.put("big", BIG[: 3 << 20])
        created.append(direct)
        return direct, Gcs(gcs_spec(google.server, "backups", prefix), FastRetries(), outage=OUTAGE)

    return make


def contents(store: Gcs) -> dict[str, bytes]:
    found = {}
    for entry in store.list(""):
        with store.read(entry.key) as pieces:
            found[entry.key] = b"".join(pieces)
    return found


@pytest.mark.parametrize("name", [n for n in CALLS if n != "unfinished"])
def test_transient_fault_changes_no_result(
    name: str, google: Google, create_stores: Callable[[], tuple[Gcs, Gcs]]
) -> None:
    call: Callable[[Any], Any] = CALLS[name]
    direct, store = create_stores()
    google.clear_faults()
    expected = call(store)
    requests = len(google.seen)
    objects = contents(direct)
    assert requests >= 1
    for request_number, fault in fault_rounds(requests, TRANSIENT):
        direct, store = create_stores()
        google.inject(request_number, fault)
        outcome = call(store)
        assert len(google.faulted) == 1, (request_number, fault)
        google.clear_faults()
        assert outcome == expected, (request_number, fault)
        assert contents(direct) == objects, (request_number, fault)


# If the status line alone confirms a call, a response that is truncated after it is not a fault.
OUTAGES = [
    (name, fault)
    for name in ("get", "put if absent", "upload in parts", "read", "list", "delete")
    for fault in (Fault.SLOW_DOWN, Fault.LOST, Fault.CUT_HEAD)
    if fault is not Fault.CUT_HEAD or name not in STATUS_ONLY_CALLS
]


@pytest.mark.parametrize(("name", "fault"), OUTAGES, ids=lambda v: getattr(v, "name", v))
def test_lasting_outage_is_reported(
    name: str, fault: Fault, google: Google, create_stores: Callable[[], tuple[Gcs, Gcs]]
) -> None:
    direct, store = create_stores()
    google.inject(1, fault, persistent=True)
    call: Callable[[Any], Any] = CALLS[name]
    with pytest.raises(Unavailable) as error:
        call(store)
    assert error.value.reason == "StoreUnavailable"
    assert direct.address in str(error.value)
    assert len(google.faulted) > 1  # it was tried again


@pytest.mark.parametrize("name", DENIED_OPERATIONS)
def test_denial_is_reported_without_a_retry(
    name: str, google: Google, create_stores: Callable[[], tuple[Gcs, Gcs]]
) -> None:
    direct, store = create_stores()
    before = contents(direct)
    google.inject(1, Fault.DENIED)
    call: Callable[[Any], Any] = CALLS[name]
    with pytest.raises(Refused) as error:
        call(store)
    assert (error.value.reason, len(google.faulted)) == ("CredentialsRefused", 1)
    operation = DENIED_OPERATIONS[name]
    assert f"denied for {operation} " in str(error.value)
    assert operation not in ("listing", "reading") or "delete" not in str(error.value).rpartition("; grant")[2]
    assert contents(direct) == before


def creates_object(request: Request) -> bool:
    """Return whether this is the request that creates a small object."""
    return request.method == "POST"


@pytest.mark.parametrize("key", ["new", "there"])
@pytest.mark.parametrize("fault", [Fault.LATE_ERROR, Fault.LOST, Fault.STALLED], ids=lambda f: f.name)
def test_object_of_another_writer_is_not_mistaken_for_our_own(
    key: str,
    fault: Fault,
    google: Google,
    create_stores: Callable[[], tuple[Gcs, Gcs]],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The outcome of the write is unknown, and another writer stores its object under the key before the retry."""
    direct, store = create_stores()
    rival_content = SMALL[::-1]
    pass_on = Google._pass_on
    finished = threading.Event()

    def replaced(proxy: Google, request: bytes) -> bytes:
        answer = pass_on(proxy, request)
        if proxy.faulted and not finished.is_set():
            finished.set()
            direct.put(key, rival_content)
        return answer

    monkeypatch.setattr(Google, "_pass_on", replaced)
    google.inject(1, fault, matching=creates_object)
    assert upload(key, SMALL)(store) == "exists"  # type: ignore[arg-type]  # works with any store
    assert finished.is_set()
    assert direct.get(key) == rival_content


def test_retry_recognizes_its_own_object_after_a_failed_check(
    google: Google, create_stores: Callable[[], tuple[Gcs, Gcs]]
) -> None:
    """The response is lost, and the check for the object fails too. The retry finds the first attempt's object."""
    direct, store = create_stores()
    requests: list[Request] = []

    def first_write_and_its_checks(request: Request) -> bool:
        if request.method == "POST":
            requests.append(request)
        return len(requests) == 1

    google.inject(1, Fault.LOST, persistent=True, matching=first_write_and_its_checks)
    store.put("new", SMALL, if_absent=True)
    assert len(google.faulted) > 2
    assert direct.get("new") == SMALL


def test_abort_deletes_the_upload_session(google: Google, create_stores: Callable[[], tuple[Gcs, Gcs]]) -> None:
    direct, store = create_stores()
    before = contents(direct)
    google.inject(0, Fault.RESET, matching=lambda r: r.method == "DELETE")
    abort_upload(store)  # type: ignore[arg-type]  # works with any store
    assert len(google.seen) == 1
    assert contents(direct) == before


def test_upload_altered_in_transit_is_not_kept(
    google: Google, create_stores: Callable[[], tuple[Gcs, Gcs]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """One bit flips on the way to the store, in the middle of an upload."""
    direct, store = create_stores()
    pass_on = Google._pass_on

    def altered(proxy: Google, request: bytes) -> bytes:
        if len(request) > 5 << 20:
            damaged = bytearray(request)
            damaged[2 << 20] ^= 1
            request = bytes(damaged)
        return pass_on(proxy, request)

    monkeypatch.setattr(Google, "_pass_on", altered)
    with pytest.raises(Unavailable, match="corrupted in transit"):
        upload("new", BIG)(store)  # type: ignore[arg-type]  # works with any store
    assert direct.size("new") is None
