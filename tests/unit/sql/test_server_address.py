"""A pinned server is reached by its IPv4 or IPv6 address, and its certificate is checked against its name."""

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
def connect_args(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Record the arguments of `asyncpg.connect`, and refuse the connection."""
    found: dict[str, Any] = {}

    async def connect(dsn: str, **more: Any) -> None:
        found.update(more, host=_parse_hostlist(parse_qs(urlsplit(dsn).query)["host"][0], 5432)[0], dsn=dsn)
        raise ConnectionRefusedError("refused")

    monkeypatch.setattr(asyncpg, "connect", connect)
    return found


@pytest.mark.parametrize("address", ["10.1.2.3", "fd00::1:2"])
def test_pinned_server_is_reached_by_address(
    connect_args: dict[str, Any], monkeypatch: pytest.MonkeyPatch, address: str, tmp_path: Path
) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    monkeypatch.setattr(
        module, "_verify_full_context", lambda settings: context if settings["host"] == "orders-ro" else None
    )
    spec = ServerSpec(hosts=("orders-ro",), port=5432, user="matriarch_backup", tls=str(tmp_path))
    named = Server.from_spec(spec, "orders-ro")
    with pytest.raises(Unavailable):
        asyncio.run(named.connect())
    assert connect_args["host"] == ["orders-ro"]
    assert "ssl" not in connect_args  # asyncpg reads the files itself
    with pytest.raises(Unavailable):
        asyncio.run(named.at(address).connect())
    assert connect_args["host"] == [address]
    assert connect_args["ssl"] is context
    assert "ssl" not in connect_args["dsn"].partition("?")[2].replace("application", "")


def test_missing_certificates_raise_unavailable(connect_args: dict[str, Any], tmp_path: Path) -> None:
    spec = ServerSpec(hosts=("orders-ro",), port=5432, user="matriarch_backup", tls=str(tmp_path))
    with pytest.raises(Unavailable):
        asyncio.run(Server.from_spec(spec, "orders-ro").at("10.1.2.3").connect())
    assert connect_args == {}
