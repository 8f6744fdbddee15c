"""Test that error messages never contain store credentials, whatever the Secret holds."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.common.errors import Refused
from matriarch.repository.spec import S3Store, StoreSpec
from matriarch.repository.stores.credentials import in_memory
from matriarch.repository.stores.factory import open_store
from matriarch.repository.stores.s3 import S3
from matriarch.repository.stores.s3_errors import explain

KEY = "-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMG\n-----END PRIVATE KEY-----\n"


@pytest.mark.parametrize("entry", ["access-key", "secret-key"])
def test_invalid_access_key_is_refused_and_not_echoed(tmp_path: Path, entry: str) -> None:
    for name in ("access-key", "secret-key"):
        (tmp_path / name).write_text(KEY if name == entry else "word\n")
    spec = S3Store(bucket="backups", endpoint="http://127.0.0.1:1", credentials=str(tmp_path))
    with pytest.raises(Refused, match="contains a space, line break") as error:
        open_store(StoreSpec(s3=spec)).check()
    assert error.value.reason == "CredentialsRefused"
    assert "MIGH" not in str(error.value)


def test_rejected_header_value_is_not_echoed() -> None:
    header = f"Credential={KEY}".encode()
    error = explain(ValueError(f"Invalid header value {header!r}"), "s3://backups")
    assert "MIGH" not in str(error)


@pytest.mark.parametrize("endpoint", ["127.0.0.1:1", "s3://127.0.0.1:1"])
def test_an_endpoint_without_its_scheme_gets_an_example(endpoint):
    keys = in_memory({"access-key": "a", "secret-key": "b"})
    with pytest.raises(Refused, match="https://"):
        S3(S3Store(bucket="backups", endpoint=endpoint, credentials=keys)).check()


def test_a_missing_variable_is_named(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "a")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY", raising=False)
    with pytest.raises(Refused, match="missing: AWS_SECRET_ACCESS_KEY"):
        S3(S3Store(bucket="backups", endpoint="http://127.0.0.1:1", credentials="")).check()
