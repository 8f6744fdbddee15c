"""Keys inside a store's URL or endpoint are never printed, saved or sent."""

from __future__ import annotations

import contextlib
import sqlite3
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from dev.host import PROJECT
from matriarch.common.errors import Refused
from matriarch.settings.store_url import parse_store
from tests.unit.cli.support import matriarch

SECRET = "hunter2"
WITH_KEYS = f"s3://AKIA:a/{SECRET}@acme/prod"


@pytest.mark.parametrize(
    ("store", "endpoint"),
    [
        (f"s3://AKIA:{SECRET}@acme", None),
        (WITH_KEYS, None),
        (f"s3://AKIA:/a@b#c?{SECRET}[@acme", None),
        (f"s3://{SECRET}@acme", None),
        (f" S3://AKIA:{SECRET}@acme", None),
        (f"s3://acme/prod?X-Amz-Signature={SECRET}", None),
        (f"gs://GOOG:{SECRET}@acme", None),
        (f"gs://acme?access_token={SECRET}", None),
        (f"azure://acme:{SECRET}@backups", None),
        (f"azure://acme/backups?sv=1&sig={SECRET}", None),
        (f"https://acme.blob.example/backups?sv=1&sig={SECRET}", None),
        (f"DefaultEndpointsProtocol=https;AccountName=acme;AccountKey={SECRET}", None),
        *((f"{typo}AKIA:{SECRET}@acme", None) for typo in ("s4://", "s3:/", "s3:", "s3//", "s3;//", "//", "")),
        ("s3://acme", f"https://AKIA:a/{SECRET}@s3.example"),
        ("s3://acme", f"https://s3.example?X-Amz-Signature={SECRET}"),
        ("gs://acme", f"AKIA:{SECRET}@s3.example"),
    ],
)
def test_keys_are_refused_with_the_settings_to_use(store: str, endpoint: str | None) -> None:
    with pytest.raises(
        Refused, match=r"AWS_SECRET_ACCESS_KEY|GOOGLE_APPLICATION_CREDENTIALS|AZURE_STORAGE_KEY"
    ) as error:
        parse_store(store, endpoint)
    assert (error.value.reason, SECRET in str(error.value)) == ("BadSpec", False)


@pytest.mark.parametrize(
    "store", [f"s3://AKIA:{SECRET}/acme", f"s3://AKIA%3A{SECRET}%40acme", f"gs://acme?x={SECRET}", f"AKIA:{SECRET}"]
)
def test_no_other_invalid_url_is_quoted(store: str) -> None:
    with pytest.raises(Refused) as error:
        parse_store(store, None)
    assert SECRET not in str(error.value)


@pytest.mark.parametrize(
    "store",
    [
        "s3://acme/db:5432/ann@example.com",
        "s3://Legacy_Bucket/a;token=1",
        "s3://arn:aws:s3:eu-west-1:123456789012:accesspoint:acme/ann@example.com",
        "gs://acme/ann@example.com",
        "azure://acme/backups/a:b@c",
        "/srv/12:00/ann@example.com",
    ],
)
def test_names_that_only_resemble_keys_are_accepted(store: str) -> None:
    spec = parse_store(store, None)
    assert (spec.bucket.url if spec.bucket else spec.local and spec.local.path) == store


@pytest.fixture
def requests() -> list[str]:
    return []


@pytest.fixture
def server(requests: list[str]) -> Iterator[str]:
    """The address of a server that records every request. It accepts notifications, and denies access to buckets."""

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            requests.append(f"{self.path} {self.headers} {body!r}")
            self.send_response(200 if self.path == "/notify" else 403)
            self.end_headers()

        do_GET = do_HEAD = do_PUT = do_POST = respond  # noqa: N815 - named by http.server

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listening:
        threading.Thread(target=listening.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{listening.server_port}"
        listening.shutdown()


def test_no_command_repeats_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, server: str, requests: list[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    with contextlib.closing(sqlite3.connect("app.db")) as database:
        database.execute("CREATE TABLE note AS SELECT 1")
    Path(".env").write_text("DATABASE_URL=file:./app.db\n")
    common = {
        "HOME": str(tmp_path),
        "PYTHONPATH": str(PROJECT / "operator"),
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ENDPOINT_URL": f"http://AKIA:{SECRET}@{server}",
        "AWS_ACCESS_KEY_ID": "id",
        "AWS_SECRET_ACCESS_KEY": "key",
        "BACKUP_NOTIFY_URL": f"http://{server}/notify",
    }

    def run(*arguments: str, **variables: str) -> str:
        result = matriarch(*arguments, **common, **variables)
        assert SECRET not in result.stdout + result.stderr
        return result.stderr

    assert "[BadSpec]" in run("init", "--store", WITH_KEYS)
    assert "[BadSpec]" in run("verify", WITH_KEYS)
    assert "[BadSpec]" in run("backup", "orders", f"--store={WITH_KEYS}")
    run("init")
    assert "[BadValue]" in run("status", "-o", "json", BACKUP_STORE=WITH_KEYS)
    assert "[BadValue]" in run("backup", BACKUP_STORE=WITH_KEYS)
    assert any(request.startswith("/notify") for request in requests)
    # The store is still reached at an endpoint that has them.
    assert "[CredentialsRefused]" in run("backup", BACKUP_STORE="s3://acme")

    assert SECRET not in "".join(requests)
    assert [file for file in tmp_path.rglob("*") if file.is_file() and SECRET.encode() in file.read_bytes()] == []
    assert parse_store("gs://acme", common["AWS_ENDPOINT_URL"]) == parse_store("gs://acme", f"http://{server}")
