"""The REST API's self-issued certificate, and its replacement while the server runs."""

from __future__ import annotations

import asyncio
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from matriarch.common import pki
from matriarch.web.certificate import Tls, mounted_certificate, renew_if_due

HOSTS = ["matriarch-web", "matriarch-web.matriarch-system.svc", "localhost"]
NOW = datetime.now(UTC)
EMPTY_SECRET = dict.fromkeys(("ca.crt", "ca.key", "tls.crt", "tls.key"), "")


def test_certificate_is_kept_until_renewal_is_due() -> None:
    created = renew_if_due(EMPTY_SECRET, HOSTS, NOW)
    assert created is not None
    assert renew_if_due(created, HOSTS, NOW + timedelta(days=59)) is None
    assert "PRIVATE" not in created["ca.crt"]


def test_renewed_leaf_keeps_the_same_ca() -> None:
    first = renew_if_due(EMPTY_SECRET, HOSTS, NOW) or {}
    for later in (
        renew_if_due(first, HOSTS, NOW + timedelta(days=61)),
        renew_if_due(first, [*HOSTS, "other"], NOW),
        renew_if_due({**first, "tls.key": ""}, HOSTS, NOW),
    ):
        assert later is not None
        assert later["ca.crt"] == first["ca.crt"]
        assert later["tls.crt"] != first["tls.crt"]


@pytest.mark.parametrize("part", ["ca.crt", "ca.key"])
def test_damaged_ca_is_replaced(part: str) -> None:
    first = renew_if_due(EMPTY_SECRET, HOSTS, NOW) or {}
    for damaged in ({**first, part: ""}, {**first, part: "x"}):
        later = renew_if_due(damaged, HOSTS, NOW)
        assert later is not None
        assert later["ca.crt"] not in ("", "x", first["ca.crt"])


async def _served_fingerprint(tls: Tls, ca: str, host: str | None) -> str:
    """Return the fingerprint that a new client sees. Without `host`, the client sends no server name."""
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=tls.context)
    async with server:
        port = server.sockets[0].getsockname()[1]
        context = ssl.create_default_context(cadata=ca)
        context.check_hostname = host is not None
        context.verify_flags |= ssl.VERIFY_X509_STRICT  # as newer clients do
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname=host or "")
        found = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.close()
        await writer.wait_closed()
    described = pki.describe(ssl.DER_cert_to_PEM_cert(found))
    assert described is not None
    return described.fingerprint


@pytest.mark.parametrize("host", ["localhost", None])
async def test_new_connections_get_the_newest_certificate(tmp_path: Path, host: str | None) -> None:
    """Simulates updates of a mounted Secret."""
    tls = Tls()
    source = mounted_certificate(tmp_path)
    data = renew_if_due(EMPTY_SECRET, HOSTS, NOW) or {}
    seen = []
    for _ in range(2):
        (tmp_path / "tls.crt").write_text(data["tls.crt"])
        (tmp_path / "tls.key").write_text(data["tls.key"])
        tls.take(await source())
        seen.append(await _served_fingerprint(tls, data["ca.crt"], host))
        data = renew_if_due({**data, "tls.crt": ""}, HOSTS, NOW) or {}
    assert len(set(seen)) == 2

    (tmp_path / "tls.crt").write_text(data["tls.crt"])  # the matching key has not been written yet
    with pytest.raises(ssl.SSLError):
        tls.take(await source())
    assert await _served_fingerprint(tls, data["ca.crt"], host) == seen[-1]
