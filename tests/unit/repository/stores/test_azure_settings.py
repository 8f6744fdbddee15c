"""Credentials, store URLs and error classification of the Azure store. Nothing here opens a connection."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from matriarch.backup.sqlite.litestream.config import restore_config
from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.spec import AzureStore, StoreSpec
from matriarch.repository.stores.azure_client import make_client
from matriarch.repository.stores.azure_credentials import VARIABLES, AzureCredential, parse_credential
from matriarch.repository.stores.azure_errors import RequestFailed, explain
from matriarch.repository.stores.factory import open_store
from matriarch.settings.store_url import parse_store

KEY = "SECRETab+/cd3w=="
SAS = "sp=rwdl&se=2030-01-01T00:00:00Z&sv=2024-11-04&sr=c&sig=SECRET%2B%3D"


@pytest.fixture(autouse=True)
def no_ambient_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (*VARIABLES, "AZURE_STORAGE_SERVICE_ENDPOINT", "AZURE_FEDERATED_TOKEN_FILE"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"{KEY}\n", AzureCredential("key", KEY)),
        (f"?{SAS}", AzureCredential("sas", SAS)),
        (
            f"DefaultEndpointsProtocol=https;AccountName=acme;AccountKey={KEY};EndpointSuffix=cloud.example",
            AzureCredential("key", KEY, "acme", "https://acme.blob.cloud.example"),
        ),
        (
            f"BlobEndpoint=https://blob.example/;QueueEndpoint=https://queue.example/;SharedAccessSignature={SAS};",
            AzureCredential("sas", SAS, None, "https://blob.example/"),
        ),
    ],
)
def test_credentials(text: str, expected: AzureCredential) -> None:
    assert parse_credential(text, "origin") == expected
    assert "SECRET" not in repr(expected)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "SECRET-é",
        f"https://blob.example/backups?{SAS}",
        f"AccountKey={KEY};",
        f"AccountName=acme;Key={KEY}",
        f"BlobEndpoint=https://blob.example/?{SAS};AccountKey={KEY}",
        "UseDevelopmentStorage=true",
    ],
)
def test_an_invalid_credential_is_refused_and_not_quoted(text: str) -> None:
    with pytest.raises(Refused) as error:
        parse_credential(text, "origin")
    assert error.value.reason == "CredentialsRefused"
    assert "SECRET" not in str(error.value)


def test_a_sas_token_needs_tls_except_on_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AZURE_STORAGE_SAS_TOKEN", SAS)
    with pytest.raises(Refused) as error:
        make_client(AzureStore(account="acme", container="backups", endpoint="http://blob.example"), 1, "store")
    assert error.value.reason == "CredentialsRefused"


def test_store_urls(monkeypatch: pytest.MonkeyPatch) -> None:
    def endpoint(option: str | None = None) -> str | None:
        found = parse_store("azure://acme/backups", option).azure
        assert found is not None
        return found.endpoint

    spec = parse_store("azure://acme/back-ups/a%20b/c/", None)
    assert spec.azure == AzureStore(account="acme", container="back-ups", prefix="a b/c", credentials="")
    assert open_store(spec).address == "azure://acme/back-ups/a b/c"
    monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", f"AccountKey={KEY};BlobEndpoint=https://one.example")
    assert endpoint() == "https://one.example"
    monkeypatch.setenv("AZURE_STORAGE_SERVICE_ENDPOINT", "https://two.example")
    assert (endpoint(), endpoint("https://three.example")) == ("https://two.example", "https://three.example")


@pytest.mark.parametrize(
    ("url", "endpoint"),
    [
        ("azure://backups", None),
        ("azure://Acme/backups", None),
        ("azure://acme:SECRET@[/backups", None),
        (f"azure://acme/backups?{SAS}", None),
        (f"azure:/acme/backups/{SAS}", None),
        (f"https://blob.example/backups?{SAS}", None),
        ("azure://acme/backups", f"https://blob.example/?{SAS}"),
    ],
)
def test_an_invalid_url_is_refused_and_not_quoted(url: str, endpoint: str | None) -> None:
    with pytest.raises(Refused) as error:
        parse_store(url, endpoint)
    assert error.value.reason == "BadSpec"
    assert "SECRET" not in str(error.value)


@pytest.mark.parametrize(
    ("status", "code", "kind", "reason"),
    [
        (None, "", Unavailable, "StoreUnavailable"),
        (503, "ServerBusy", Unavailable, "StoreUnavailable"),
        (400, "Md5Mismatch", Unavailable, "StoreUnavailable"),
        (404, "ContainerNotFound", Refused, "BucketMissing"),
        (400, "InvalidAuthenticationInfo", Refused, "CredentialsRefused"),
        (403, "AuthorizationPermissionMismatch", Refused, "CredentialsRefused"),
        (403, "RequestDateSkewed", Refused, "ClockSkewed"),
        (409, "BlobImmutableDueToPolicy", Refused, "StoreRefused"),
        (409, "BlobArchived", Refused, "StoreRefused"),
        (400, "SomethingNew", Refused, "StoreRefused"),
    ],
)
def test_errors(status: int | None, code: str, kind: type, reason: str) -> None:
    found = explain(RequestFailed("text", status, code), "azure://acme/backups")
    assert (type(found), found.reason) == (kind, reason)


def test_litestream_refuses_the_store() -> None:
    with pytest.raises(Refused) as error:
        restore_config(StoreSpec(azure=AzureStore(account="acme", container="backups")), Path("out.db"))
    assert error.value.reason == "BadSpec"


def test_the_library_is_not_imported_until_the_store_is_opened() -> None:
    program = (
        "import sys, matriarch.cli.main, matriarch.agent.main, matriarch.cli.settings_import.backup\n"
        "from matriarch.settings.store_url import parse_store\n"
        "parse_store('azure://acme/backups', None)\n"
        "assert 'azure' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program], check=True, cwd=Path(__file__).parents[4] / "operator")


@pytest.mark.parametrize("prefix", ["./r", "a/../b", "..", "a\\b", "a./b", "a//b", "a\tb"])
def test_a_prefix_that_azure_would_rewrite_is_refused(prefix: str) -> None:
    with pytest.raises(Refused):
        open_store(StoreSpec(azure=AzureStore(account="shop", container="backups", prefix=prefix)))
