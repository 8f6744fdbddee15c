"""Each store call on a real S3 server, with each fault at each of its requests.

A run without faults is the reference. A transient fault must give the same result and the same objects. A lasting
fault must be reported, and a denial must be reported without a retry.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from dev.servers import s3 as s3_server
from dev.servers.s3 import S3Server
from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.stores import s3
from matriarch.repository.stores.s3 import S3
from tests.postgres.backup import faultproxy
from tests.postgres.backup.bed import s3_spec
from tests.postgres.backup.faultbed import FastRetries, ProxiedPrefix, count_requests, fault_rounds, proxy
from tests.postgres.backup.faultproxy import TRANSIENT, Fault, FaultProxy
from tests.postgres.backup.repository.store_calls import (
    BIG,
    CALLS,
    SMALL,
    abort_upload,
    completes_upload,
    creates_object,
    upload,
)

__all__ = ["proxy"]


@pytest.fixture(scope="module")
def origin(s3server: S3Server, tmp_path_factory: pytest.TempPathFactory) -> ProxiedPrefix:
    folder = tmp_path_factory.mktemp("calls")
    with faultproxy.in_front_of(s3server) as unused:
        found = ProxiedPrefix(unused, s3server, folder, folder.name)
    found.direct.put("there", SMALL)
    found.direct.put("big", BIG[: 3 << 20])
    return found


@pytest.fixture
def fresh(
    origin: ProxiedPrefix, proxy: FaultProxy, s3server: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[[], ProxiedPrefix]:
    """Each call copies `origin` to a new prefix."""
    monkeypatch.setattr(s3, "PART", 5 << 20)
    prefixes: list[ProxiedPrefix] = []

    def make() -> ProxiedPrefix:
        prefixes.append(origin.copied(f"{tmp_path.name}-{len(prefixes)}"))
        prefixes[-1].proxy = proxy
        return prefixes[-1]

    return make


def contents(place: ProxiedPrefix) -> dict[str, bytes]:
    found = {}
    for key in place.content():
        with place.direct.read(key) as pieces:
            found[key] = b"".join(pieces)
    return found


@pytest.mark.parametrize("name", CALLS)
def test_transient_fault_changes_no_result(name: str, fresh: Callable[[], ProxiedPrefix]) -> None:
    call = CALLS[name]
    place = fresh()
    expected: list[Any] = []
    requests = count_requests(place, lambda: expected.append(call(place.proxied())))
    objects = contents(place)
    assert requests >= 1
    for at, fault in fault_rounds(requests, TRANSIENT):
        place = fresh()
        place.proxy.inject(at, fault)
        outcome = call(place.proxied())
        assert len(place.proxy.faulted) == 1, (at, fault)
        place.proxy.clear_faults()
        assert outcome == expected[0], (at, fault, place.proxy.faulted)
        assert contents(place) == objects, (at, fault)


@pytest.mark.parametrize("name", CALLS)
def test_denial_is_reported(name: str, fresh: Callable[[], ProxiedPrefix]) -> None:
    call = CALLS[name]
    place = fresh()
    before = contents(place)
    requests = count_requests(place, lambda: call(place.proxied()))
    for at, fault in fault_rounds(requests, (Fault.DENIED,)):
        place = fresh()
        place.proxy.inject(at, fault)
        if name == "upload in parts, taken" and at == requests:  # the abort, which is left to the sweeper
            assert call(place.proxied()) == "exists"
        else:
            with pytest.raises(Refused) as error:
                call(place.proxied())
            assert error.value.reason == "CredentialsRefused"
        assert len(place.proxy.faulted) == 1
        assert contents(place) == before, at


@pytest.mark.parametrize("fault", [*TRANSIENT], ids=lambda f: f.name)
@pytest.mark.parametrize("name", ["get", "put if absent", "upload in parts", "read", "list", "delete"])
def test_lasting_outage_is_reported(name: str, fault: Fault, fresh: Callable[[], ProxiedPrefix]) -> None:
    if fault is Fault.CUT_HEAD and name in ("put if absent", "delete"):
        pytest.skip("the status line alone confirms this call, so a response truncated after it is not a fault")
    place = fresh()
    place.proxy.inject(1, fault, persistent=True)
    with pytest.raises(Unavailable) as error:
        CALLS[name](place.proxied())
    assert error.value.reason == "StoreUnavailable"
    assert place.direct.address in str(error.value)
    assert len(place.proxy.faulted) > 1  # it was tried again


@pytest.mark.parametrize("fault", [f for f in Fault if f is not Fault.STALLED], ids=lambda f: f.name)
def test_aborting_an_upload_never_fails(fault: Fault, fresh: Callable[[], ProxiedPrefix]) -> None:
    place = fresh()
    place.proxy.inject(1, fault, persistent=True, matching=lambda r: r.method == "DELETE")
    abort_upload(place.proxied())
    assert place.proxy.faulted
    assert place.direct.size("new") is None
    place.proxy.inject(1, fault, matching=lambda r: r.method == "DELETE")
    for unfinished in place.direct.unfinished():
        if fault is Fault.DENIED:
            with pytest.raises(Refused):
                place.proxied().discard(unfinished)
        place.proxied().discard(unfinished)
    assert list(place.direct.unfinished()) == []


def test_error_in_a_200_response_to_a_completion_is_detected(fresh: Callable[[], ProxiedPrefix]) -> None:
    place = fresh()
    place.proxy.inject(1, Fault.ERROR_IN_200, matching=completes_upload)
    assert upload("new", BIG)(place.proxied()) == "done"
    assert (len(place.proxy.faulted), contents(place)["new"]) == (1, BIG)
    place.proxy.inject(1, Fault.ERROR_IN_200, persistent=True, matching=completes_upload)
    with pytest.raises(Unavailable):
        upload("other", BIG)(place.proxied())
    assert "other" not in contents(place)


# The protocol makes completion idempotent: a server may report success even if the object was replaced since.
@pytest.mark.parametrize(
    ("data", "key"),
    [(SMALL, "new"), (SMALL, "there"), (BIG, "there")],
    ids=["one request", "one request, taken", "in parts, taken"],
)
@pytest.mark.parametrize("fault", [Fault.LATE_ERROR, Fault.LOST, Fault.STALLED], ids=lambda f: f.name)
def test_object_of_another_writer_is_not_mistaken_for_our_own(
    data: bytes, key: str, fault: Fault, fresh: Callable[[], ProxiedPrefix], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The outcome of the write is unknown, and another writer stores its object under the key before the retry."""
    place = fresh()
    other = data[::-1]  # of the same size
    pass_on = FaultProxy._pass_on
    finished = threading.Event()

    def replaced(proxy: FaultProxy, request: bytes) -> bytes:
        answer = pass_on(proxy, request)
        if proxy.faulted and not finished.is_set():
            finished.set()
            place.direct.put(key, other)
        return answer

    monkeypatch.setattr(FaultProxy, "_pass_on", replaced)
    store = place.proxied()
    assert store.refuses_overwrite("there", SMALL)  # The store now leaves the check to the server.
    place.proxy.inject(1, fault, matching=creates_object)
    assert upload(key, data)(store) == "exists"
    assert finished.is_set()
    assert contents(place)[key] == other


@pytest.fixture(scope="module")
def tls_server(tmp_path_factory: pytest.TempPathFactory):  # type: ignore[no-untyped-def]  # a generator of a server
    with s3_server.temporary(tmp_path_factory.mktemp("s3tls") / "s3", tls=True) as server:
        server.make_bucket("backups")
        yield server


@pytest.mark.parametrize("fault", TRANSIENT, ids=lambda f: f.name)
def test_tls_requests_are_retried_after_a_fault(
    fault: Fault, tls_server: S3Server, proxy: FaultProxy, tmp_path: Path
) -> None:
    with faultproxy.in_front_of(tls_server) as secured:
        spec = s3_spec(secured.server, "backups", tmp_path / "credentials", prefix=tmp_path.name)
        assert tls_server.ca_file is not None
        (tmp_path / "credentials" / "ca.crt").write_bytes(tls_server.ca_file.read_bytes())
        store = S3(spec, FastRetries())  # the default outage limit, as the first call also creates the client
        secured.inject(1, fault, matching=creates_object)
        store.put("new", SMALL, if_absent=True)
        assert len(secured.faulted) == 1
        secured.inject(1, fault)
        assert store.get("new") == SMALL
        assert len(secured.faulted) == 1
