"""Which variables a rehearsed or deployed command gets with another address."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.cli.standalone.migration_project import choose_command
from matriarch.migrations.database import Timeouts
from matriarch.migrations.other_tools.deploy_settings import DeploySettings
from matriarch.migrations.other_tools.redirection import ApplicationSettings

REAL = "postgresql://app:secret@db/shop"
COPY = "postgresql://app:temporary@127.0.0.1:6000/shop"
FILE = "file:/project/data/shop.db"


def settings(*sources, real=(REAL,)):
    return ApplicationSettings(sources, real, [Path("/project")])


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("ANYTHING", REAL, COPY),
        ("ADMIN", "postgresql+asyncpg://admin@pooler:6543/shop?ssl=true", COPY.replace("ql:", "ql+asyncpg:")),
        (
            "FLYWAY_URL",
            "jdbc:postgresql://db/shop",
            "jdbc:postgresql://127.0.0.1:6000/shop?user=app&password=temporary",
        ),
        ("POSTGRES_URL", "postgresql://localhost/development", COPY),
        ("LEGACY_DATABASE_URL", "postgresql://db/legacy", None),
        ("APP_NAME", "shop", None),
        ("SHADOW_DATABASE_URL", "postgresql://db:5433/shop", None),
        ("DSN", "host=db dbname=shop", "host='127.0.0.1' port='6000' dbname='shop' user='app' password='temporary'"),
        ("NET", "Host=db;Database=shop", "host=127.0.0.1;port=6000;database=shop;username=app;password=temporary"),
        ("PDO", "pgsql:host=db;dbname=shop", "pgsql:host=127.0.0.1;port=6000;dbname=shop;user=app;password=temporary"),
    ],
)
def test_a_url_is_redirected_unless_it_names_a_second_database(name, value, expected):
    assert settings({}, {name: value}).for_copy(f"{COPY}?sslmode=verify-full").get(name) == expected


def test_every_database_is_redirected_if_the_real_one_is_unknown():
    assert settings({"STORAGE": "postgresql://db/other"}, real=()).for_copy(COPY) == {"STORAGE": COPY}


def test_pieces_from_several_sources_are_redirected_and_completed():
    changes = settings({"SHOP_DB_NAME": "shop"}, {"SHOP_DB_HOST": "db", "SHOP_DB_PASS": "secret"}).for_copy(COPY)
    assert changes["SHOP_DB_HOST"] == "127.0.0.1"
    assert changes["SHOP_DB_PORT"] == "6000"
    assert changes["SHOP_DB_PASS"] == "temporary"


def test_both_spellings_of_a_piece_are_redirected():
    changes = settings({"POSTGRES_DB": "shop", "POSTGRES_HOST": "db", "DB_HOST": "db:5432"}).for_copy(COPY)
    assert (changes["POSTGRES_HOST"], changes["DB_HOST"]) == ("127.0.0.1", "127.0.0.1:6000")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("./data/shop.db", "/copy.db"),
        ("file:data/shop.db?mode=rwc", "file:/copy.db"),
        ("sqlite+aiosqlite:///data/shop.db", "sqlite+aiosqlite:////copy.db"),
        ("data/cache.db", None),
    ],
)
def test_a_sqlite_file_keeps_its_form(value, expected):
    assert settings({"STORAGE": value}, real=[FILE]).for_copy("file:/copy.db").get("STORAGE") == expected


def test_a_developers_file_is_hidden_from_a_rehearsal_on_postgresql():
    assert settings({"SQLITE_PATH": "shop.db"}, real=()).for_copy(COPY) == {"SQLITE_PATH": "/dev/null"}


def test_a_url_among_the_arguments_is_redirected():
    words = ["tool", f"--url={REAL}", REAL, "shop"]
    assert settings().redirect_arguments(words, COPY, is_copy=True) == ["tool", f"--url={COPY}", COPY, "shop"]


def deploy(*sources, url=REAL, is_rehearsed=True, aliases=()):
    return DeploySettings(settings(*sources, real=[url]), url, is_rehearsed, aliases)


def test_a_deploy_without_a_rehearsal_redirects_only_the_main_database():
    development = {"POSTGRES_URL": "postgresql://localhost/shop", "SHADOW_URL": "postgresql://old/shop", "LIVE": REAL}
    assert deploy({}, development, is_rehearsed=False).variables() == {"POSTGRES_URL": REAL, "LIVE": REAL}


@pytest.mark.parametrize(
    "other",
    [
        {"SQLALCHEMY_DATABASE_URI": "postgresql://db/wrong"},
        {"SHOP_DSN": "postgresql://wrong/shop"},
        {"DB_HOST": "wrong", "DB_NAME": "shop", "DB_USER": "wrong"},
        {"DB_HOST": "wrong"},
        {"POSTGRES_DB": "shop", "POSTGRES_HOST": "db", "DB_HOST": "wrong"},
        {"POSTGRES_URL": REAL.replace("secret", "wrong")},
    ],
)
def test_a_deploy_redirects_what_its_rehearsal_does(other):
    target = {"STAGING_URL": REAL}
    for sources in ([other | target], [{}, other | target], [other, target], [target, other], [{}, target, other]):
        variables = deploy(*sources).variables()
        assert variables.keys() == settings(*sources).for_copy(COPY).keys()
        assert "wrong" not in str(variables)


def test_an_exported_piece_does_not_lead_a_right_file_elsewhere():
    assert deploy({"DB_HOST": "wrong"}, {"DB_HOST": "db", "DB_NAME": "shop"}).variables()["DB_HOST"] == "db"


@pytest.mark.parametrize(
    ("url", "own"),
    [
        (REAL, {"MIGRATION_URL": "postgresql+asyncpg://admin@db/shop?ssl=require"}),
        (REAL, {"DB_HOST": "db", "DB_NAME": "shop", "DB_USER": "admin", "DB_PASSWORD": "other"}),
        (REAL, {"SPRING_DATASOURCE_URL": "jdbc:postgresql://db/shop", "SPRING_DATASOURCE_USERNAME": "admin"}),
        (FILE, {"STORAGE": "file:data/shop.db?_fk=1"}),
    ],
)
def test_a_deploy_keeps_the_settings_for_its_own_database(url, own):
    assert deploy({}, own, url=url).variables().items() >= own.items()


def test_the_tool_chooses_between_files_that_both_name_the_target():
    assert deploy({}, {"POSTGRES_URL": REAL}, {"POSTGRES_URL": "postgresql://admin@db/shop"}).variables() == {}


def test_another_address_is_kept_only_if_it_is_shown_to_be_the_target():
    direct = "postgresql://admin@direct/shop"
    exported = {"DATABASE_URL": REAL, "MIGRATION_URL": direct}
    production = {"MIGRATION_URL": "postgresql://admin@production/shop"}
    assert deploy(exported, production).possible_aliases([]) == {direct}
    assert deploy(exported, production).variables()["MIGRATION_URL"] == REAL
    assert deploy(exported, production, aliases=[direct]).variables() == exported


def test_another_schema_is_not_the_target():
    url = f"{REAL}?schema=staging"
    assert deploy({"POSTGRES_URL": f"{REAL}?schema=live"}, url=url).variables() == {"POSTGRES_URL": url}


def test_the_projects_database_is_redirected_although_an_exported_url_names_staging(tmp_path, monkeypatch):
    staging = "postgresql://app@127.0.0.1:1/staging"
    (tmp_path / ".env").write_text("SHOP_STORAGE=postgresql://app@127.0.0.1:1/shop\n")
    (tmp_path / "matriarch.env").write_text("DATABASE_FROM=.env:SHOP_STORAGE\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DATABASE_URL", staging)

    command = choose_command(staging, None, "command", ["./migrate.sh"], Timeouts())

    assert "127.0.0.1:2" in command.settings.for_copy("postgresql://app@127.0.0.1:2/staging")["SHOP_STORAGE"]


def test_the_url_of_a_server_without_a_database_stays():
    source = {"SERVER": "postgresql://app:secret@db", "DATABASE_URL": REAL}
    assert settings(source).redirect(REAL, is_copy=False, by_name=False).keys() == {"DATABASE_URL"}
