"""A project's settings with real object stores and systemd. `tests/unit/cli/project` has the other cases."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from dev.servers import gcs, s3
from tests.sqlite.support import query
from tests.unit.cli.project import support
from tests.unit.cli.project.support import KEY, URL, in_home, json_output, run

database = support.database


def test_three_stores_at_once_and_a_restore_after_losing_the_disk(database, tmp_path):
    with s3.temporary(tmp_path / "s3") as amazon, gcs.temporary(tmp_path / "gcs") as google:
        amazon.make_bucket("offsite")
        google.make_bucket("second")
        Path("key.json").write_text("{}")
        Path(".env").write_text(f"""{URL}
            BACKUP_ENCRYPTION_KEY={KEY}
            BACKUP_S3_BUCKET=offsite
            BACKUP_S3_REGION={s3.REGION}
            BACKUP_S3_ENDPOINT={amazon.endpoint}
            BACKUP_S3_ACCESS_KEY={amazon.access_key}
            BACKUP_S3_SECRET_KEY={amazon.secret_key}
            BACKUP_GCS_BUCKET=second
            BACKUP_GCS_KEY_FILE=key.json
            STORAGE_EMULATOR_HOST={google.endpoint}""")
        run("init")
        run("backup")
        assert [len(store["deleted"]) for store in json_output("expire", "--keep-count", "1")["stores"]] == [1, 1, 1]
        shutil.rmtree(in_home("backups"))
        for options in ((), ("--store", "s3://offsite")):
            database.unlink()
            run("restore", *options)
            assert query(database, "SELECT count(*) FROM note") == [2]


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd")
def test_the_systemd_unit(tmp_path):
    Path("matriarch.env").touch()
    run("serve", "--systemd", "--notify-url", "http://127.0.0.1/secret", code=2)
    assert "[BadValue]" in run("serve", "--systemd", "--token-file", "my $token", code=1).stderr
    Path("my $token").write_text("secret-token\n")
    with_token = run("serve", "--systemd", "--token-file", "my $token").stdout
    assert f' --token-file "{tmp_path}/my $$token"\n' in with_token
    assert "secret-token" not in with_token
    unit = run("serve", "--systemd", "--allow-restore").stdout
    assert f"WorkingDirectory={tmp_path}\n" in unit
    assert " --allow-restore\n" in unit
    Path("matriarch.env").write_text("DATABASE_URL=postgresql://app@localhost/shop")
    unit = run("serve", "--systemd").stdout
    stopped_later = " ".join(line.removeprefix("After=") for line in unit.splitlines() if line.startswith("After="))
    assert {"postgresql.service", "postgresql-17.service", "docker.service"} <= set(stopped_later.split())
    Path("shop.service").write_text(unit)
    subprocess.run(["systemd-analyze", "verify", "./shop.service"], check=True, timeout=60)
