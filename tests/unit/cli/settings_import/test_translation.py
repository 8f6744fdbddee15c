"""An application's backup settings are translated into valid resources, and no setting is dropped silently."""

from __future__ import annotations

import json
from typing import Any

import pytest

from matriarch.api.backup.rules import CRON_FORM
from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.backup.stores import BackupSettings
from matriarch.api.cluster.replication import Replication
from matriarch.api.model import refusals
from matriarch.cli.settings_import.replication import fit_to_cluster
from matriarch.cli.settings_import.translation import translate
from matriarch.common.errors import Refused
from matriarch.repository.crypto.keys import Kek, PassphraseKey
from matriarch.settings import backup as backup_settings

KEY = "aGVsbG8gd29ybGQgaGVsbG8gd29ybGQgaGVsbG8gd28="
S3 = {"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_SECRET_KEY": "b"}


def translated(
    notes: list[str] | None = None, *, from_files: bool = False, **variables: str
) -> dict[tuple[str, str], Any]:
    """Translate and validate. `notes` receives the warnings and what was not translated."""
    key = "content of /k.json" if "BACKUP_GCS_KEY_FILE" in variables else None
    result = translate("orders", {"HOME": "/", **variables}, from_files=from_files, volume="5Gi", gcs_key=key)
    if notes is not None:
        notes += result.notes.untranslated + result.notes.warnings
    manifests = result.manifests(result.replication)
    for obj in manifests:
        if obj["kind"] == "BackupSchedule":
            assert refusals(BackupSchedule.model_validate(obj)) == []
        if obj["kind"] == "DatabaseCluster":
            assert "backup" not in obj["spec"] or refusals(BackupSettings.model_validate(obj["spec"]["backup"])) == []
            assert refusals(Replication.model_validate(obj["spec"].get("replication", {}))) == []
    return {(o["kind"], o["metadata"]["name"]): o for o in manifests}


def test_unset_variables_keep_their_defaults() -> None:
    found = translated()
    assert set(found) == {("DatabaseCluster", "orders"), ("BackupSchedule", "orders-local")}
    assert found["DatabaseCluster", "orders"]["spec"] == {
        "backup": {"stores": [{"name": "local", "local": {"size": "5Gi"}}]}
    }
    schedule = found["BackupSchedule", "orders-local"]["spec"]
    assert schedule == {"cluster": "orders", "store": "local", "cron": "0 2 * * *", "retention": {"days": 30}}


def test_every_variable_is_translated() -> None:
    found = translated(
        **S3,
        BACKUP_S3_REGION="eu-central-1",
        BACKUP_SCHEDULE="5 4 * * *",
        BACKUP_RETENTION_DAYS="7",
        BACKUP_COMPRESSION="false",
        BACKUP_ENCRYPTION="true",
        BACKUP_ENCRYPTION_KEY=KEY,
        BACKUP_LOCAL="no",
        BACKUP_GCS_BUCKET="offsite",
        BACKUP_GCS_PROJECT_ID="acme-1",
        BACKUP_GCS_KEY_FILE="/k.json",
    )
    backup = found["DatabaseCluster", "orders"]["spec"]["backup"]
    assert backup == {
        "stores": [
            {
                "name": "s3",
                "s3": {
                    "bucket": "acme",
                    "region": "eu-central-1",
                    "credentials": {"secretName": "orders-backup-s3"},
                },
            },
            {
                "name": "gcs",
                "gcs": {
                    "bucket": "offsite",
                    "projectId": "acme-1",
                    "credentials": {"secretName": "orders-backup-gcs"},
                },
            },
        ],
        "encryption": {"keySecret": {"name": "orders-backup-encryption"}},
        "compression": "none",
    }
    assert found["Secret", "orders-backup-s3"]["stringData"] == {"ACCESS_KEY_ID": "a", "SECRET_ACCESS_KEY": "b"}
    assert found["Secret", "orders-backup-gcs"]["stringData"] == {"key.json": "content of /k.json"}
    assert found["Secret", "orders-backup-encryption"]["stringData"] == {"key": KEY}
    for store in ("s3", "gcs"):
        schedule = found["BackupSchedule", f"orders-{store}"]["spec"]
        assert (schedule["cron"], schedule["retention"]) == ("5 4 * * *", {"days": 7})


def test_disabled_encryption_is_explicit() -> None:
    backup = translated(BACKUP_ENCRYPTION="false")["DatabaseCluster", "orders"]["spec"]["backup"]
    assert backup["encryption"] == {"disabled": "i-accept-plaintext-backups"}


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_SECRET_KEY": "b"}, "Set both, or neither"),
        ({"BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_REGION": "r"}, "KEY is set, but BACKUP_S3_BUCKET is not"),
        ({"BACKUP_LOCAL": "false"}, "No backup store"),
        ({"BACKUP_LOCAL": "maybe"}, "BACKUP_LOCAL must be true or false"),
        ({"BACKUP_RETENTION_DAYS": "a week"}, "number of days"),
        (
            {"BACKUP_ENCRYPTION_KEY": "x25519-public:short"},
            "BACKUP_ENCRYPTION_KEY does not contain a valid encryption key",
        ),
        ({"BACKUP_ENCRYPTION": "false", "BACKUP_ENCRYPTION_KEY": KEY}, "Unset one of them"),
        ({"BACKUP_SCHEDULE": "daily"}, "BACKUP_SCHEDULE"),
        ({"BACKUP_SCHEDULE": "0 24 * * *"}, "BACKUP_SCHEDULE"),
        ({"BACKUP_S3_BUCKET": "acme # bucket"}, "BACKUP_S3_BUCKET"),
        ({"REPLICATION_SYNC_INTERVAL": "30"}, "REPLICATION_SYNC_INTERVAL"),
        ({"REPLICATION_HEALTH_TIMEOUT": "20000"}, "REPLICATION_HEALTH_TIMEOUT"),
        ({"REPLICATION_NODES": "[{]"}, "REPLICATION_NODES"),
        ({"REPLICATION_NODES": "[1]"}, "REPLICATION_NODES"),
        ({"REPLICATION_NODES": '[{"priority": "high"}]'}, "priority"),
        ({"REPLICATION_NODES": '[{"role": "master"}, {"role": "Primary"}]'}, "several"),
        ({"BACKUP_BUCKET": "x"}, "Unknown settings: BACKUP_BUCKET"),
    ],
)
def test_error_names_the_invalid_setting(variables: dict[str, str], message: str) -> None:
    with pytest.raises(Refused, match=message):
        translated(**variables)


def test_bucket_without_keys_uses_iam_role() -> None:
    notes: list[str] = []
    found = translated(notes, BACKUP_S3_BUCKET="acme", BACKUP_LOCAL="false")
    assert found["DatabaseCluster", "orders"]["spec"]["backup"]["stores"] == [{"name": "s3", "s3": {"bucket": "acme"}}]
    assert not any(kind == "Secret" for kind, _ in found)
    (line,) = notes
    assert "IAM role" in line


@pytest.mark.parametrize("variable", ["BACKUP_S3_REGION", "BACKUP_GCS_PROJECT_ID"])
def test_a_region_without_a_bucket_is_left_out(variable: str) -> None:
    notes: list[str] = []
    assert translated(notes, **{variable: "eu-central-1"}) == translated()
    (line,) = notes
    assert f"{variable} is ignored" in line


@pytest.mark.parametrize(
    ("text", "cron"), [("@daily", "0 0 * * *"), ("0 30 4 * * *", "30 4 * * *"), ("*/90\t2  * * MON", "*/90 2 * * MON")]
)
def test_schedules(text: str, cron: str) -> None:
    assert backup_settings.CRON_FORM == CRON_FORM
    assert translated(BACKUP_SCHEDULE=text)["BackupSchedule", "orders-local"]["spec"]["cron"] == cron


@pytest.mark.parametrize("text", ["your-key", "abcdefghijklmnopqrstu", "pass word: ünï"])
def test_free_text_becomes_a_passphrase(text: str) -> None:
    notes: list[str] = []
    stored = translated(notes, BACKUP_ENCRYPTION_KEY=text)["Secret", "orders-backup-encryption"]["stringData"]["key"]
    key = Kek.parse(stored.encode(), origin="")
    assert isinstance(key, PassphraseKey)
    assert key.text == text
    assert notes
    assert text not in str(notes)


@pytest.mark.parametrize("text", ["x" * 32, "passphrase:already one"])
def test_a_valid_key_is_unchanged(text: str) -> None:
    assert translated(BACKUP_ENCRYPTION_KEY=text)["Secret", "orders-backup-encryption"]["stringData"] == {"key": text}


def test_the_primary_comes_first_and_priorities_are_reversed() -> None:
    nodes = [
        {"id": "c", "role": "slave", "priority": 5000, "password": "s3cret"},
        {"id": "a", "role": "master", "priority": 0},
        {"id": "b", "role": "slave", "priority": "2"},
        {"id": "d"},
    ]
    notes: list[str] = []
    (cluster,) = translated(notes, from_files=True, REPLICATION_NODES=json.dumps(nodes)).values()
    assert (cluster["spec"]["instances"], "backup" in cluster["spec"]) == (4, False)
    priorities = {p["instance"]: p["priority"] for p in cluster["spec"]["replication"]["priorities"]}
    assert priorities == {"orders-1": 130, "orders-2": 110, "orders-3": 120}
    assert "password" in str(notes)
    assert "s3cret" not in str(notes)


def test_replication_that_is_off_or_unsupported() -> None:
    notes: list[str] = []
    assert translated(notes, from_files=True, REPLICATION_MODE="ring", REPLICATION_NODES="[{}]") == {}
    (cluster,) = translated(notes, from_files=True, REPLICATION_ENABLED="false", REPLICATION_NODES="[{}, {}]").values()
    assert (cluster["spec"], len(notes)) == ({"instances": 1}, 2)


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        (
            "Master_Master",
            {
                "mode": "multi-primary",
                "multiPrimary": {"writers": 3, "conflictResolution": "last-write-wins", "homeWriter": "w1"},
            },
        ),
        ("cluster", {"mode": "sharded", "sharded": {"engine": "fdw", "shards": 3}}),
    ],
)
def test_every_master_becomes_a_writer_or_a_shard(mode, expected) -> None:
    nodes = json.dumps([*[{"role": "master"}] * 3, {"role": "slave"}])
    (cluster,) = translated([], from_files=True, REPLICATION_MODE=mode, REPLICATION_NODES=nodes).values()
    assert cluster["spec"]["replication"].items() >= expected.items()


def test_an_existing_cluster_keeps_its_mode_and_members() -> None:
    change = {"replication": {"mode": "sharded", "sharded": {"shards": 1}, "syncIntervalMilliseconds": 1000}}
    for existing in ({"instances": 3}, {"replication": {"mode": "cluster", "sharded": {"shards": 4}}}):
        assert fit_to_cluster(change, existing)[0] == {"replication": {"syncIntervalMilliseconds": 1000}}


def test_an_existing_cluster_loses_no_instance_and_sqlite_gets_none() -> None:
    change = {"instances": 2, "replication": {"mode": "primary-replica", "syncIntervalMilliseconds": 1000}}
    assert fit_to_cluster(change, {"instances": 1}) == (change, [])
    assert fit_to_cluster(change, {"instances": 3})[0] == {"replication": change["replication"]}
    assert fit_to_cluster(change, {"engine": "sqlite"})[0] == {"replication": {"syncIntervalMilliseconds": 1000}}


def test_a_file_may_have_other_settings_but_no_misspelt_one() -> None:
    notes: list[str] = []
    assert translated(notes, from_files=True, BACKUP_LOCAL="true", BACKUP_DIR="/b") == translated()
    assert "BACKUP_DIR" in notes[0]
    for variables, reason in (({"BACKUP_RETENTION_DAY": "365"}, "Unknown"), ({}, "NoSettings")):
        with pytest.raises(Refused) as error:
            translated(from_files=True, **variables)
        assert error.value.reason == reason


AZURE = {"BACKUP_AZURE_ACCOUNT": "acme", "BACKUP_AZURE_CONTAINER": "backups"}
AZURE_CONNECTION = f"AccountName=acme;AccountKey={KEY};BlobEndpoint=https://blob.example/acme"


@pytest.mark.parametrize(
    ("variables", "secret", "endpoint"),
    [
        (AZURE, None, None),
        (AZURE | {"BACKUP_AZURE_KEY": KEY}, KEY, None),
        (AZURE | {"BACKUP_AZURE_SAS_TOKEN": "sv=1&sig=2"}, "sv=1&sig=2", None),
        (
            {"BACKUP_AZURE_CONTAINER": "backups", "BACKUP_AZURE_CONNECTION_STRING": AZURE_CONNECTION},
            AZURE_CONNECTION,
            "https://blob.example/acme",
        ),
    ],
)
def test_an_azure_store(variables: dict[str, str], secret: str | None, endpoint: str | None) -> None:
    found = translated(BACKUP_LOCAL="false", **variables)
    (store,) = found["DatabaseCluster", "orders"]["spec"]["backup"]["stores"]
    assert store["azure"].pop("endpoint", None) == endpoint
    if secret is not None:
        assert found["Secret", store["azure"].pop("credentials")["secretName"]]["stringData"] == {"credential": secret}
    assert store == {"name": "azure", "azure": {"account": "acme", "container": "backups"}}
    assert ("BackupSchedule", "orders-azure") in found


@pytest.mark.parametrize(
    "variables",
    [
        {"BACKUP_AZURE_KEY": KEY},
        {"BACKUP_AZURE_CONTAINER": "backups", "BACKUP_AZURE_KEY": KEY},
        AZURE | {"BACKUP_AZURE_KEY": f"{KEY}!"},
        AZURE | {"BACKUP_AZURE_KEY": KEY, "BACKUP_AZURE_SAS_TOKEN": "sv=1&sig=2"},
        AZURE | {"BACKUP_AZURE_ACCOUNT": "other", "BACKUP_AZURE_CONNECTION_STRING": AZURE_CONNECTION},
    ],
)
def test_incomplete_or_conflicting_azure_settings(variables: dict[str, str]) -> None:
    with pytest.raises(Refused) as error:
        translated(**variables)
    assert error.value.reason == "BadValue"
    assert KEY not in str(error.value)

    # Release 0.3.0 listed these variables in a file as unknown, and imported the rest.
    for rest in ({"BACKUP_RETENTION_DAYS": "7"}, {"REPLICATION_ENABLED": "false", "BACKUP_AZURE_CONTAINERS": "a"}):
        expected, found = (
            translate("orders", settings, from_files=True, volume="1Gi", gcs_key=None)
            for settings in (rest, rest | variables)
        )
        assert found.manifests(found.replication) == expected.manifests(expected.replication)
        assert "BACKUP_AZURE_*" in str(found.notes.untranslated)
        assert KEY not in str(found.notes)
