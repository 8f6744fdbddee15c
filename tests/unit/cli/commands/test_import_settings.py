"""Settings of an application's own backups as resources: what the operator's own rules take, and nothing silently."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.backup.stores import BackupSettings
from matriarch.api.model import refusals
from matriarch.cli.commands.import_settings import resources
from matriarch.common.errors import Refused
from tests.unit.cli.test_main import matriarch

KEY = "aGVsbG8gd29ybGQgaGVsbG8gd29ybGQgaGVsbG8gd28="
S3 = {"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_SECRET_KEY": "b"}


def made(said: list[str] | None = None, **variables: str) -> dict[tuple[str, str], Any]:
    """`said` gets what the user is told."""
    told: list[str] = [] if said is None else said
    found = resources(
        "orders", {"HOME": "/", **variables}, volume="5Gi", read=lambda path: f"content of {path}", say=told.append
    )
    for obj in found:
        if obj["kind"] == "BackupSchedule":
            assert refusals(BackupSchedule.model_validate(obj)) == []
        if obj["kind"] == "DatabaseCluster":
            assert refusals(BackupSettings.model_validate(obj["spec"]["backup"])) == []
    return {(o["kind"], o["metadata"]["name"]): o for o in found}


def test_the_defaults_are_those_of_the_variables() -> None:
    found = made()
    assert set(found) == {("DatabaseCluster", "orders"), ("BackupSchedule", "orders-local")}
    assert found["DatabaseCluster", "orders"]["spec"] == {
        "backup": {"stores": [{"name": "local", "local": {"size": "5Gi"}}]}
    }
    schedule = found["BackupSchedule", "orders-local"]["spec"]
    assert schedule == {"cluster": "orders", "store": "local", "cron": "0 2 * * *", "retention": {"days": 30}}


def test_every_variable_has_its_place() -> None:
    found = made(
        **S3, BACKUP_S3_REGION="eu-central-1", BACKUP_SCHEDULE="5 4 * * *", BACKUP_RETENTION_DAYS="7",
        BACKUP_COMPRESSION="false", BACKUP_ENCRYPTION="true", BACKUP_ENCRYPTION_KEY=KEY, BACKUP_LOCAL="no",
        BACKUP_GCS_BUCKET="offsite", BACKUP_GCS_PROJECT_ID="acme-1", BACKUP_GCS_KEY_FILE="/k.json",
    )  # fmt: skip
    backup = found["DatabaseCluster", "orders"]["spec"]["backup"]
    assert backup == {
        "stores": [
            {
                "name": "s3",
                "s3": {
                    "bucket": "acme", "region": "eu-central-1", "credentials": {"secretName": "orders-backup-s3"},
                },
            },
            {
                "name": "gcs",
                "gcs": {
                    "bucket": "offsite", "projectId": "acme-1", "credentials": {"secretName": "orders-backup-gcs"},
                },
            },
        ],
        "encryption": {"keySecret": {"name": "orders-backup-encryption"}},
        "compression": "none",
    }  # fmt: skip
    assert found["Secret", "orders-backup-s3"]["stringData"] == {"ACCESS_KEY_ID": "a", "SECRET_ACCESS_KEY": "b"}
    assert found["Secret", "orders-backup-gcs"]["stringData"] == {"key.json": "content of /k.json"}
    assert found["Secret", "orders-backup-encryption"]["stringData"] == {"key": KEY}
    for store in ("s3", "gcs"):
        schedule = found["BackupSchedule", f"orders-{store}"]["spec"]
        assert (schedule["cron"], schedule["retention"]) == ("5 4 * * *", {"days": 7})


def test_encryption_is_switched_off_in_so_many_words() -> None:
    backup = made(BACKUP_ENCRYPTION="false")["DatabaseCluster", "orders"]["spec"]["backup"]
    assert backup["encryption"] == {"disabled": "i-accept-plaintext-backups"}


@pytest.mark.parametrize(
    ("variables", "says"),
    [
        ({"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_SECRET_KEY": "b"}, "Set both, or neither"),
        ({"BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_REGION": "r"}, "KEY is set, but BACKUP_S3_BUCKET is not"),
        ({"BACKUP_LOCAL": "false"}, "No backup store"),
        ({"BACKUP_LOCAL": "maybe"}, "BACKUP_LOCAL must be true or false"),
        ({"BACKUP_RETENTION_DAYS": "a week"}, "number of days"),
        ({"BACKUP_ENCRYPTION_KEY": "short"}, "BACKUP_ENCRYPTION_KEY does not contain a valid encryption key"),
        ({"BACKUP_ENCRYPTION": "false", "BACKUP_ENCRYPTION_KEY": KEY}, "Unset one of them"),
        ({"BACKUP_BUCKET": "x"}, "Unknown settings: BACKUP_BUCKET"),
    ],
)
def test_what_is_wrong_is_named(variables: dict[str, str], says: str) -> None:
    with pytest.raises(Refused, match=says):
        made(**variables)


def test_a_bucket_without_keys_is_opened_by_the_role_of_the_pods() -> None:
    said: list[str] = []
    found = made(said, BACKUP_S3_BUCKET="acme", BACKUP_LOCAL="false")
    assert found["DatabaseCluster", "orders"]["spec"]["backup"]["stores"] == [{"name": "s3", "s3": {"bucket": "acme"}}]
    assert not any(kind == "Secret" for kind, _ in found)
    (line,) = said
    assert "IAM role" in line


@pytest.mark.parametrize("place", ["BACKUP_S3_REGION", "BACKUP_GCS_PROJECT_ID"])
def test_a_region_without_a_bucket_is_left_out(place: str) -> None:
    said: list[str] = []
    assert made(said, **{place: "eu-central-1"}) == made()
    (line,) = said
    assert f"{place} is ignored" in line


def test_it_writes_them_for_git() -> None:
    done = matriarch("import-settings", "orders", "-n", "prod", "--print", **S3)
    assert (done.returncode, done.stderr) == (0, "")
    found = list(yaml.safe_load_all(done.stdout))
    assert {o["metadata"]["namespace"] for o in found} == {"prod"}
    assert [o["kind"] for o in found] == ["Secret", "DatabaseCluster", "BackupSchedule", "BackupSchedule"]
