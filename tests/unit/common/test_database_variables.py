"""Which variables name a database, as a URL or in pieces."""

import pytest

from matriarch.common.database_variables import find_settings


def settings(text):
    return find_settings(dict(word.split("=", 1) for word in text.split()))


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ("STORAGE=postgres://h/shop CACHE=redis://h/0 LOGO=file:logo.png", {"STORAGE": "postgres://h/shop"}),
        ("REPO=ecto://h/shop", {"REPO": "postgresql://h/shop"}),
        ("URI=sqlite+aiosqlite:///a.db TEST_DB=sqlite:///:memory:", {"URI": "sqlite:///a.db"}),
        ("DB_HOST=h DB_PORT=1 DB_NAME=shop DB_USER=u DB_PASS=p/@", {"DB_NAME": "postgresql://u:p%2F%40@h:1/shop"}),
        ("PGHOST=h PGDATABASE=shop PGSSLMODE=require", {"PGDATABASE": "postgresql://h/shop?sslmode=require"}),
        ("DB_HOST=h:1 POSTGRES_DB=shop POSTGRES_USER=u", {"POSTGRES_DB": "postgresql://u@h:1/shop"}),
        ("APP_DB_NAME=shop APP_DB_USER_NAME=u DB_HOST=other", {"APP_DB_NAME": "postgresql://u@/shop", "DB_HOST": None}),
        ("DB_NAME=a DB_NAME_TEST=b", {"DB_NAME": "postgresql:///a", "DB_NAME_TEST": "postgresql:///b"}),
        ("DB_CLIENT=better-sqlite3 DB_FILENAME=data DB_HOST=h DB_NAME=shop", {"DB_FILENAME": "sqlite:data"}),
        ("DB_CLIENT=pg DB_FILENAME=a.db DB_HOST=h DB_NAME=shop", {"DB_NAME": "postgresql://h/shop"}),
        ("DATABASE=var/a.sqlite3", {"DATABASE": "sqlite:var/a.sqlite3"}),
        ("DB_CONNECTION=mysql DB_DATABASE=shop", {}),
        ("DB_PORT=3306 DB_DATABASE=shop", {}),
        ("REDIS_DB=0 MONGO_DB_NAME=shop SMTP_HOST=h USER=u PATH=/bin GEO_DB_PATH=a.mmdb DB_NAME=", {}),
    ],
)
def test_settings_are_recognised_by_content(variables, expected):
    assert {setting.variable: setting.url for setting in settings(variables)} == expected


def test_a_group_names_the_variable_of_each_piece():
    (found,) = settings("POSTGRES_SERVER=h POSTGRES_DB=shop DB_PORT=1")
    assert found.names == {"host": "POSTGRES_SERVER", "name": "POSTGRES_DB", "port": "DB_PORT"}
