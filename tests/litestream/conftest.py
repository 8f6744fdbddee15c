"""Stores for the tests with the real Litestream."""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.servers import gcs, s3
from matriarch.repository.spec import GcsStore, LocalStore, S3Store, StoreSpec
from tests.litestream.shipping import Shipping


@pytest.fixture(autouse=True)
def _no_cloud_identity(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture(scope="session")
def s3_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[s3.S3Server]:
    with s3.temporary(tmp_path_factory.mktemp("s3"), tls=True) as server:
        yield server


@pytest.fixture
def to_s3(s3_server: s3.S3Server, tmp_path: Path) -> Shipping:
    """Ships to a new bucket over TLS, with a private CA and the credentials as mounted files."""
    bucket = f"test-{secrets.token_hex(4)}"
    mounted = tmp_path / "secret"
    s3_server.make_bucket(bucket)
    mounted.mkdir()
    (mounted / "access-key").write_text(f"{s3_server.access_key}\n")  # as `echo ... | base64` leaves it
    (mounted / "secret-key").write_text(f"{s3_server.secret_key}\n")
    shutil.copy(str(s3_server.ca_file), mounted / "ca.crt")
    store = S3Store(bucket=bucket, prefix="shop/app-1", endpoint=s3_server.endpoint, credentials=str(mounted))
    return Shipping(tmp_path, StoreSpec(s3=store))


@pytest.fixture
def to_gcs(tmp_path: Path) -> Iterator[Shipping]:
    with gcs.temporary(tmp_path / "gcs") as server:
        server.make_bucket("test")
        store = GcsStore(bucket="test", prefix="shop/app-1", endpoint=server.endpoint, credentials="")
        yield Shipping(tmp_path, StoreSpec(gcs=store))


@pytest.fixture
def to_directory(tmp_path: Path) -> Shipping:
    (tmp_path / "store").mkdir()
    return Shipping(tmp_path, StoreSpec(local=LocalStore(path=str(tmp_path / "store"), prefix="shop/app-1")))
