"""A store that stays open, as in `matriarch serve`, continues without an error when its credentials are replaced."""

from __future__ import annotations

import os
import time
import uuid
from datetime import timedelta
from pathlib import Path

import pytest

from dev.servers import azurite, gcs
from matriarch.common.errors import Refused
from matriarch.repository.stores.factory import open_store
from matriarch.settings.project import Project
from matriarch.settings.stores import choose_stores
from tests.postgres.backup.faultproxy import in_front_of
from tests.postgres.backup.gcsbed import token_service

ACTIONS = ("s3:ListBucket", "s3:GetObject", "s3:PutObject")
PART = 5 << 20


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith(("BACKUP_", "AWS_", "AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("NO_GCE_CHECK", "true")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "aws"))
    monkeypatch.chdir(tmp_path)
    Path("matriarch.env").write_text("BACKUP_LOCAL=false\n")


def write_settings(**settings):
    Path(".env").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))


def project_store():
    (spec,) = choose_stores(Project.find(), None, None)
    return open_store(spec, outage=5)


def read(store, key):
    with store.read(key) as pieces:
        return b"".join(pieces)


class S3Keys:
    def __init__(self, server, place):
        self.server = server
        self.endpoint = server.endpoint
        self.place = place
        self.bucket = f"shop-{uuid.uuid4().hex[:8]}"
        self.access_key = None
        server.make_bucket(self.bucket)

    def rotate(self):
        former = self.access_key
        self.access_key, secret = self.server.user(self.bucket, *ACTIONS)
        bucket = {"BACKUP_S3_BUCKET": self.bucket, "BACKUP_S3_ENDPOINT": self.endpoint}
        if self.place == "settings":
            write_settings(**bucket, BACKUP_S3_ACCESS_KEY=self.access_key, BACKUP_S3_SECRET_KEY=secret)
        else:
            write_settings(**bucket)
            Path("aws").write_text(f"[default]\naws_access_key_id={self.access_key}\naws_secret_access_key={secret}\n")
        if former is not None:
            self.server.revoke(self.bucket, former)


@pytest.mark.parametrize("place", ["settings", "credentials file"])
def test_s3(s3server, place):
    keys = S3Keys(s3server, place)
    keys.rotate()
    (spec,) = choose_stores(Project.find(), None, None)
    store = open_store(spec)
    store.put("first", b"1")
    keys.rotate()
    store.put("second", b"2", if_absent=True)
    keys.rotate()
    assert read(store, "second") == b"2"
    keys.rotate()
    assert open_store(spec).get("first") == b"1"  # Each backup of `serve` opens the store again.

    upload = store.upload("large", estimate=3 * PART, part=PART)
    upload.write(bytes(PART))
    keys.rotate()
    upload.write(bytes(2 * PART))
    keys.rotate()
    upload.finish()
    assert store.size("large") == 3 * PART


def test_unchanged_credentials_are_refused_at_once(s3server):
    keys = S3Keys(s3server, "settings")
    with in_front_of(s3server) as proxy:
        keys.endpoint = proxy.server.endpoint
        keys.rotate()
        s3server.user(keys.bucket, *ACTIONS)
        s3server.revoke(keys.bucket, keys.access_key)
        with pytest.raises(Refused):
            project_store().get("key")
        assert len(proxy.seen) == 1


def test_the_keys_for_another_server_are_not_used(s3server):
    keys = S3Keys(s3server, "settings")
    keys.rotate()
    store = project_store()
    store.check()
    with in_front_of(s3server) as other:
        keys.endpoint = other.server.endpoint
        keys.rotate()
        with pytest.raises(Refused):
            store.check()


@pytest.mark.parametrize("variable", ["BACKUP_GCS_KEY_FILE", "GOOGLE_APPLICATION_CREDENTIALS"])
def test_gcs(tmp_path, monkeypatch, variable):
    with gcs.temporary(tmp_path / "gcs", tls=True) as server, token_service() as tokens:
        server.make_bucket("backups")
        tokens.lifetime = 1  # The emulator accepts every token, so each request must need a new one.
        monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(server.ca_file))
        monkeypatch.setenv(variable, str(tokens.key_file(tmp_path)))
        write_settings(BACKUP_GCS_BUCKET="backups", STORAGE_EMULATOR_HOST=server.endpoint)
        store = project_store()
        store.put("key", b"1")
        for get in (store.get, lambda key: read(store, key)):
            tokens.replace_key()
            tokens.key_file(tmp_path)
            assert get("key") == b"1"


def test_azure(azure_server):
    def save_token(lifetime):
        write_settings(
            BACKUP_AZURE_ACCOUNT=azurite.ACCOUNT,
            BACKUP_AZURE_CONTAINER="backups",
            AZURE_STORAGE_SERVICE_ENDPOINT=azure_server.account_url,
            BACKUP_AZURE_SAS_TOKEN=azure_server.sas_token("backups", lifetime=timedelta(seconds=lifetime)),
        )

    save_token(20)
    expiry = time.monotonic() + 21
    store = project_store()
    store.put("rotated", b"1")
    save_token(3600)
    time.sleep(max(0, expiry - time.monotonic()))
    assert read(store, "rotated") == b"1"
