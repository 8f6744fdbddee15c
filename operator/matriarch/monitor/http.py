"""A minimal HTTP server and client for GET requests, because aiohttp would take a third of the memory budget."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import msgspec

log = logging.getLogger(__name__)

MAX_CONNECTIONS = 64
MAX_HEADER_BYTES = 16 * 1024
MAX_RESPONSE_BYTES = 8 * 2**20
IO_TIMEOUT = 10.0  # seconds, for reading a request and for sending a response


@dataclass(frozen=True, slots=True)
class Request:
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    """The names are in lower case."""
    client_name: str = ""
    """The common name in the client's verified certificate."""


@dataclass(frozen=True, slots=True)
class Response:
    body: bytes
    status: HTTPStatus = HTTPStatus.OK
    content_type: str = "application/json"


def json_response(document: Any) -> Response:
    return Response(json.dumps(document, separators=(",", ":"), default=msgspec.to_builtins).encode())


def error_response(status: HTTPStatus, reason: str, message: str) -> Response:
    return Response(json.dumps({"reason": reason, "message": message}).encode(), status)


class HttpServer:
    """Answers one request per connection."""

    def __init__(self, handle: Callable[[Request], Awaitable[Response]]) -> None:
        self._handle = handle
        self._connections = 0
        self._server: asyncio.Server | None = None

    async def listen(self, address: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        """Start listening, unless the server already does. An empty address means all. Raises OSError."""
        if self._server is None:
            timeout = IO_TIMEOUT if tls else None
            self._server = await asyncio.start_server(
                self._serve, address or None, port, limit=MAX_HEADER_BYTES, ssl=tls, ssl_handshake_timeout=timeout
            )

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            response = await self._respond(reader, _client_name(writer.get_extra_info("peercert")))
            head = (
                f"HTTP/1.1 {response.status.value} {response.status.phrase}\r\n"
                f"Content-Type: {response.content_type}\r\nContent-Length: {len(response.body)}\r\n"
                "Cache-Control: no-store\r\nConnection: close\r\n\r\n"
            )
            writer.write(head.encode() + response.body)
            writer.close()
            await asyncio.wait_for(writer.wait_closed(), IO_TIMEOUT)
        except (OSError, EOFError):
            writer.transport.abort()  # The client disconnected or is too slow.
        finally:
            self._connections -= 1

    async def _respond(self, reader: asyncio.StreamReader, client_name: str) -> Response:
        is_busy = self._connections > MAX_CONNECTIONS
        try:
            first_line, headers = await asyncio.wait_for(_read_head(reader), 0.1 if is_busy else IO_TIMEOUT)
            method, target, _ = first_line.split(" ")
            url = urlsplit(target)
        except (ValueError, asyncio.LimitOverrunError):
            return error_response(HTTPStatus.BAD_REQUEST, "BadRequest", "The request is malformed or too long.")
        if is_busy:
            return error_response(HTTPStatus.TOO_MANY_REQUESTS, "TooManyRequests", "The monitor is busy. Try again.")
        if method != "GET":
            return error_response(HTTPStatus.METHOD_NOT_ALLOWED, "MethodNotAllowed", "The monitor takes only GET.")
        request = Request(url.path, dict(parse_qsl(url.query, keep_blank_values=True)), headers, client_name)
        try:
            return await self._handle(request)
        except Exception:
            log.exception("GET %s failed", url.path)
            return error_response(HTTPStatus.INTERNAL_SERVER_ERROR, "InternalError", "See the Pod's log for the cause.")


async def get_json(address: str, port: int, target: str, *, tls: ssl.SSLContext, server_name: str) -> Any:
    """Fetch a document from another monitor. Raises OSError, EOFError or ValueError."""
    async with asyncio.timeout(IO_TIMEOUT):
        reader, writer = await asyncio.open_connection(address, port, ssl=tls, server_hostname=server_name)
        with contextlib.closing(writer):
            writer.write(f"GET {target} HTTP/1.1\r\nHost: {server_name}\r\n\r\n".encode())
            status, headers = await _read_head(reader)
            length = int(headers.get("content-length", "0"))
            if not status.startswith("HTTP/1.1 200 ") or length > MAX_RESPONSE_BYTES:
                raise ValueError(f"the response was {status} with {length} bytes")
            return json.loads(await reader.readexactly(length))


async def _read_head(reader: asyncio.StreamReader) -> tuple[str, dict[str, str]]:
    first_line, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").rstrip("\r\n").split("\r\n")
    fields = (line.partition(":") for line in lines)
    return first_line, {name.lower(): value.strip() for name, _, value in fields}


def _client_name(certificate: dict[str, Any] | None) -> str:
    subject = (certificate or {}).get("subject", ())
    return next((str(value) for names in subject for key, value in names if key == "commonName"), "")
