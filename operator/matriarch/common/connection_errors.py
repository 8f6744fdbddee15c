"""Describe a failed network request for a log or a status message."""

from __future__ import annotations

import errno
import os

import aiohttp

_CANNOT_CONNECT = (errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH)


def connection_error_text(error: Exception) -> str:
    """Return the cause. asyncio's own text for a failed connection omits it, and shows the address as a tuple."""
    if isinstance(error, OSError) and error.errno in _CANNOT_CONNECT:
        cause = os.strerror(error.errno)
        if isinstance(error, aiohttp.ClientConnectorError):
            return f"cannot connect to {error.host}:{error.port}: {cause}"
        return cause
    if isinstance(error, TimeoutError):
        return str(error) or "no response"
    return str(error) or type(error).__name__
