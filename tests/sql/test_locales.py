"""A backup from a system with other locales. Both servers run here, so the source only pretends to have them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.backup.postgresql.dump import database as dump
from tests.sql.command import CommandError, matriarch

OTHER_SPELLING = "C.65001"  # UTF-8, as Windows numbers it
MISSING = "xx_XX.utf8"
SCHEMA = """
CREATE COLLATION pg_catalog."LOCALE" (locale = 'C');
ALTER DATABASE shop SET lc_time = 'C'; CREATE ROLE reader; ALTER ROLE reader SET lc_time = 'C';
SET ROLE app;
CREATE COLLATION mine (locale = 'C');
CREATE TABLE word (a text COLLATE "LOCALE", b text COLLATE mine, c text DEFAULT 'COLLATE "LOCALE"');
CREATE INDEX ON word (c COLLATE "LOCALE");
CREATE VIEW sorted AS SELECT c FROM word ORDER BY c COLLATE "LOCALE";
RESET ROLE;
UPDATE pg_collation SET collcollate = 'LOCALE', collctype = 'LOCALE' WHERE collname = 'mine';
UPDATE pg_db_role_setting SET setconfig = '{lc_time=LOCALE}';
"""


@pytest.fixture
def back_up(source, target, tmp_path, monkeypatch):
    def take(locale: str, schema: str = SCHEMA, form: str = "plain") -> tuple[str, str]:
        async def with_locale(*arguments, **options):
            return replace(await read_properties(*arguments, **options), collate=locale, ctype=locale)

        read_properties = dump.read_properties
        monkeypatch.setattr(dump, "read_properties", with_locale)
        source.create_database()
        source.sql(schema.replace("LOCALE", locale), "postgres")
        target.sql("CREATE ROLE app LOGIN CREATEDB", "postgres", "postgres")
        (tmp_path / "store").mkdir()
        store = ("--store", str(tmp_path / "store"))
        matriarch("backup", "--url", source.url("postgres"), "--format", form, *store)
        return store

    return take


def assert_usable(target, locale: str) -> None:
    rows = target.sql("INSERT INTO word VALUES ('é', 'é'); SELECT upper(a), upper(b), upper('é'), c FROM word")
    assert rows == [f'É|É|É|COLLATE "{locale}"']


@pytest.mark.parametrize(("user", "form"), [("postgres", "plain"), ("postgres", "directory"), ("app", "plain")])
def test_restore_finds_another_spelling(target, back_up, user, form):
    result = matriarch("restore", *back_up(OTHER_SPELLING, form=form), "--to", target.url(user))
    assert not [warning for warning in result["warnings"] if "locale" in warning]
    assert_usable(target, OTHER_SPELLING)


@pytest.mark.parametrize("user", ["postgres", "app"])
def test_restore_falls_back_only_on_request(target, back_up, user):
    command = ("restore", *back_up(MISSING), "--to", target.url(user))
    with pytest.raises(CommandError, match="--locale-fallback"):
        matriarch(*command)
    assert MISSING in str(matriarch(*command, "--locale-fallback")["warnings"])
    assert_usable(target, MISSING)


def test_copy_check_and_drill_fall_back_with_a_warning(source, target, back_up, tmp_path, capsys):
    store = back_up(MISSING, f"{SCHEMA} INSERT INTO word DEFAULT VALUES")
    (migrations := tmp_path / "migrations").mkdir()
    (migrations / "001_start.sql").write_text("SELECT 1")
    folder = ("--tool", "sql", "--migrations", migrations)
    matriarch("migrate", "adopt", "--url", source.url(), *folder, "--up-to", "001_start")
    matriarch("backup", "--url", source.url("postgres"), *store)
    (migrations / "002_add.sql").write_text("ALTER TABLE word ADD d int")
    for command in (
        ("copy", "--to", target.url()),
        ("drill",),
        ("migrate", "check", *folder),
    ):
        capsys.readouterr()
        matriarch(*command, *store)
        assert MISSING in capsys.readouterr().out


def test_failure_under_a_fallback_does_not_mark_the_backup_as_damaged(back_up):
    schema = """
        CREATE COLLATION pg_catalog."LOCALE" (locale = 'C');
        CREATE TABLE word (a text COLLATE "LOCALE" CHECK (upper(a) = a));
        INSERT INTO word VALUES ('é');
    """
    store = back_up(MISSING, schema)
    before = matriarch("backups", *store)
    with pytest.raises(CommandError, match=MISSING):
        matriarch("drill", *store)
    assert matriarch("backups", *store) == before
