"""The URL of a database, as libpq reads it."""

from __future__ import annotations

from pathlib import Path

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
