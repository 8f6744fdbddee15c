"""A name server on the loopback address, which gives PgBouncer the primary's address for the write Service's name.

PgBouncer verifies the server's certificate against the host that it connects to, and has no `hostaddr`. With this
server it still verifies the Service's name, but waits neither for kube-proxy nor for the cluster's DNS. It asks for
each new server connection. See docs/decisions/pooler-route.md.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
import struct
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

log = logging.getLogger(__name__)

LOOKUP_TIMEOUT = 5.0
"""Seconds that the cluster's DNS may take to resolve the Service."""
SERVICE_ADDRESS_TTL = 15.0
"""Seconds for which the Service's address is reused. This is PgBouncer's own default."""
_ATTEMPTS = 8
"""PgBouncer's resolver first waits 250 ms, and doubles that up to 5 s. A busy Pod so has over ten seconds to answer."""

# The message format of RFC 1035, 4.1
_HEADER = struct.Struct("!2sHHHHH")  # id, flags, and the numbers of questions, answers and other records
_RECORD = struct.Struct("!HHHIH")  # name, type, class, time to live, length of the address
_RESPONSE_FLAGS = 0x8580  # an authoritative response, with recursion
_SERVER_FAILURE = 2
_NAME_OF_QUESTION = 0xC000 | _HEADER.size
_INTERNET = 1
_RECORD_TYPES = {4: 1, 6: 28}  # A and AAAA, by IP version


class Resolver(asyncio.DatagramProtocol):
    """Answers each query with the address from `primary`, or with that of `service` if `primary` returns None."""

    def __init__(self, service: str, primary: Callable[[], Awaitable[str | None]]) -> None:
        self._service = service
        self._primary = primary
        self._transport: asyncio.DatagramTransport | None = None
        self._replies: set[asyncio.Task[None]] = set()
        self._lookup_lock = asyncio.Lock()
        self._service_address: str | None = None
        self._next_lookup = 0.0

    async def start(self, resolv_conf: Path) -> None:
        """Listen on a free port, and write the file that leads PgBouncer there."""
        loop = asyncio.get_running_loop()
        self._transport, _ = await loop.create_datagram_endpoint(lambda: self, local_addr=("127.0.0.1", 0))
        _, port = self._transport.get_extra_info("sockname")
        await asyncio.to_thread(resolv_conf.write_text, f"nameserver 127.0.0.1:{port}\noptions attempts:{_ATTEMPTS}\n")

    def close(self) -> None:
        for reply in self._replies:
            reply.cancel()
        if self._transport is not None:
            self._transport.close()

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        reply = asyncio.create_task(self._reply(data, addr))
        self._replies.add(reply)
        reply.add_done_callback(self._replies.discard)

    async def _reply(self, query: bytes, sender: tuple[str, int]) -> None:
        address = await self._primary()
        if address is None:
            await self._resolve_service()
            address = await self._primary() or self._service_address  # The primary may have been found meanwhile.
        assert self._transport is not None
        try:
            self._transport.sendto(response(query, address), sender)
        except ValueError as error:
            log.warning("ignoring an invalid DNS query: %s", error)

    async def _resolve_service(self) -> None:
        """Refresh the Service's address when it is due. It rarely changes, so a failure keeps the last one."""
        async with self._lookup_lock:
            if time.monotonic() < self._next_lookup:
                return
            try:
                async with asyncio.timeout(LOOKUP_TIMEOUT):
                    found = await asyncio.get_running_loop().getaddrinfo(self._service, None, type=socket.SOCK_STREAM)
                self._service_address = str(found[0][4][0])
            except OSError as error:
                log.warning("cannot resolve %s: %s", self._service, str(error) or "no response")
            self._next_lookup = time.monotonic() + (SERVICE_ADDRESS_TTL if self._service_address else 1.0)


def response(query: bytes, address: str | None) -> bytes:
    """Return the response to a query, which may not be cached. Without an address, it reports a failure.

    Raises ValueError if the query is incomplete.
    """
    question_end = query.index(0, _HEADER.size) + 5  # The name ends with a zero, and its type and class follow.
    if len(query) < question_end:
        raise ValueError("its question is incomplete")
    query_id = query[:2]
    question = query[_HEADER.size : question_end]
    if address is None:
        return _HEADER.pack(query_id, _RESPONSE_FLAGS | _SERVER_FAILURE, 1, 0, 0, 0) + question
    ip = ipaddress.ip_address(address)
    record_type = int.from_bytes(question[-4:-2])
    if record_type != _RECORD_TYPES[ip.version]:
        return _HEADER.pack(query_id, _RESPONSE_FLAGS, 1, 0, 0, 0) + question
    record = _RECORD.pack(_NAME_OF_QUESTION, record_type, _INTERNET, 0, len(ip.packed)) + ip.packed
    return _HEADER.pack(query_id, _RESPONSE_FLAGS, 1, 1, 0, 0) + question + record
