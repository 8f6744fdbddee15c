"""Which variables a rehearsed or deployed command gets with another address."""

from __future__ import annotations

from pathlib import Path

import pytest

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
    assert settings().arguments_for_copy(words, COPY) == ["tool", f"--url={COPY}", COPY, "shop"]


def test_a_deploy_does_not_follow_a_file_for_another_database():
    development = {"POSTGRES_URL": "postgresql://localhost/shop", "LEGACY_URL": "postgresql://old/shop"}
    assert settings({"DATABASE_URL": REAL}, development).for_deploy(REAL) == {"POSTGRES_URL": REAL}


def test_a_deploy_keeps_the_settings_for_its_own_database():
    exported = {"DATABASE_URL": REAL, "MIGRATION_URL": "postgresql://admin@direct/shop"}
    changes = settings(exported, {"MIGRATION_URL": "postgresql://localhost/dev"}).for_deploy(REAL)
    assert exported | changes == exported
