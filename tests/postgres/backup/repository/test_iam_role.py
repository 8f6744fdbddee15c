"""Without static keys, boto3 fetches an IAM role's credentials, as in an EKS Pod, and the S3 server accepts them."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.backup.postgresql.wal_archive.main import open_wal_repository
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.repository.spec import ClusterIdentity, S3Store, StoreSpec
from matriarch.repository.stores.credentials import SecretEntry
from matriarch.repository.stores.s3 import S3


@pytest.fixture(autouse=True)
def no_keys(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture
def received_tokens(s3server: S3Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[list[str]]:
    """Serve role credentials that expire after a minute, and record the token of each request."""
    tokens: list[str] = []

    class Agent(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            tokens.append(self.headers["Authorization"])
            keys = {
                "AccessKeyId": s3server.access_key,
                "SecretAccessKey": s3server.secret_key,
                "Token": "",  # the S3 server does not support session tokens
                "Expiration": f"{datetime.now(UTC) + timedelta(minutes=1):%Y-%m-%dT%H:%M:%SZ}",
            }
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(keys).encode())

        def log_message(self, *_: object) -> None:
            pass

    (tmp_path / "token").write_text("of-the-pod")
    with HTTPServer(("127.0.0.1", 0), Agent) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        monkeypatch.setenv(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI", f"http://127.0.0.1:{server.server_port}/v1/credentials"
        )
        monkeypatch.setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", str(tmp_path / "token"))
        yield tokens
        server.shutdown()
        thread.join()


def _store(server: S3Server, folder: Path) -> S3:
    """Open the store as a Job does. If the store names no Secret, the credentials folder is not mounted."""
    credentials_folder = str(folder / "not-mounted")
    return S3(S3Store(bucket="backups", prefix=folder.name, endpoint=server.endpoint, credentials=credentials_folder))


def test_the_role_of_the_pod_is_used_and_renewed(
    s3server: S3Server, received_tokens: list[str], tmp_path: Path
) -> None:
    store = _store(s3server, tmp_path)
    store.check()
    store.put("a", b"one", if_absent=True)
    assert store.get("a") == b"one"
    assert set(received_tokens) == {"of-the-pod"}
    assert len(received_tokens) >= 3, "expiring credentials were not renewed"


def test_missing_role_is_reported_with_a_hint(s3server: S3Server, tmp_path: Path) -> None:
    with pytest.raises(Refused, match="ServiceAccount an IAM role") as error:
        _store(s3server, tmp_path).check()
    assert error.value.reason == "CredentialsMissing"


def _store_of_archiver(server, folder):
    """Open the store as an archiver does whose Secret is missing, so that its mount is an empty folder."""
    bucket = S3Store(bucket="backups", prefix=folder.name, endpoint=server.endpoint, credentials=str(folder))
    config = ArchiveConfig(
        cluster=ClusterIdentity(namespace="shop", name="orders", uid="1"),
        store=StoreSpec(s3=bucket),
        pgdata=str(folder),
        credentials=(SecretEntry(file="access-key", secret="orders-s3", keys=("login",)),),
    )
    opened = []
    open_wal_repository(config, 1, StopFlag(), given=(), on_open=opened.append)
    return opened[0]


def test_archiver_uses_the_role_if_its_secret_lacks_the_keys(s3server, received_tokens, tmp_path):
    store = _store_of_archiver(s3server, tmp_path)
    store.put("a", b"one", if_absent=True)
    assert store.get("a") == b"one"
    assert received_tokens


def test_archiver_without_a_role_names_the_missing_key(s3server, tmp_path):
    with pytest.raises(Refused, match=r"orders-s3.*login") as error:
        _store_of_archiver(s3server, tmp_path)
    assert error.value.reason == "CredentialsMissing"


def test_archiver_names_the_missing_key_if_its_identity_can_only_list(s3server, tmp_path, monkeypatch):
    access_key, secret_key = s3server.user("backups", "s3:ListBucket")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", access_key)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", secret_key)
    store = _store_of_archiver(s3server, tmp_path)
    with pytest.raises(Refused, match=r"orders-s3.*login"):
        store.put("a", b"one", if_absent=True)
    with pytest.raises(Refused, match=r"orders-s3.*login"):
        list(store.pieces("a"))
