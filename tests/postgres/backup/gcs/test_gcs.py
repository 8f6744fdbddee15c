"""Behaviour specific to Google Cloud Storage: authentication, error reasons and outages.

test_stores.py has the contract of all stores, and test_gcs_faults.py injects a fault at each request.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.servers import gcs as gcs_server
from dev.servers.gcs import GcsServer
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.repository.spec import GcsStore
from matriarch.repository.stores import gcs as stores_gcs
from matriarch.repository.stores.gcs import Gcs
from tests.postgres.backup.gcsbed import Tokens, gcs_spec, gcs_store, token_service


@pytest.fixture(scope="module")
def tls_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GcsServer]:
    with gcs_server.temporary(tmp_path_factory.mktemp("gcstls") / "gcs", tls=True) as server:
        server.make_bucket("backups")
        yield server


@pytest.fixture
def own_server(tmp_path: Path) -> Iterator[GcsServer]:
    """A separate emulator that the test may kill."""
    with gcs_server.temporary(tmp_path / "gcs") as server:
        server.make_bucket("backups")
        yield server


@pytest.fixture
def service() -> Iterator[Tokens]:
    with token_service() as found:
        yield found


def open_over_tls(server: GcsServer, folder: Path) -> Gcs:
    """Open the store over TLS, with the credentials in `folder`."""
    assert server.ca_file is not None
    folder.mkdir(exist_ok=True)
    (folder / "ca.crt").write_bytes(server.ca_file.read_bytes())
    return Gcs(gcs_spec(server, "backups", credentials=str(folder)), outage=2.0)


def error_of_check(store: Gcs) -> MatriarchError:
    with pytest.raises(MatriarchError) as error:
        store.check()
    return error.value


def test_service_account_key_authenticates_with_one_token(
    tls_server: GcsServer, service: Tokens, tmp_path: Path
) -> None:
    service.key_file(tmp_path / "c")
    store = open_over_tls(tls_server, tmp_path / "c")
    store.check()
    store.put("a/b", b"one", if_absent=True)
    upload = store.upload("big", estimate=0)
    upload.write(bytes(20 << 20))
    upload.finish()
    assert (store.get("a/b"), store.size("big")) == (b"one", 20 << 20)
    assert service.issued_scopes == ["https://www.googleapis.com/auth/devstorage.read_write"], "one token is enough"


def test_credential_errors_have_a_reason_and_do_not_quote_the_key(
    tls_server: GcsServer, service: Tokens, tmp_path: Path
) -> None:
    secret = service.key_file(tmp_path / "c", unknown_account=True).read_text()
    error = error_of_check(open_over_tls(tls_server, tmp_path / "c"))
    assert (type(error), error.reason) == (Refused, "CredentialsRefused")
    assert "PRIVATE KEY" not in str(error)

    for text in ("", "no JSON", "[]", '{"type": "service_account"}', secret.replace("BEGIN PRIVATE", "BEGIN PUBLIC")):
        (tmp_path / "c" / "key.json").write_text(text)
        error = error_of_check(open_over_tls(tls_server, tmp_path / "c"))
        assert (type(error), error.reason) == (Refused, "CredentialsRefused"), text[:20]
        assert "key.json" in str(error)
        assert "PRIVATE" not in str(error)
        assert error.__cause__ is None, "the cause might quote the key"

    service.key_file(tmp_path / "c")
    service.unavailable = True
    with pytest.raises(Unavailable) as unavailable:
        open_over_tls(tls_server, tmp_path / "c").get("x")
    assert unavailable.value.reason == "StoreUnavailable"


def test_absent_credentials_are_reported(
    tls_server: GcsServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("GOOGLE_APPLICATION_CREDENTIALS", raising=False)
    monkeypatch.setenv("NO_GCE_CHECK", "true")
    monkeypatch.setenv("CLOUDSDK_CONFIG", str(tmp_path))
    assert error_of_check(Gcs(gcs_spec(tls_server, "backups"))).reason == "CredentialsMissing"


def test_credentials_are_not_sent_without_tls(gcsserver: GcsServer, service: Tokens, tmp_path: Path) -> None:
    service.key_file(tmp_path / "c")
    Gcs(gcs_spec(gcsserver, "backups", credentials=str(tmp_path / "c"))).check()
    assert service.issued_scopes == []


def test_missing_bucket_is_reported_by_name(gcsserver: GcsServer) -> None:
    error = error_of_check(gcs_store(gcsserver, "no-such-bucket"))
    assert (type(error), error.reason) == (Refused, "BucketMissing")
    assert "no-such-bucket" in str(error)


def test_untrusted_certificate_is_refused(tls_server: GcsServer, service: Tokens, tmp_path: Path) -> None:
    service.key_file(tmp_path / "c")
    error = error_of_check(Gcs(gcs_spec(tls_server, "backups", credentials=str(tmp_path / "c"))))
    assert isinstance(error, Refused)
    assert "not trusted" in str(error)


def test_invalid_endpoint_is_refused() -> None:
    for endpoint in ("http://", "nonsense", "localhost:4443", "ftp://x"):
        error = error_of_check(Gcs(GcsStore(bucket="backups", endpoint=endpoint, credentials="")))
        assert (type(error), error.reason) == (Refused, "StoreRefused")


def test_read_resumes_after_an_outage(own_server: GcsServer) -> None:
    store = gcs_store(own_server, "backups")
    data = bytes(range(256)) * (1 << 18)  # 64 MiB: more than the sockets hold
    upload = store.upload("big", estimate=0)
    upload.write(data)
    upload.finish()
    with store.read("big") as pieces:
        first = next(pieces)
        own_server.stop()
        threading.Timer(2.0, own_server.start).start()
        assert first + b"".join(pieces) == data


def test_an_object_that_changes_under_the_reader_is_noticed(own_server: GcsServer) -> None:
    store = gcs_store(own_server, "backups")
    store.put("big", bytes(40 << 20))
    with store.read("big") as pieces:
        next(pieces)
        own_server.stop()
        own_server.start()
        store.put("big", b"\1" * (40 << 20))
        with pytest.raises(Corrupt, match="was replaced while it was being read"):
            b"".join(pieces)


def test_lost_upload_session_is_a_retryable_error(own_server: GcsServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """The emulator loses its upload sessions when it restarts. The failed upload leaves no object."""
    monkeypatch.setattr(stores_gcs, "PART", 5 << 20)
    store = gcs_store(own_server, "backups")
    upload = store.upload("big", estimate=0)
    upload.write(bytes(12 << 20))
    own_server.stop()
    own_server.start()

    def finish_upload() -> None:
        upload.write(bytes(12 << 20))
        upload.finish()

    with pytest.raises(Unavailable, match="upload session no longer exists"):
        finish_upload()
    upload.abort()
    assert list(store.list("")) == []


def test_upload_fails_during_a_lasting_outage(own_server: GcsServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores_gcs, "PART", 5 << 20)
    monkeypatch.setattr("matriarch.repository.stores.remote.OUTAGE", 3.0)
    store = gcs_store(own_server, "backups")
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


def test_stop_cancels_a_call_to_an_unavailable_store(own_server: GcsServer) -> None:
    stop = StopFlag()
    store = Gcs(gcs_spec(own_server, "backups"), stop)
    own_server.stop()
    threading.Timer(1.0, stop.set).start()
    began = time.monotonic()
    with pytest.raises(Unavailable) as error:
        store.get("x")
    assert error.value.reason == "Cancelled"
    assert time.monotonic() - began < 60


def test_other_stores_do_not_import_the_google_libraries() -> None:
    program = """
import sys
from matriarch.backup import job
from matriarch.backup.postgresql import job_handlers
from matriarch.repository.spec import LocalStore, S3Store, StoreSpec
from matriarch.repository.stores.factory import open_store
open_store(StoreSpec(s3=S3Store(bucket="b", endpoint="http://127.0.0.1:1", credentials=""))).client
open_store(StoreSpec(local=LocalStore(path="/x")))
loaded = [m for m in sys.modules if m.startswith(("google", "requests", "matriarch.repository.stores.gcs"))]
print([m for m in loaded if not m.startswith("google_crc32c")])  # a small library, which checks PostgreSQL's own files
"""
    result = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        check=True,
        env={"PYTHONPATH": "operator", "PATH": "/usr/bin", "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"},
    )
    assert result.stdout.strip() == "[]"
