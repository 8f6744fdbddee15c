"""Database URLs as libpq, drivers and ORMs write them."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import quote

import asyncpg
import pytest
from hypothesis import example, given, seed, settings
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.sql.server import Server, explain_connect
from matriarch.sql.url import public_url, with_database


@pytest.mark.parametrize(
    ("url", "expected", "password"),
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
def test_url_is_parsed_into_settings_and_password(url: str, expected: dict[str, str], password: str | None) -> None:
    found = Server.from_url(url)
    assert (dict(found.settings), found.password) == (expected, password)


@pytest.mark.parametrize("url", ["mysql://u:s3cret@db/app", "u:s3cret@db", "postgresql://u:s3cret@db/app?x"])
def test_a_refusal_quotes_no_password(url: str) -> None:
    with pytest.raises(Refused) as error:
        Server.from_url(url)
    assert "s3cret" not in str(error.value)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("schema=s&connection_limit=1&pool_timeout=0&socket_timeout=3&pgbouncer=true&statement_cache_size=0&", {}),
        ("schema=s&connect_timeout=30&sslmode=require", {"connect_timeout": "30", "sslmode": "require"}),
        ("host=/cloudsql/p:r:i", {"host": "/cloudsql/p:r:i"}),
        ("host=other", {}),
        ("host=other&schema=s", {"host": "other"}),
        ("sslcert=c.pem&sslkey=k.pem", {"sslcert": "c.pem", "sslkey": "k.pem"}),
        ("sslcert=ca.pem", {"sslmode": "verify-ca", "sslrootcert": "CA"}),
        ("sslcert=ca.pem&sslaccept=strict&sslmode=require", {"sslmode": "verify-full", "sslrootcert": "CA"}),
        ("sslcert=ca.pem&sslaccept=misspelt", {"sslmode": "verify-full", "sslrootcert": "CA"}),
        ("sslcert=ca.pem&sslaccept=accept_invalid_certs&sslmode=require", {"sslmode": "require"}),
        ("sslaccept=accept_invalid_certs&sslmode=verify-full", {"sslmode": "verify-full"}),
        ("sslaccept=strict&sslmode=disable", {"sslmode": "disable"}),
    ],
)
def test_prisma_parameters(
    query: str, expected: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca = tmp_path / "prisma" / "ca.pem"
    ca.parent.mkdir()
    ca.touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    server = Server.from_url(f"postgresql://localhost/app?{query}")
    expected = {name: str(ca) if value == "CA" else value for name, value in expected.items()}
    assert server.settings == {"host": "localhost", "dbname": "app", **expected}
    assert server.schema == ("s" if "schema" in query else None)


@pytest.mark.parametrize("scheme", ["prisma", "prisma+postgres"])
def test_prisma_proxy_is_refused(scheme: str) -> None:
    with pytest.raises(Refused, match="DIRECT_URL") as error:
        Server.from_url(f"{scheme}://proxy.example/?api_key=s3cret")
    assert "s3cret" not in str(error.value)


APP = {"user": "u", "host": "db", "dbname": "app"}


@pytest.mark.parametrize(
    ("url", "more", "password"),
    [
        ("postgresql+asyncpg://u:w@db/app?ssl=require&prepared_statement_cache_size=0", {"sslmode": "require"}, "w"),
        ("PostgreSQL+psycopg2://u:w@db/app", {}, "w"),
        ("postgis://u:w@db/app?ssl=false", {"sslmode": "disable"}, "w"),
        ("jdbc:postgresql://db/app?user=u&password=p@ss/#1&tcpKeepAlive=true", {}, "p@ss/#1"),
        ("jdbc:postgresql://db/app?user=u&connectTimeout=2&currentSchema=s", {"connect_timeout": "2"}, None),
        (
            "postgres://u@db/app?ssl=true&sslfactory=org.ssl.NonValidatingFactory",
            {"sslmode": "require"},
            None,
        ),
        ("postgres://u@db/app?ssl=true&sslrootcert=ca.pem", {"sslmode": "verify-full", "sslrootcert": "ca.pem"}, None),
        ("postgres://u@db/app?ssl=true&sslmode=require", {"sslmode": "require"}, None),
        (
            "postgres://u@db/app?sslmode=disable&search_path=s&serverVersion=16",
            {"sslmode": "disable"},
            None,
        ),
        ("postgres://db?username=u&database=app", {}, None),
        ('"postgresql://u:w@db/app?schema=public"\r\n', {}, "w"),
        ("\ufeffexport DATABASE_URL='postgresql://u:w@db/app'", {}, "w"),
        ("postgresql://u:Sesame/open@db/app", {}, "Sesame/open"),
        ("postgresql://u:12/a@b?c=d@db/app?schema=a@b", {}, "12/a@b?c=d"),
        ("postgresql://u:a?user=b@db/app", {}, "a?user=b"),
        ("postgresql://u:ab%qz%ff@db/app", {}, "ab%qz%ff"),
        ("postgresql://u@db/my@app", {"dbname": "my@app"}, None),
        ("postgresql://u@srv:a/b@db/app", {"user": "u@srv"}, "a/b"),
    ],
)
def test_urls_of_drivers(url: str, more: dict[str, str], password: str | None) -> None:
    found = Server.from_url(url)
    assert (dict(found.settings), found.password) == (APP | more, password)


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://u:s3cret",
        "postgresql://u:s3cret/app",
        "postgresql://u:a@s3cret/b@db",  # The database may be `b@db`.
        "postgresql://u:s3cret@db:99999/app",
        "postgresql://u:s3cret@[::1/app",
        "postgresql://u:s3cret%00@db/app",
        "postgresql://u:s3cret\udce4@db/app",
        "postgresql://db/app?password=a&s3cret",
        "postgresql://db/app?password=a&ssls3cret=b",
        "postgresql://u:s3cret@db/app?sslmod=verify-full",
        "host=db password=s3cret://",
    ],
)
def test_unusable_urls_are_refused_without_the_password(url: str) -> None:
    with pytest.raises(Refused) as error:
        Server.from_url(url)
    assert error.value.reason == "BadSpec"
    assert "s3cret" not in str(error.value)


MARKS = ("Zq", "7391")
PASSWORDS = st.lists(st.sampled_from([*MARKS, *MARKS, *"@/?#:&=%[],+ '\"\\ä"]), min_size=1, max_size=9).map("".join)
TEMPLATES = [
    f"{scheme}://u:{{}}@{rest}"
    for scheme in ("postgresql", "postgresql+asyncpg", "mysql")
    for rest in ("db", "db:5432", "db/app", "[::1]:5432/app?schema=public", "/app?host=/run", "db/app?sslmod=x")
] + ["jdbc:postgresql://db:5432/app?user=u&password={}", "postgresql://u@db/app?password={}&sslmode=require"]


@seed(1)
@settings(max_examples=300, deadline=None)
@given(st.sampled_from(TEMPLATES), PASSWORDS)
@example("postgresql://u:{}@db/app", "Zq/7391")
def test_no_part_of_a_password_is_shown(template: str, password: str) -> None:
    """Messages are built from the settings, so no part of the password may end up there either."""
    try:
        shown = repr(Server.from_url(template.format(password)))
    except Refused as error:
        shown = str(error)
    assert not any(mark in shown for mark in MARKS)


@seed(1)
@settings(deadline=None)
@given(PASSWORDS)
def test_a_password_arrives_whole(password: str) -> None:
    spellings = [quote(password, safe="")]
    if "%" not in password:
        spellings.append(password)
    for text in spellings:
        found = Server.from_url(f"postgresql://u:{text}@db/app?schema=public")
        assert (dict(found.settings), found.password) == (APP, password)


def test_a_pooler_is_a_fault_of_the_url() -> None:
    error = asyncpg.ProtocolViolationError("unsupported startup parameter: search_path")
    assert explain_connect(error, "db:6432", "app").reason == "BadSpec"


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        (
            "postgres://app:p@ss/word@db:6432/shop?schema=app&sslmode=require",
            "postgresql://app@db:6432/a%20copy?sslmode=require",
        ),
        ("postgresql://app@db?password=secret&dbname=shop", "postgresql://app@db/a%20copy"),
        ("postgresql:///shop?host=/run/postgresql&port=5433", "postgresql:///a%20copy?host=/run/postgresql&port=5433"),
    ],
)
def test_the_url_of_a_copy_keeps_the_login_but_shows_no_password(url: str, shown: str) -> None:
    original = Server.from_url(url)
    copy = with_database(url, "a copy")
    assert Server.from_url(copy).settings == {**original.settings, "dbname": "a copy"}
    assert Server.from_url(copy).password == original.password
    assert public_url(copy) == shown
