"""A failed request is described by its cause."""

import asyncio
import socket

import aiohttp
import pytest

from matriarch.common.connection_errors import connection_error_text


@pytest.fixture
def closed_port():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


async def test_refused_request_names_the_address_and_the_cause(closed_port):
    async with aiohttp.ClientSession() as session:
        with pytest.raises(aiohttp.ClientError) as raised:
            await session.get(f"http://127.0.0.1:{closed_port}/")
    assert connection_error_text(raised.value) == f"cannot connect to 127.0.0.1:{closed_port}: Connection refused"


async def test_refused_connection_names_the_cause(closed_port):
    with pytest.raises(ConnectionRefusedError) as raised:
        await asyncio.open_connection("127.0.0.1", closed_port)
    assert connection_error_text(raised.value) == "Connection refused"


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (TimeoutError(), "no response"),
        (aiohttp.ServerDisconnectedError(), "Server disconnected"),
        (ConnectionResetError(), "ConnectionResetError"),
    ],
)
def test_other_errors_have_a_text(error, text):
    assert connection_error_text(error) == text
