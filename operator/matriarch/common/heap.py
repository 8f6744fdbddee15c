"""Return freed memory to the kernel. In a long-running process, glibc would keep the peak and every gap below it."""

from __future__ import annotations

import ctypes
from asyncio import sslproto

_TLS_BUFFER = 32 * 1024  # bytes; two TLS records
_M_ARENA_MAX = -8
_libc = ctypes.CDLL(None)


def share_one_heap() -> None:
    """Call this before any thread starts. Otherwise each thread keeps a heap of its own."""
    if hasattr(_libc, "mallopt"):
        _libc.mallopt(_M_ARENA_MAX, 1)


def shrink_tls_buffers() -> None:
    """By default, asyncio allocates a read buffer of 256 KiB for each TLS connection, such as a watch."""
    sslproto.SSLProtocol.max_size = _TLS_BUFFER


async def release_free_memory() -> None:
    if hasattr(_libc, "malloc_trim"):
        _libc.malloc_trim(0)
