"""What `matriarch import-settings --dry-run` writes to a file and to a terminal."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import yaml

from matriarch.cli.commands.import_settings import GCS_KEY_PLACEHOLDER, import_settings
from tests.unit.cli.support import matriarch

FILES = sorted((Path(__file__).parents[1] / "settings_import").glob("*.env"))


def test_the_environment_is_read_by_default() -> None:
    settings = {"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_SECRET_KEY": "b"}
    result = matriarch("import-settings", "orders", "-n", "prod", "--dry-run", **settings)
    assert result.returncode == 0
    assert "BACKUP_RETENTION_DAYS=30" in result.stderr
    found = list(yaml.safe_load_all(result.stdout))
    assert {o["metadata"]["namespace"] for o in found} == {"prod"}
    assert [o["kind"] for o in found] == ["Secret", "DatabaseCluster", *["BackupSchedule"] * 3]
    assert "RPO" in result.stderr


@pytest.mark.parametrize(("terminal", "asked"), [(False, False), (True, False), (True, True)])
def test_secrets_reach_a_terminal_only_on_request(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, *, terminal: bool, asked: bool
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: terminal)
    import_settings("orders", FILES, printed=True, show_secrets=asked)
    out, err = capsys.readouterr()
    for secret in ("your-key", "your-secret", GCS_KEY_PLACEHOLDER):
        assert (secret in out, secret in err) == (asked or not terminal, False)
    assert all(word in err for word in ("BACKUP_GCS_KEY_FILE", "host", "REPLICATION_CONFLICT_RESOLUTION"))
