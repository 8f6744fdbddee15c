"""Answer a request for a backup or a restore when that has ended.

The status and the headers are sent at once, as without waiting. The body is white space, which keeps clients and
proxies from timing out, followed by the final state. It is sent after the handler returns, outside its time limit.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any

from matriarch.common.errors import MatriarchError, Unavailable

MAX_WAIT = 86_400.0  # seconds
MAX_PAUSE = 2.0  # seconds between polls
POLL_TIMEOUT = 30.0  # seconds
_FIRST_PAUSE = 0.05  # seconds
_PAUSE_GROWTH = 1.2
_WAIT_PREFERENCE = re.compile(r'wait(?:\s*=\s*"?(?P<seconds>[0-9]+)"?)?')


def preferred_wait(header: str) -> float | None:
    """Return the seconds that a Prefer header (RFC 7240) asks to wait, or None if it leaves that open."""
    preferences = [preference.partition(";")[0].strip().lower() for preference in header.split(",")]
    for preference in preferences:
        if match := _WAIT_PREFERENCE.fullmatch(preference):
            return min(float(match["seconds"] or MAX_WAIT), MAX_WAIT)
    return 0 if "respond-async" in preferences else None


def with_restore_warning(state: Mapping[str, Any]) -> Mapping[str, Any]:
    """Begin the message of an unfinished restore with what that means."""
    if _has_ended(state):
        return state
    warning = "Nothing is restored yet. Poll `watch` until `state` is Complete, or send `Prefer: wait`."
    return {**state, "message": f"{warning} {state['message'] or ''}".rstrip()}


def _has_ended(state: Mapping[str, Any]) -> bool:
    return bool(state["completed"]) or state["state"] == "Failed"


async def final_state(
    state: Mapping[str, Any], poll: Callable[[], Awaitable[Mapping[str, Any]]], seconds: float
) -> AsyncIterator[bytes]:
    """Yield the body. After `seconds`, it has the last state that was seen."""
    deadline = time.monotonic() + seconds
    pause = _FIRST_PAUSE
    while not _has_ended(state):
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            break
        yield b" "
        await asyncio.sleep(min(pause, remaining))
        pause = min(pause * _PAUSE_GROWTH, MAX_PAUSE)
        try:
            state = await asyncio.wait_for(poll(), POLL_TIMEOUT)
        except (Unavailable, TimeoutError):
            continue
        except MatriarchError as error:  # such as an expired token, or a deleted resource
            state = {**state, "message": f"The result is not known: {error}"}
            break
    yield json.dumps(state).encode()
