"""The URL of a database, as libpq reads it."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.engines.postgresql.server import Server


@pytest.mark.parametrize(
    ("url", "settings", "password"),
    [
        ("postgresql://u:w@db/app", {"user": "u", "host": "db", "dbname": "app"}, "w"),
        ("postgres://u:a%40b%2F@db:6432/app", {"user": "u", "host": "db", "port": "6432", "dbname": "app"}, "a@b/"),
        ("postgresql://u:s3cret!#1?x@db/app", {"user": "u", "host": "db", "dbname": "app"}, "s3cret!#1?x"),
        ("postgresql://u:a@b@db/app", {"user": "u", "host": "db", "dbname": "app"}, "a@b"),
        ("postgresql://u@[fd00::5]:5433/app", {"user": "u", "host": "fd00::5", "port": "5433", "dbname": "app"}, None),
        ("postgresql:///app?host=/run/pg", {"host": "/run/pg", "dbname": "app"}, None),
        ("postgresql://a,b:5433/", {"host": "a,b", "port": "5432,5433"}, None),
    ],
)
def test_what_is_taken(url: str, settings: dict[str, str], password: str | None) -> None:
    found = Server.from_url(url)
    assert (dict(found.settings), found.password) == (settings, password)


@pytest.mark.parametrize("url", ["mysql://u:s3cret@db/app", "u:s3cret@db", "postgresql://u:s3cret@db/app?x"])
def test_a_refusal_quotes_no_password(url: str) -> None:
    with pytest.raises(Refused) as error:
        Server.from_url(url)
    assert "s3cret" not in str(error.value)
