"""A server that is named and pinned is reached by its address, of either family, and checked by its name."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import asyncpg
import pytest
from asyncpg.connect_utils import _parse_hostlist  # type: ignore[attr-defined]  # the stubs leave it out

from matriarch.common.errors import Unavailable
from matriarch.postgres.server_spec import ServerSpec
from matriarch.sql import server as module
from matriarch.sql.server import Server


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """What asyncpg was asked for; nobody is there."""
    found: dict[str, Any] = {}

    async def connect(dsn: str, **more: Any) -> None:
        found.update(more, host=_parse_hostlist(parse_qs(urlsplit(dsn).query)["host"][0], 5432)[0], dsn=dsn)
        raise ConnectionRefusedError("nobody")

    monkeypatch.setattr(asyncpg, "connect", connect)
    return found


@pytest.mark.parametrize("address", ["10.1.2.3", "fd00::1:2"])
def test_by_the_address_that_was_reported(
    asked: dict[str, Any], monkeypatch: pytest.MonkeyPatch, address: str, tmp_path: Path
) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    monkeypatch.setattr(module, "_named", lambda settings: context if settings["host"] == "orders-ro" else None)
    spec = ServerSpec(hosts=("orders-ro",), port=5432, user="matriarch_backup", tls=str(tmp_path))
    named = Server.from_spec(spec, "orders-ro")
    with pytest.raises(Unavailable):
        asyncio.run(named.connect())
    assert asked["host"] == ["orders-ro"]
    assert "ssl" not in asked  # asyncpg reads the files itself
    with pytest.raises(Unavailable):
        asyncio.run(named.at(address).connect())
    assert asked["host"] == [address]
    assert asked["ssl"] is context
    assert "ssl" not in asked["dsn"].partition("?")[2].replace("application", "")


def test_certificates_that_are_not_there_are_a_server_that_is_not(asked: dict[str, Any], tmp_path: Path) -> None:
    spec = ServerSpec(hosts=("orders-ro",), port=5432, user="matriarch_backup", tls=str(tmp_path))
    with pytest.raises(Unavailable):
        asyncio.run(Server.from_spec(spec, "orders-ro").at("10.1.2.3").connect())
    assert asked == {}
