"""A store's Secret may spell its keys with or without `AWS_`, and the archiver names a key that is missing."""

from __future__ import annotations

import pytest

from matriarch.agent.volume.archiving import config_for
from matriarch.backup.postgresql.wal_archive import main as archiver
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.repository.stores.credentials import describe_missing, read_secret
from matriarch.repository.stores.remote import RemoteStore
from matriarch.resources import archive
from matriarch.resources.store_secrets import files_of, secrets_in
from tests.unit.resources.archiving import ARCHIVE, S3, agent_config, blueprint, fake_instance

PLAIN = {"ACCESS_KEY_ID": "id", "SECRET_ACCESS_KEY": "secret"}
PREFIXED = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
MIXED = {"ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
BOTH = PLAIN | dict.fromkeys(PREFIXED, "unused")


def mount(b, secret, folder):
    """Write the files that the kubelet would give an instance."""
    (files,) = secrets_in(archive.volumes(b)[0])
    for key in files.files.keys() & secret.keys():
        (folder / files.files[key]).write_text(secret[key])
    return str(folder)


@pytest.mark.parametrize("secret", [PLAIN, PREFIXED, MIXED, BOTH])
def test_jobs_and_instances_read_the_same_keys(secret, tmp_path):
    b = blueprint(ARCHIVE)
    expected = {"access-key": "id", "secret-key": "secret"}
    (of_job,) = files_of(b.defaults.wal_archive.store)
    assert {file: secret[key] for key, file in of_job.spelled_as(secret).files.items()} == expected
    folder = mount(b, secret, tmp_path)
    assert describe_missing(folder, agent_config(b).archive.credentials) == ""
    assert {file: read_secret(folder, file) for file in expected} == expected


@pytest.mark.parametrize(
    ("store", "secret", "missing"),
    [
        ({"s3": S3}, {}, "AWS_ACCESS_KEY_ID"),
        ({"s3": S3}, PREFIXED | {"AWS_SECRET_ACCESS_KEY": ""}, "AWS_SECRET_ACCESS_KEY"),
        ({"s3": S3 | {"credentials": {"secretName": "s3", "accessKeyIdKey": "login"}}}, PREFIXED, "login"),
        ({"gcs": {"bucket": "acme", "credentials": {"secretName": "gcs"}}}, {"other": "x"}, "key.json"),
        (
            {"azure": {"account": "acme", "container": "wal", "credentials": {"secretName": "a", "key": "sas"}}},
            {},
            "sas",
        ),
    ],
)
def test_archiver_without_a_cloud_identity_names_the_missing_key(store, secret, missing, tmp_path, monkeypatch):
    def no_identity(_):
        raise Refused("There are no credentials.", reason="CredentialsMissing")

    monkeypatch.setattr(RemoteStore, "client", property(no_identity))
    b = blueprint(ARCHIVE | {"stores": [{"name": "main", **store}]})
    settings = agent_config(b).archive
    config = config_for(fake_instance(tmp_path, settings), settings, credentials=mount(b, secret, tmp_path))
    with pytest.raises(Refused, match=missing) as error:
        archiver.open_wal_repository(ArchiveConfig.from_json(config.to_json()), 1, StopFlag(), given=())
    assert error.value.reason == "CredentialsMissing"


def test_a_store_with_only_a_ca_still_uses_the_cloud_identity():
    store = {"name": "main", "s3": {"bucket": "backups", "ca": {"secretName": "ca"}}}
    assert agent_config(blueprint(ARCHIVE | {"stores": [store]})).archive.credentials == ()
