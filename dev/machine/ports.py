"""Reserve TCP ports for test servers, safely across concurrent test processes."""

from __future__ import annotations

import atexit
import random
import socket

from dev.host import DevError

RANGE = (20_000, 29_000)
"""Below the ephemeral range, where any client, even a readiness probe, could take a restarting server's port."""

_held: list[socket.socket] = []


def free_port(address: str) -> int:
    """Reserve a port until this process exits. No other call returns it, in any process.

    A bound socket that never listens holds the reservation. Servers that bind with SO_REUSEADDR, as all of ours do, can
    still listen there any number of times. A bind without that option fails (socket(7)).
    """
    for _ in range(200):
        port = random.randrange(*RANGE)
        reservation = socket.socket()
        try:
            # Before SO_REUSEADDR, so that only one of two concurrent callers succeeds.
            reservation.bind((address, port))
        except OSError:
            reservation.close()
            continue
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if not _held:
            atexit.register(_close)
        _held.append(reservation)
        return port
    raise DevError(f"no port of {address} from {RANGE[0]} to {RANGE[1]} is free")


def _close() -> None:
    for held in _held:
        held.close()
