"""`matriarch init`, and the commands that then take their settings from the project's files."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from typer.testing import CliRunner

from dev import gcs, s3
from matriarch.cli.main import app
from matriarch.cli.project.discovery import django_url, find_database
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.cli.settings.project import Project
from matriarch.cli.settings.stores import address, choose_stores
from matriarch.cli.terminal import Exit
from matriarch.repository.stores.azure_credentials import find_credential
from matriarch.sql.url import parse_url
from tests.sqlite.support import NOTES, execute, query

KEY = "5f" * 16 + "0123456789abcdef" * 2
URL = 'DATABASE_URL="file:./dev.db?connection_limit=1"\n'


@pytest.fixture(autouse=True)
def database(tmp_path, monkeypatch):
    """The file of a Prisma project, which is the working directory."""
    for name in [name for name in os.environ if name.startswith(("BACKUP_", "DATABASE_URL"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("NO_GCE_CHECK", "true")
    monkeypatch.chdir(tmp_path)
    Path("prisma").mkdir()
    Path("prisma/schema.prisma").write_text('datasource db {\n provider = "sqlite"\n url = env("DATABASE_URL")\n}')
    Path(".env").write_text(URL)
    execute(tmp_path / "prisma/dev.db", NOTES)
    return tmp_path / "prisma/dev.db"


def run(*arguments, code=0, **environment):
    done = CliRunner().invoke(app, arguments, env=environment, catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done


def result(*arguments, **options):
    return json.loads(run(*arguments, "-o", "json", **options).stdout)


def output(*command):
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.core
def test_after_init_the_commands_need_no_options(database, tmp_path, monkeypatch):
    Path(".gitignore").write_text(".env\ndev.db")
    run("init")
    saved = {path: path.read_bytes() for path in map(Path, ("matriarch.env", ".gitignore", ".matriarch/backup.key"))}
    run("init")
    run("init", "--store", "other", code=2)
    run("init", "--url", "file:other.db", code=2)
    assert {path: path.read_bytes() for path in saved} == saved
    assert Path(".matriarch/backup.key").stat().st_mode & 0o777 == 0o600

    monkeypatch.chdir("prisma")
    assert str(database) in run("backup").stderr
    assert [each["encrypted"] for each in result("backups")["backups"]] == [True] * 3
    assert result("status")["health"] == "healthy"
    assert result("doctor", "backups")["healthy"]
    execute(database, "DELETE FROM note")
    run("restore", code=2)
    run("restore", "--namespace", "shop", "--yes", code=2)
    run("migrate", "reset", "--yes", code=2)
    assert query(database, "SELECT count(*) FROM note") == [0]
    run("restore", "--yes")
    assert query(database, "SELECT count(*) FROM note") == [2]

    monkeypatch.chdir(tmp_path)
    output("git", "init")
    visible = output("git", "ls-files", "--others", "--exclude-standard").split()
    assert visible == [".gitignore", "matriarch.env", "prisma/schema.prisma"]


def test_a_clone_gets_a_key_unless_the_store_needs_the_old_one():
    run("init", "--store", "my backups", "--yes")
    shutil.rmtree(".matriarch")
    assert "[KeyMissing]" in run("init", code=2).stderr
    shutil.rmtree("my backups")
    run("init")
    assert len(result("backups", "--store", "my backups")["backups"]) == 1


def test_sqlite_backups_do_not_count_after_a_move_to_postgresql(tmp_path):
    run("init")
    Path(".env").write_text(f"DATABASE_URL=postgresql://app@/app?host={tmp_path}")
    Path("prisma/migrations/0_init").mkdir(parents=True)
    Path("prisma/migrations/0_init/migration.sql").write_text("CREATE TABLE tag (id int);")

    assert result("status", code=Exit.DEGRADED)["conditions"][1]["reason"] == "StoreUnavailable"
    assert result("migrate", "check", code=2)["error"]["reason"] == "BadSpec"


def test_init_writes_nothing_without_a_database(database):
    database.unlink()
    run("init", code=3)
    assert sorted(map(str, Path().iterdir())) == [".env", "prisma"]


def test_a_copy_of_the_folder_has_its_own_database(tmp_path_factory, monkeypatch):
    execute(Path("db.sqlite3"), NOTES)
    run("init", "--url", f"file:{Path.cwd()}/db.sqlite3")
    monkeypatch.chdir(shutil.copytree(".", tmp_path_factory.mktemp("copy") / "shop"))
    assert Project.find().database(None).url == f"file:{Path.cwd()}/db.sqlite3"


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
    store, url = ("--store", "backups"), f"file:{database}"
    assert result("backup", "--url", url, *store, BACKUP_ENCRYPTION_KEY=KEY)["name"].endswith(".db.gz.enc")
    assert result("backups", *store)["backups"][0]["state"] == "complete, encrypted"
    assert result("doctor", *store)["healthy"]
    run("restore", "--to", "file:copy.db", *store, BACKUP_ENCRYPTION_KEY=KEY)
    settings = read_settings(ServeOptions(url=url, store="backups"))
    assert (len(settings.stores), settings.backups.cron, settings.backups.retention_days) == (1, "0 2 * * *", 30)
    assert settings.backups.lacks_key
    assert content.partition("=")[0] in str(settings.unused)


@pytest.mark.parametrize("name", [".env", "matriarch.env"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows(name, encoding):
    text = "# Über\r\nexport DATABASE_URL = 'file:/data/é.db' # local\r\nBACKUP_STORE=/a, /b \r\n"
    Path(name).write_bytes(text.encode(encoding))
    settings = read_settings(ServeOptions())
    assert (settings.url, *map(address, settings.stores)) == ("file:/data/é.db", "/a", "/b")


def test_settings_apply_without_init_and_unused_ones_are_named():
    unused = ("BACKUP_S3_BUKET", "BACKUP_S3_REGION", "REPLICATION_MODE")
    lines = ["BACKUP_LOCAL=true", "BACKUP_ENCRYPTION=false", "BACKUP_COMPRESSION=no", *(f"{n}=secret" for n in unused)]
    Path(".env").write_text(URL + "\n".join(lines))
    done = run("backup")
    assert done.stdout.endswith(".db\n")
    assert all(name in done.stderr for name in unused)
    assert "secret" not in done.stderr
    run("restore", "--yes")


def test_a_failed_store_does_not_stop_the_others():
    Path(".env").write_text(f"{URL}BACKUP_ENCRYPTION_KEY=not a key, but some text\nBACKUP_STORE=unmounted/a,b")
    assert [each["ok"] for each in result("backup", code=3)["stores"]] == [False, True]
    run("restore", "--yes", BACKUP_ENCRYPTION_KEY="passphrase:not a key, but some text")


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
        assert [len(each["deleted"]) for each in result("expire", "--keep-count", "1")["stores"]] == [1, 1, 1]
        shutil.rmtree(".matriarch")
        for options in ((), ("--store", "s3://offsite")):
            database.unlink()
            run("restore", *options)
            assert query(database, "SELECT count(*) FROM note") == [2]


def test_a_prefix_in_a_configured_container_gets_its_credential():
    lines = ("STORE=azure://acme/backups/shop", "AZURE_ACCOUNT=acme", "AZURE_CONTAINER=backups", "AZURE_KEY=c2VjcmV0")
    Path(".env").write_text("\n".join(f"BACKUP_{line}" for line in lines))
    (spec,) = choose_stores(Project.find(), None, None)
    assert (spec.azure.prefix, find_credential(spec.azure).secret) == ("shop", "c2VjcmV0")
    assert "c2VjcmV0" not in repr(spec)


@pytest.mark.parametrize(
    "files",
    [
        {"prisma/schema.prisma": 'datasource db {\n url = "file:a.db"\n}'},
        {
            "prisma/schema.prisma": 'datasource db {\n url = env("DATABASE_URL")\n directUrl = env("DIRECT")\n}',
            ".env": "DATABASE_URL=file:pooler.db\nDIRECT=file:a.db",
        },
        {"prisma.config.ts": 'datasource: { url: process.env["DB"] }', ".env.local": "DB=file:a.db"},
        {"alembic.ini": "[alembic]\nsqlalchemy.url = file:a.db", ".env": ""},
    ],
)
def test_the_database_is_found_in_the_settings_of_a_tool(files, tmp_path):
    for name, text in files.items():
        Path(name).write_text(text)
    assert find_database(tmp_path, None).url == "file:a.db"


@pytest.mark.parametrize("host", ["db", "/run/postgresql", "::1", ""])
def test_the_url_of_a_django_database(host):
    entry = {"ENGINE": "django.db.backends.postgresql", "NAME": "my shop", "USER": "a@b", "PASSWORD": "p/?#%@"}
    found = parse_url(django_url(entry | {"HOST": host, "PORT": 5433, "OPTIONS": {"sslmode": "require", "pool": True}}))
    expected = {"user": "a@b", "dbname": "my shop", "port": "5433", "sslmode": "require"}
    assert (found.password, found.settings.pop("host", ""), found.settings) == ("p/?#%@", host, expected)


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd")
def test_the_systemd_unit(tmp_path):
    Path("matriarch.env").touch()
    run("serve", "--systemd", "--notify-url", "http://127.0.0.1/secret", code=2)
    unit = run("serve", "--systemd", "--allow-restore").stdout
    assert f"WorkingDirectory={tmp_path}\n" in unit
    assert " --allow-restore\n" in unit
    Path("shop.service").write_text(unit)
    output("systemd-analyze", "verify", "./shop.service")
