"""Each call of the Azure store on Azurite, with each fault at each of its requests."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dev.servers.azurite import AzuriteServer
from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.stores import azure_blob, azure_client
from matriarch.repository.stores.azure_blob import AzureBlob
from matriarch.repository.stores.base import ObjectExists
from tests.postgres.backup import faultproxy
from tests.postgres.backup.azurebed import azure_spec, azure_store
from tests.postgres.backup.faultbed import FastRetries, fault_rounds
from tests.postgres.backup.faultproxy import TRANSIENT, Fault, FaultProxy
from tests.postgres.backup.repository import store_calls as shared

RANGE = 1 << 10  # bytes per block and per download, so that small objects need several requests
LARGE = bytes(range(251)) * 10
CALLS: dict[str, Callable[[Any], Any]] = {
    **{name: call for name, call in shared.CALLS.items() if name != "unfinished"},
    "get in ranges": lambda store: store.get("big"),
    "upload in parts": shared.upload("new", LARGE),
    "upload in parts, taken": shared.upload("there", LARGE),
}
Stores = Callable[[], tuple[AzureBlob, AzureBlob]]


@pytest.fixture
def proxy(azure_server: AzuriteServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultProxy]:
    monkeypatch.setattr(azure_client, "READ_TIMEOUT", 1.0)
    for name in ("PIECE", "RANGE", "MAX_RANGE", "PART"):
        monkeypatch.setattr(azure_blob, name, RANGE)
    with faultproxy.in_front_of(azure_server) as found:
        yield found


@pytest.fixture
def stores(proxy: FaultProxy, azure_server: AzuriteServer, tmp_path: Path) -> Stores:
    """Each call fills a new prefix, and returns one store that reaches it directly and one through the proxy."""
    numbers = itertools.count()

    def make() -> tuple[AzureBlob, AzureBlob]:
        prefix = f"{tmp_path.name}-{next(numbers)}"
        proxy.clear_faults()
        direct = azure_store(azure_server, tmp_path / "c", prefix)
        direct.put("there", shared.SMALL)
        direct.put("big", LARGE)
        return direct, AzureBlob(azure_spec(proxy.server, tmp_path / "c", prefix), FastRetries(), outage=5.0)

    return make


def contents(store: AzureBlob) -> dict[str, bytes | None]:
    return {entry.key: store.get(entry.key) for entry in store.list("")}


@pytest.mark.parametrize("name", CALLS)
def test_a_transient_fault_changes_no_result(name: str, proxy: FaultProxy, stores: Stores) -> None:
    direct, store = stores()
    expected = CALLS[name](store), contents(direct)
    assert proxy.seen
    for at, fault in fault_rounds(len(proxy.seen), TRANSIENT):
        direct, store = stores()
        proxy.inject(at, fault)
        assert (CALLS[name](store), contents(direct)) == expected, (at, fault)
        assert len(proxy.faulted) == 1, (at, fault)


@pytest.mark.parametrize("name", ["get nothing", "size of nothing", "put if absent", "upload in parts", "list"])
@pytest.mark.parametrize("fault", [Fault.SLOW_DOWN, Fault.NOWHERE, Fault.CUT_HEAD], ids=lambda fault: fault.name)
def test_a_lasting_outage_is_reported(name: str, fault: Fault, proxy: FaultProxy, stores: Stores) -> None:
    _, store = stores()
    proxy.inject(1, fault, persistent=True)
    with pytest.raises(Unavailable) as error:
        CALLS[name](store)
    assert error.value.reason == "StoreUnavailable"
    assert len(proxy.faulted) > 1


@pytest.mark.parametrize("name", shared.DENIED_OPERATIONS)
def test_a_denial_is_not_retried(name: str, proxy: FaultProxy, stores: Stores) -> None:
    direct, store = stores()
    before = contents(direct)
    proxy.inject(1, Fault.DENIED)
    with pytest.raises(Refused) as error:
        CALLS[name](store)
    assert (error.value.reason, len(proxy.seen)) == ("CredentialsRefused", 1)
    operation = shared.DENIED_OPERATIONS[name]
    assert f"denied for {operation} " in str(error.value)
    assert operation not in ("listing", "reading") or "delete" not in str(error.value).rpartition("; grant")[2]
    assert contents(direct) == before


def test_an_equal_object_of_another_writer_is_not_taken_for_our_own(proxy: FaultProxy, stores: Stores) -> None:
    _, store = stores()
    proxy.inject(1, Fault.LOST)
    with pytest.raises(ObjectExists):
        store.put("there", shared.SMALL, if_absent=True)


@pytest.mark.parametrize(("name", "at"), [("put", 1), ("upload in parts", 1), ("get", 1), ("read", 1), ("read", 3)])
def test_data_corrupted_in_transit_is_sent_again(
    name: str, at: int, proxy: FaultProxy, stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    direct, store = stores()
    expected = CALLS[name](store), contents(direct)
    direct, store = stores()
    pass_on = proxy._pass_on
    numbers = itertools.count(1)

    def flip(message: bytes) -> bytes:
        return message[:-1] + bytes([message[-1] ^ 1])

    def corrupt_one(request: bytes) -> bytes:
        if next(numbers) != at:
            return pass_on(request)
        return pass_on(flip(request)) if request.startswith(b"PUT") else flip(pass_on(request))

    monkeypatch.setattr(proxy, "_pass_on", corrupt_one)
    assert (CALLS[name](store), contents(direct)) == expected
