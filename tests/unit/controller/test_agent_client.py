"""The controller does not trust an agent's response, because the namespace's users control the Pod."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.controller.agent_client import _MAX_RESPONSE_BYTES, read_body


def answer(*pieces: bytes) -> Any:
    async def content() -> AsyncIterator[bytes]:
        for piece in pieces:
            yield piece

    return SimpleNamespace(content=SimpleNamespace(iter_any=content))


async def test_oversized_response_is_rejected() -> None:
    assert await read_body(answer(b"{", b"}")) == b"{}"
    with pytest.raises(ValueError, match="longer than"):
        await read_body(answer(*(b"x" * _MAX_RESPONSE_BYTES for _ in range(3))))
