"""Imported settings keep their endpoint, and a bucket gets continuous protection."""

import pytest

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.backup.stores import BackupSettings
from matriarch.api.model import refusals
from matriarch.cli.settings_import.translation import translate
from matriarch.common.errors import Refused
from matriarch.settings.backup import longest_interval

BUCKET = {"BACKUP_S3_BUCKET": "acme", "BACKUP_RETENTION_DAYS": "7"}
ARCHIVE = {"store": "s3", "recoveryWindowDays": 7}


def imported(variables, spec=None, archive_store=""):
    translation = translate("orders", variables, from_files=True, volume="5Gi", gcs_key=None)
    result = translation.protected(spec or {}, archive_store)
    assert refusals(BackupSettings.model_validate(result.backup.spec)) == []
    for schedule in result.backup.schedules:
        assert refusals(BackupSchedule.model_validate(schedule)) == []
    return result


def test_the_endpoint_is_kept():
    result = imported({**BUCKET, "BACKUP_S3_ENDPOINT": "http://s3.storage.svc:7070"})
    assert result.backup.spec["stores"][0]["s3"]["endpoint"] == "http://s3.storage.svc:7070"
    assert result.notes.untranslated == []


@pytest.mark.parametrize("endpoint", ["s3.example.com", "https://s3.example.com/acme", "https://a:hidden@example.com"])
def test_a_bad_endpoint_is_not_replaced_by_amazon(endpoint):
    with pytest.raises(Refused, match="BACKUP_S3_ENDPOINT") as raised:
        imported({**BUCKET, "BACKUP_S3_ENDPOINT": endpoint})
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize(
    ("variables", "spec", "archive_store", "archive", "physical", "rpo"),
    [
        (BUCKET, {}, "", ARCHIVE, ["s3"], "a minute"),
        (BUCKET, {"backup": {"walArchive": ARCHIVE}}, "s3", ARCHIVE, ["s3"], "a minute"),
        (
            {**BUCKET, "BACKUP_GCS_BUCKET": "far"},
            {},
            "gcs",
            {"store": "gcs", "recoveryWindowDays": 30},
            ["gcs"],
            "a minute",
        ),
        (BUCKET, {"replication": {"mode": "sharded"}}, "", ARCHIVE, [], "a minute"),
        (BUCKET, {"backup": {"stores": [{"name": "main"}], "walArchive": {}}}, "", None, [], "a minute"),
        (BUCKET, {}, "main", None, [], "a minute"),
        (BUCKET, {"backup": {"walArchive": {"enabled": False}}}, "", None, [], "24 hours"),
        ({**BUCKET, "BACKUP_CONTINUOUS": "false"}, {}, "", None, [], "24 hours"),
        ({"BACKUP_SCHEDULE": "0 */6 * * *"}, {}, "", None, [], "6 hours"),
    ],
)
def test_a_bucket_gets_an_archive_unless_the_cluster_has_chosen(variables, spec, archive_store, archive, physical, rpo):
    result = imported(variables, spec, archive_store)
    schedules = [schedule["spec"] for schedule in result.backup.schedules]
    assert result.backup.spec.get("walArchive") == archive
    assert [schedule["store"] for schedule in schedules if schedule.get("method") == "physical"] == physical
    assert rpo in result.rpo.partition(".")[0]


@pytest.mark.parametrize(
    ("cron", "expected"),
    [("*/5 * * * *", "5 minutes"), ("0 2 * * 1-5", "3 days"), ("* 9-16 * * *", "17 hours"), ("0 0 1 * *", "31 days")],
)
def test_the_longest_interval_counts(cron, expected):
    assert longest_interval(cron) == expected


PAGES = {"method": "pages", "store": "s3"}


@pytest.mark.parametrize(
    ("variables", "own", "shipping", "rpo"),
    [
        (BUCKET, None, PAGES, "30 s"),
        (BUCKET, PAGES, PAGES, "30 s"),
        (BUCKET, {"unencrypted": "i-accept-plaintext-backups"}, None, "30 s"),
        ({**BUCKET, "BACKUP_CONTINUOUS": "false"}, None, None, "24 hours"),
        ({"BACKUP_LOCAL": "true"}, None, None, "24 hours"),
    ],
)
def test_sqlite_ships_pages_to_the_bucket_unless_it_already_ships(variables, own, shipping, rpo):
    result = imported(variables, {"engine": "sqlite", "backup": {"shipping": own} if own else {}})
    assert result.backup.spec.get("shipping") == shipping
    is_off = "BACKUP_CONTINUOUS" in variables and not own
    assert result.backup.spec.get("walArchive") == ({"enabled": False} if is_off else None)
    assert not any("method" in schedule["spec"] for schedule in result.backup.schedules)
    assert rpo in result.rpo
