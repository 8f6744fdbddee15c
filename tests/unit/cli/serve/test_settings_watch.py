"""Which changes of a project's settings need a restart of `matriarch serve`."""

from pathlib import Path

import pytest

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from tests.unit.cli.project.support import KEY, database

__all__ = ["database"]

START = {
    "DATABASE_URL": "postgresql://app:first-password@127.0.0.1/shop",
    "BACKUP_ENCRYPTION_KEY": KEY,
    "BACKUP_STORE": "backups",
    "BACKUP_S3_BUCKET": "shop",
    "BACKUP_S3_ENDPOINT": "http://127.0.0.1:9",
    "BACKUP_S3_ACCESS_KEY": "first",
    "BACKUP_S3_SECRET_KEY": "first-password",
}


def write(settings):
    Path(".env").write_text("".join(f"{name}={value}\n" for name, value in settings.items() if value))


@pytest.mark.parametrize(
    ("change", "options", "named"),
    [
        ({"BACKUP_SCHEDULE": "off"}, {}, "BACKUP_SCHEDULE"),
        ({"BACKUP_GCS_BUCKET": "second"}, {}, "BACKUP_GCS_BUCKET"),
        ({"BACKUP_S3_ACCESS_KEY": "", "BACKUP_S3_SECRET_KEY": ""}, {}, "BACKUP_S3_ACCESS_KEY"),
        ({"DATABASE_URL": "postgresql://app:second-password@127.0.0.1/shop"}, {}, "URL"),
        ({"BACKUP_NOTIFY_URL": "https://example.com/password"}, {}, "BACKUP_NOTIFY_URL"),
        ({"REPLICATION_SYNC_INTERVAL": "5000"}, {"continuous": True}, "REPLICATION_SYNC_INTERVAL"),
        ({"REPLICATION_SYNC_INTERVAL": "5000"}, {}, None),
        ({"BACKUP_S3_ACCESS_KEY": "second", "BACKUP_S3_SECRET_KEY": "second-password"}, {}, None),
        ({"THEME": "dark"}, {}, None),
        ({"BACKUP_CONTINUOUS": "true"}, {"continuous": True}, None),
        ({"BACKUP_GCS_BUCKET": "second"}, {"store": "s3://shop"}, None),
        ({"DATABASE_URL": "postgresql://app:second-password@127.0.0.1/shop"}, {"url": "file:other.db"}, None),
    ],
)
def test_only_a_change_that_a_restart_would_apply_is_reported(change, options, named):
    write(START)
    watch = read_settings(ServeOptions(**options)).settings_watch
    assert not watch.check()
    write(START | change)
    assert watch.check()
    if named is None:
        assert watch.condition is None
    else:
        assert watch.condition.reason == "RestartNeeded"
        assert named in watch.condition.message
        assert "password" not in watch.condition.message
    write(START)
    watch.check()
    assert watch.condition is None


def test_settings_that_would_prevent_a_start_are_reported():
    write(START)
    watch = read_settings(ServeOptions()).settings_watch
    write(START | {"DATABASE_URL": "nonsense"})
    watch.check()
    assert watch.condition.reason == "SettingsInvalid"
