"""Settings from flags, the environment and the project's files."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.repository.stores.azure_credentials import find_credential
from matriarch.settings.project import Project
from matriarch.settings.stores import address, choose_stores
from tests.unit.cli.project.support import KEY, URL, json_output, run


def test_the_order_of_precedence(monkeypatch):
    def chosen(flag=None):
        return Path(Project.find().database(flag).address).name

    assert chosen() == "dev.db"
    Path("matriarch.env").write_text("DATABASE_URL=file:saved.db")
    assert chosen() == "saved.db"
    monkeypatch.setenv("DATABASE_URL", "file:exported.db")
    assert (chosen(), chosen("file:flag.db")) == ("exported.db", "flag.db")


@pytest.mark.parametrize(
    "content",
    [
        "BACKUP_ENCRYPTION=false\nBACKUP_COMPRESSION=false\nBACKUP_SCHEDULE=off\nBACKUP_STORE=other",
        f"BACKUP_ENCRYPTION_KEY={KEY[::-1]}\nBACKUP_RETENTION_DAYS=1\nDATABASE_URL=file:missing.db",
        'BACKUP_ENCRYPTION_KEY=$(cat key)\nBACKUP_S3_BUCKET="open\nDATABASE_URL=${UNSET}\nBACKUP_ENCRYPTION=gpg',
    ],
)
def test_a_complete_command_line_keeps_its_meaning_beside_any_env_file(content, database):
    Path(".env").write_text(content)
    store = ("--store", "backups")
    url = f"file:{database}"
    assert json_output("backup", "--url", url, *store, BACKUP_ENCRYPTION_KEY=KEY)["name"].endswith(".db.gz.enc")
    assert json_output("backups", *store)["backups"][0]["state"] == "complete, encrypted"
    assert json_output("doctor", *store)["healthy"]
    run("restore", "--to", "file:copy.db", *store, BACKUP_ENCRYPTION_KEY=KEY)
    settings = read_settings(ServeOptions(url=url, store="backups"))
    assert (len(settings.stores), settings.backups.cron, settings.backups.retention_days) == (1, "0 2 * * *", 30)
    assert settings.backups.lacks_key
    assert content.partition("=")[0] in str(settings.unused)


@pytest.mark.parametrize("name", [".env", "matriarch.env"])
def test_a_file_from_windows(name):
    text = "# Über\r\nexport DATABASE_URL = 'file:/data/é.db' # local\r\nBACKUP_STORE=/a, /b \r\n"
    Path(name).write_bytes(text.encode("utf-8-sig"))
    settings = read_settings(ServeOptions())
    assert (settings.url, *map(address, settings.stores)) == ("file:/data/é.db", "/a", "/b")


def test_settings_apply_without_init_and_unused_ones_are_named():
    unused = ("BACKUP_S3_BUKET", "BACKUP_S3_REGION", "REPLICATION_MODE")
    lines = ["BACKUP_LOCAL=true", "BACKUP_ENCRYPTION=false", "BACKUP_COMPRESSION=no", *(f"{n}=secret" for n in unused)]
    Path(".env").write_text(URL + "\n".join(lines))
    result = run("backup")
    assert result.stdout.endswith(".db\n")
    assert all(name in result.stderr for name in unused)
    assert "secret" not in result.stderr
    run("restore", "--yes")


def test_a_failed_store_does_not_stop_the_others():
    Path(".env").write_text(f"{URL}BACKUP_ENCRYPTION_KEY=not a key, but some text\nBACKUP_STORE=unmounted/a,b")
    assert [store["ok"] for store in json_output("backup", code=3)["stores"]] == [False, True]
    run("restore", "--yes", BACKUP_ENCRYPTION_KEY="passphrase:not a key, but some text")


def test_a_prefix_in_a_configured_container_gets_its_credential():
    lines = ("STORE=azure://acme/backups/shop", "AZURE_ACCOUNT=acme", "AZURE_CONTAINER=backups", "AZURE_KEY=c2VjcmV0")
    Path(".env").write_text("\n".join(f"BACKUP_{line}" for line in lines))
    (spec,) = choose_stores(Project.find(), None, None)
    assert (spec.azure.prefix, find_credential(spec.azure).secret) == ("shop", "c2VjcmV0")
    assert "c2VjcmV0" not in repr(spec)
