"""The store contract, including conditional writes and errors, on S3, the GCS and Azure emulators, and a folder."""

from __future__ import annotations

import threading
import time
from pathlib import Path

import pytest

from dev.servers import s3 as s3_server
from dev.servers.s3 import S3Server
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.repository import ownership
from matriarch.repository.completion import discard
from matriarch.repository.spec import LocalStore, S3Store
from matriarch.repository.stores import gcs as stores_gcs
from matriarch.repository.stores import s3 as stores_s3
from matriarch.repository.stores.azure_blob import AzureBlob
from matriarch.repository.stores.base import ObjectExists, Store, try_reading
from matriarch.repository.stores.gcs import Gcs
from matriarch.repository.stores.local import LocalDirectory
from matriarch.repository.stores.s3 import S3
from tests.postgres.backup.azurebed import azure_store
from tests.postgres.backup.bed import local_store, s3_spec, s3_store
from tests.postgres.backup.gcsbed import gcs_store


@pytest.fixture(params=["s3", "local", "gcs", "azure", "s3 over TLS"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Store:
    if request.param == "local":
        return local_store(tmp_path / "store")
    if request.param == "azure":
        return azure_store(request.getfixturevalue("azure_server"), tmp_path / "credentials", f"{tmp_path.name}/deep")
    if request.param == "gcs":
        return gcs_store(request.getfixturevalue("gcsserver"), "backups", f"{tmp_path.name}/deep")
    if request.param == "s3":
        s3server: S3Server = request.getfixturevalue("s3server")
        return s3_store(s3server, "backups", tmp_path / "credentials", prefix=f"{tmp_path.name}/deep")
    server: S3Server = request.getfixturevalue("tls_server")
    found = s3_spec(server, "backups", tmp_path / "credentials", prefix=tmp_path.name)
    assert server.ca_file is not None
    (tmp_path / "credentials" / "ca.crt").write_bytes(server.ca_file.read_bytes())
    return S3(found)


@pytest.fixture(scope="module")
def tls_server(tmp_path_factory: pytest.TempPathFactory):  # type: ignore[no-untyped-def]  # a generator of a server
    with s3_server.temporary(tmp_path_factory.mktemp("s3tls") / "s3", tls=True) as server:
        server.make_bucket("backups")
        yield server


def test_small_objects_can_be_written_listed_and_deleted(store: Store) -> None:
    store.check()
    assert store.get("a/b") is None
    assert store.size("a/b") is None
    store.put("a/b", b"one")
    store.put("a/b", b"two")
    assert (store.get("a/b"), store.size("a/b")) == (b"two", 3)
    with pytest.raises(ObjectExists):
        store.put("a/b", b"three", if_absent=True)
    store.put("a/c:d", b"", if_absent=True)
    store.put("ab/x", b"not below a")
    assert [e.key for e in store.list("a")] == ["a/b", "a/c:d"]
    assert abs((store.now() - next(iter(store.list("a"))).modified).total_seconds()) < 60
    store.delete("a/b")
    store.delete("a/b")
    assert [e.key for e in store.list("a")] == ["a/c:d"]
    with pytest.raises(Corrupt) as error, store.read("a/b") as pieces:
        next(pieces)
    assert error.value.reason == "ObjectMissing"


@pytest.mark.parametrize("size", [0, 1, (5 << 20) - 1, 5 << 20, (17 << 20) + 3])
def test_upload_of_any_size_is_atomic_and_never_overwrites(
    store: Store, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stores_s3, "PART", 5 << 20)
    monkeypatch.setattr(stores_gcs, "PART", 5 << 20)
    data = bytes(range(251)) * (size // 251 + 1)
    data = data[:size]
    upload = store.upload("big", estimate=0)
    for start in range(0, size, 700_001):
        upload.write(data[start : start + 700_001])
    assert store.size("big") is None  # the object is invisible until the upload finishes
    upload.finish()
    upload.abort()  # has no effect after finish()
    assert store.size("big") == size
    with store.read("big") as pieces:
        assert b"".join(pieces) == data
    second = store.upload("big", estimate=0)
    second.write(b"x" * size)
    with pytest.raises(ObjectExists):
        second.finish()
    second.abort()
    with store.read("big") as pieces:
        assert b"".join(pieces) == data
    assert list(store.unfinished()) == []


def test_trying_to_read_finds_a_missing_object(store: Store) -> None:
    store.put("there", b"content")
    try_reading(store, "there")
    with pytest.raises(Corrupt):
        try_reading(store, "nowhere")


def test_an_aborted_upload_leaves_nothing(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores_s3, "PART", 5 << 20)
    monkeypatch.setattr(stores_gcs, "PART", 5 << 20)
    upload = store.upload("big", estimate=0)
    upload.write(bytes(11 << 20))
    upload.abort()
    assert store.size("big") is None
    assert list(store.unfinished()) == []


def test_unfinished_uploads_are_found_and_discarded(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores_s3, "PART", 5 << 20)
    upload = store.upload("logical/big:1", estimate=0)
    upload.write(bytes(11 << 20))
    if isinstance(store, Gcs | AzureBlob):  # these stores do not list unfinished uploads
        assert list(store.unfinished()) == []
        assert list(store.list("")) == []
        upload.abort()
        return
    (found,) = store.unfinished()
    assert found.key == "logical/big:1"
    store.discard(found)
    store.discard(found)
    assert list(store.unfinished()) == []


def error_of_check(store: Store) -> MatriarchError:
    with pytest.raises(MatriarchError) as error:
        store.check()
    return error.value


def test_bad_bucket_or_credentials_are_reported_with_a_reason(s3server: S3Server, tmp_path: Path) -> None:
    good = s3_spec(s3server, "backups", tmp_path / "c")
    assert error_of_check(s3_store(s3server, "no-such-bucket", tmp_path / "c")).reason == "BucketMissing"
    (tmp_path / "c" / "secret-key").write_text("wrong")
    error = error_of_check(S3(good))
    assert (type(error), error.reason) == (Refused, "CredentialsRefused")
    assert "wrong" not in str(error)
    (tmp_path / "c" / "access-key").write_text("nobody")
    assert error_of_check(S3(good)).reason == "CredentialsRefused"
    assert error_of_check(LocalDirectory(LocalStore(path=str(tmp_path / "nowhere")))).reason == "BucketMissing"


def test_absent_credentials_are_reported(s3server: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("HOME", str(tmp_path))
    store = S3(S3Store(bucket="backups", endpoint=s3server.endpoint, credentials=""))
    assert error_of_check(store).reason == "CredentialsMissing"


def test_untrusted_certificate_is_refused(tls_server: S3Server, tmp_path: Path) -> None:
    error = error_of_check(s3_store(tls_server, "backups", tmp_path / "c"))
    assert isinstance(error, Refused)
    assert "not trusted" in str(error)


@pytest.fixture
def own_server(tmp_path: Path):  # type: ignore[no-untyped-def]  # a generator of a server
    """A separate S3 server that the test may kill."""
    with s3_server.temporary(tmp_path / "s3") as server:
        server.make_bucket("backups")
        yield server


def test_upload_resumes_after_a_server_restart(
    own_server: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stores_s3, "PART", 5 << 20)
    store = s3_store(own_server, "backups", tmp_path / "c")
    data = bytes(range(256)) * (1 << 17)  # 32 MiB
    upload = store.upload("big", estimate=0)
    upload.write(data[: 12 << 20])
    own_server.stop()
    threading.Timer(3.0, own_server.start).start()
    upload.write(data[12 << 20 :])
    upload.finish()
    with store.read("big") as pieces:
        assert b"".join(pieces) == data


def test_read_resumes_after_an_outage(own_server: S3Server, tmp_path: Path) -> None:
    store = s3_store(own_server, "backups", tmp_path / "c")
    data = bytes(range(256)) * (1 << 18)  # 64 MiB: more than the sockets hold
    upload = store.upload("big", estimate=0)
    upload.write(data)
    upload.finish()
    with store.read("big") as pieces:
        first = next(pieces)
        own_server.stop()
        threading.Timer(2.0, own_server.start).start()
        assert first + b"".join(pieces) == data


def test_an_object_that_changes_under_the_reader_is_noticed(own_server: S3Server, tmp_path: Path) -> None:
    store = s3_store(own_server, "backups", tmp_path / "c")
    store.put("big", bytes(40 << 20))
    with store.read("big") as pieces:
        next(pieces)
        own_server.stop()
        own_server.start()
        store.put("big", b"\1" * (40 << 20))
        with pytest.raises(Corrupt, match="was replaced while it was being read"):
            b"".join(pieces)


def test_upload_fails_during_a_lasting_outage(
    own_server: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stores_s3, "PART", 5 << 20)
    monkeypatch.setattr("matriarch.repository.stores.remote.OUTAGE", 3.0)
    store = s3_store(own_server, "backups", tmp_path / "c")
    upload = store.upload("big", estimate=0)
    upload.write(bytes(12 << 20))
    own_server.stop()

    def finish_upload() -> None:
        for _ in range(10):
            upload.write(bytes(5 << 20))
        upload.finish()

    with pytest.raises(Unavailable) as error:
        finish_upload()
    assert error.value.reason == "StoreUnavailable"
    upload.abort()


def test_stop_cancels_a_call_to_an_unavailable_store(own_server: S3Server, tmp_path: Path) -> None:
    stop = StopFlag()
    store = S3(s3_spec(own_server, "backups", tmp_path / "c"), stop)
    own_server.stop()
    threading.Timer(1.0, stop.set).start()
    began = time.monotonic()
    with pytest.raises(Unavailable) as error:
        store.get("x")
    assert error.value.reason == "Cancelled"
    assert time.monotonic() - began < 60


def test_a_stopped_backup_can_delete_what_it_has_stored(s3server: S3Server, tmp_path: Path) -> None:
    stop = StopFlag()
    store = S3(s3_spec(s3server, "backups", tmp_path / "c", prefix=tmp_path.name), stop)
    store.put("physical/stopped/000000.pack.zst", b"x")
    stop.set()
    discard(store, "stopped", "physical/stopped")
    assert list(store.list("physical")) == []


def test_only_one_concurrent_claim_of_a_prefix_succeeds(store: Store) -> None:
    outcomes: list[str] = []

    def claim(system: str) -> None:
        try:
            ownership.claim(store, None, system, "now")
            outcomes.append("owner")
        except Refused as error:
            outcomes.append(error.reason)

    threads = [threading.Thread(target=claim, args=(str(i),)) for i in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(outcomes) == ["PrefixOwnedByAnother"] * 3 + ["owner"]


def test_files_that_a_desktop_left_are_not_listed(store):
    for name in (".DS_Store", "._0000000001-a.json", "Thumbs.db", "@eaDir/0000000001-a.json", "0000000001-a.json"):
        store.put(f"manifests/{name}", b"x")
    assert [entry.key for entry in store.list("manifests")] == ["manifests/0000000001-a.json"]
