"""Which server a logical backup reads: one that is hours late makes an old backup, though it is a replica."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, cast

import pytest

from matriarch.common.errors import Unavailable
from matriarch.sql import server as module
from matriarch.sql.server import MAX_REPLAY_DELAY, Prefer, Server, ServerFacts, choose_server

LATE = MAX_REPLAY_DELAY + 1


@dataclass
class Found:
    """A server of a Service, that answers as told."""

    name: str
    role: str = "standby"
    delay: float = 0.0
    pin: bool = False

    async def connect(self) -> Found:
        if self.role == "away":
            raise Unavailable(f"{self.name} does not answer")
        return self

    async def close(self, **_: object) -> None: ...

    def at(self, _: object) -> str:
        return self.name


@pytest.fixture(autouse=True)
def answers(monkeypatch: pytest.MonkeyPatch) -> None:
    async def look(session: Found) -> ServerFacts:
        return ServerFacts("17.6", 170006, "7", 1, cast(Any, session.role), None, None, False, session.delay)

    monkeypatch.setattr(module, "read_server_facts", look)


@pytest.mark.parametrize(
    ("servers", "prefer", "read"),
    [
        pytest.param([Found("ro"), Found("rw", "primary")], "standby", "ro", id="a replica"),
        pytest.param([Found("ro", delay=LATE), Found("rw", "primary")], "standby", "rw", id="one that is late"),
        pytest.param([Found("ro", delay=LATE), Found("rw", "away")], "standby", "ro", id="and nobody else"),
        pytest.param([Found("rw", "away"), Found("ro")], "primary", "ro", id="no primary"),
        pytest.param([Found("ro", delay=LATE)], "any", "ro", id="whoever"),
    ],
)
async def test_the_one_that_is_read(servers: list[Found], prefer: Prefer, read: str) -> None:
    assert cast(Any, await choose_server(cast(list[Server], servers), prefer)) == read
