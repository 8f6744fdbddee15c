"""The name server that gives PgBouncer the primary's address."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.pooler import resolver
from matriarch.agent.pooler.resolver import Resolver, response

A, AAAA = b"\0\x01", b"\0\x1c"


def query(record_type):
    return b"id\x01\0\0\x01\0\0\0\0\0\0" + b"\x09orders-rw\x04prod\x03svc\0" + record_type + b"\0\x01"


@pytest.mark.parametrize(
    ("record_type", "address", "code", "data"),
    [
        (A, "10.1.2.3", 0, bytes([10, 1, 2, 3])),
        (AAAA, "fd00::7", 0, b"\xfd" + bytes(14) + b"\x07"),
        (AAAA, "10.1.2.3", 0, None),
        (A, "fd00::7", 0, None),
        (A, None, 2, None),
    ],
)
def test_a_response_has_only_the_requested_family_and_is_not_cached(record_type, address, code, data):
    asked = query(record_type)
    answer = response(asked + b"an EDNS record", address)
    assert (answer[:2], answer[3] & 15, answer[7]) == (b"id", code, data is not None)
    record = b"\xc0\x0c" + record_type + b"\0\x01" + bytes(5) + bytes([len(data)]) + data if data else b""
    assert answer[12:] == asked[12:] + record


def test_an_incomplete_query_is_rejected():
    for length in range(len(query(A))):
        with pytest.raises(ValueError, match=r"incomplete|not found"):
            response(query(A)[:length], "10.1.2.3")


async def test_the_clusters_dns_is_needed_only_without_a_primary(tmp_path, monkeypatch):
    loop = asyncio.get_running_loop()
    primary = AsyncMock(return_value="10.0.0.1")
    server = Resolver("orders-rw.prod.svc", primary)
    await server.start(tmp_path / "resolv.conf")
    port = int((tmp_path / "resolv.conf").read_text().split()[1].removeprefix("127.0.0.1:"))
    dns = AsyncMock(side_effect=[[(0, 0, 0, "", ("10.96.0.9", 0))], socket.gaierror("down")])
    monkeypatch.setattr(loop, "getaddrinfo", dns)
    monkeypatch.setattr(resolver, "SERVICE_ADDRESS_TTL", 0)

    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)

        async def resolve():
            client.sendto(query(A), ("127.0.0.1", port))
            return socket.inet_ntoa((await asyncio.wait_for(loop.sock_recv(client, 512), 10))[-4:])

        assert (await resolve(), dns.call_count) == ("10.0.0.1", 0)
        primary.return_value = None
        assert (await resolve(), dns.call_count) == ("10.96.0.9", 1)
        assert (await resolve(), dns.call_count) == ("10.96.0.9", 2)
    server.close()
