"""The Azure store on Azurite: credentials, listings, concurrent writers, and secrets in errors and logs."""

from __future__ import annotations

import base64
import http.server
import json
import logging
import ssl
import threading
import time
import traceback
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from urllib.parse import parse_qs, quote

import pytest

from dev.machine.ports import free_port
from dev.servers import azurite
from dev.servers.azurite import AzuriteServer
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.repository.spec import AzureStore
from matriarch.repository.stores import azure_blob
from matriarch.repository.stores.azure_blob import AzureBlob
from matriarch.repository.stores.azure_credentials import CREDENTIAL_FILE, VARIABLES
from matriarch.repository.stores.base import ObjectExists
from tests.postgres.backup.azurebed import azure_spec, azure_store

WRONG_KEY = base64.b64encode(bytes(64)).decode()


@pytest.fixture(autouse=True)
def no_ambient_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (*VARIABLES, "AZURE_FEDERATED_TOKEN_FILE"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture(scope="module")
def tls_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AzuriteServer]:
    with azurite.temporary(tmp_path_factory.mktemp("azurite-tls") / "azurite", tls=True) as server:
        server.make_container("backups")
        yield server


def use_every_call(store: AzureBlob) -> None:
    store.check()
    store.put("small", b"one", if_absent=True)
    upload = store.upload("large", estimate=0, part=4)
    upload.write(b"0123456789")
    upload.finish()
    store.delete("small")
    assert [(entry.key, entry.size) for entry in store.list("")] == [("large", 10)]
    assert (store.get("small"), store.get("large")) == (None, b"0123456789")


def error_of_check(spec: AzureStore) -> Refused:
    with pytest.raises(Refused) as error:
        AzureBlob(spec).check()
    return error.value


@pytest.mark.parametrize("kind", ["key", "sas", "connection string", "connection string with sas"])
def test_each_kind_of_credential(kind: str, tls_server: AzuriteServer, tmp_path: Path) -> None:
    token = tls_server.sas_token("backups")
    credential = {
        "key": f"{tls_server.key}\n",
        "sas": f"?{token}",
        "connection string": tls_server.connection_string,
        "connection string with sas": f"BlobEndpoint={tls_server.account_url}/;SharedAccessSignature={token}",
    }[kind]
    use_every_call(azure_store(tls_server, tmp_path / "c", tmp_path.name, credential))


def test_bad_settings_are_refused_with_a_reason(tls_server: AzuriteServer, tmp_path: Path) -> None:
    def spec(credential: str | None = None) -> AzureStore:
        return azure_spec(tls_server, tmp_path / "c", "p", credential)

    assert error_of_check(replace(spec(), container="missing")).reason == "BucketMissing"
    for credential in (
        WRONG_KEY,
        "fill-in",
        tls_server.sas_token("backups", lifetime=timedelta(hours=-1)),
        tls_server.sas_token("backups", permissions="w"),
        tls_server.connection_string.replace(f":{tls_server.port}", f":{free_port('127.0.0.1')}"),
    ):
        assert error_of_check(spec(credential)).reason == "CredentialsRefused"
    assert error_of_check(replace(spec(), credentials="")).reason == "CredentialsMissing"
    untrusted = spec()
    (tmp_path / "c" / "ca.crt").unlink()
    assert error_of_check(untrusted).reason == "StoreRefused"


def test_a_missing_container_is_not_a_missing_object(azure_server: AzuriteServer, tmp_path: Path) -> None:
    store = AzureBlob(replace(azure_spec(azure_server, tmp_path / "c", "p"), container="missing"))
    for call in (store.get, store.size, store.delete):
        with pytest.raises(Refused) as error:
            call("key")
        assert error.value.reason == "BucketMissing"


def test_a_replaced_credential_is_used_after_a_refusal(azure_server: AzuriteServer, tmp_path: Path) -> None:
    store = azure_store(azure_server, tmp_path / "c", tmp_path.name, WRONG_KEY)
    with pytest.raises(Refused):
        store.check()
    (tmp_path / "c" / CREDENTIAL_FILE).write_text(azure_server.key)
    use_every_call(store)


@pytest.mark.parametrize("failure", ["no server", "untrusted", "denied"])
def test_a_sas_token_is_in_no_error_or_log(
    failure: str, tls_server: AzuriteServer, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    token = tls_server.sas_token("backups", permissions="r")
    server = replace(tls_server, port=free_port("127.0.0.1")) if failure == "no server" else tls_server
    store = AzureBlob(azure_spec(server, tmp_path / "c", "p", token), outage=0)
    if failure == "untrusted":
        (tmp_path / "c" / "ca.crt").unlink()
    with pytest.raises(MatriarchError) as error:
        store.put("key", b"data")
    assert "urllib3" in caplog.text
    output = caplog.text + "".join(traceback.format_exception(error.value))
    (signature,) = parse_qs(token)["sig"]
    for form in (signature, quote(signature), quote(signature, safe="")):
        assert form not in output


def test_listing_in_pages_and_after_a_key(
    azure_server: AzuriteServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(azure_blob, "_PAGE_SIZE", 2)
    store = azure_store(azure_server, tmp_path / "c", tmp_path.name)
    keys = ["a/1", "a/2 %41+é", "a/3", "a/4/x", "a/5"]
    for key in (*keys, "b/1"):
        store.put(key, key.encode())
    store.blob("a/4").upload_blob(b"", metadata={"hdi_isfolder": "true"})
    assert [store.get(entry.key) for entry in store.list("a")] == [key.encode() for key in keys]
    for after, expected in (("a/1", keys[1:]), ("a/30", keys[3:]), ("0", keys), ("b", [])):
        assert [entry.key for entry in store.list("a", after=after)] == expected


def test_of_two_interleaved_uploads_the_first_commit_wins(azure_server: AzuriteServer, tmp_path: Path) -> None:
    store = azure_store(azure_server, tmp_path / "c", tmp_path.name)
    winner, loser = (store.upload("key", estimate=0, part=4) for _ in range(2))
    for _ in range(3):
        winner.write(b"wwwww")
        loser.write(b"lllll")
    winner.finish()
    with pytest.raises(ObjectExists):
        loser.finish()
    loser.abort()
    assert store.get("key") == b"w" * 15


def test_an_upload_whose_blocks_were_discarded_fails(azure_server: AzuriteServer, tmp_path: Path) -> None:
    store = azure_store(azure_server, tmp_path / "c", tmp_path.name)
    upload = store.upload("key", estimate=0, part=4)
    upload.write(bytes(13))
    store.blob("key").commit_block_list([])
    store.delete("key")
    with pytest.raises(Unavailable):
        upload.finish()
    assert store.size("key") is None


@pytest.mark.parametrize("size", [1, 5 << 20])
def test_an_object_replaced_during_a_read(size: int, azure_server: AzuriteServer, tmp_path: Path) -> None:
    store = azure_store(azure_server, tmp_path / "c", tmp_path.name)
    store.put("key", bytes(5 << 20))
    with store.read("key") as pieces:
        next(pieces)
        store.put("key", b"\1" * size)
        with pytest.raises(Corrupt) as error:
            b"".join(pieces)
    assert error.value.reason == "ObjectCorrupt"


def test_a_stop_ends_the_retries(azure_server: AzuriteServer, tmp_path: Path) -> None:
    stop = StopFlag()
    store = AzureBlob(azure_spec(replace(azure_server, port=free_port("127.0.0.1")), tmp_path / "c", "p"), stop)
    threading.Timer(0.5, stop.set).start()
    with pytest.raises(Unavailable) as error:
        store.get("key")
    assert error.value.reason == "Cancelled"


class TokenService(http.server.BaseHTTPRequestHandler):
    """A stand-in for Microsoft Entra ID that exchanges one ServiceAccount token. Azurite checks no signature."""

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        now = int(time.time())
        claims = {"aud": "https://storage.azure.com", "iss": "https://sts.windows.net/tenant/"}
        parts = ({"alg": "HS256", "typ": "JWT"}, {**claims, "iat": now - 60, "nbf": now - 60, "exp": now + 3600}, {})
        token = ".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts)
        status = 200
        answer = {"access_token": token, "expires_in": 3600, "token_type": "Bearer"}
        if form["client_assertion"] != ["trusted"]:
            status = 400
            answer = {"error": "invalid_request", "error_description": "AADSTS70021: no match"}
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def test_workload_identity(tls_server: AzuriteServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pki = Path(tls_server.folder) / "pki"
    token_file = tmp_path / "token"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pki / "server.crt", pki / "server.key")
    spec = replace(azure_spec(tls_server, tmp_path / "c", tmp_path.name), credentials="")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), TokenService) as service:
        service.socket = context.wrap_socket(service.socket, server_side=True)
        monkeypatch.setenv("AZURE_AUTHORITY_HOST", f"https://127.0.0.1:{service.server_address[1]}")
        monkeypatch.setenv("AZURE_CLIENT_ID", "client")
        monkeypatch.setenv("AZURE_TENANT_ID", "tenant")
        monkeypatch.setenv("AZURE_FEDERATED_TOKEN_FILE", str(token_file))
        monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tls_server.ca_file))
        threading.Thread(target=service.serve_forever, args=(0.05,)).start()
        try:
            token_file.write_text("untrusted")
            assert error_of_check(spec).reason == "CredentialsRefused"
            token_file.write_text("trusted")
            use_every_call(AzureBlob(spec))
        finally:
            service.shutdown()
