"""A logical backup avoids a replica that lags far behind, because the backup would be stale."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, cast

import pytest

from matriarch.common.errors import Unavailable
from matriarch.sql import server as module
from matriarch.sql.server import MAX_REPLAY_DELAY, Prefer, Server, ServerFacts, choose_server

LATE = MAX_REPLAY_DELAY + 1


@dataclass
class FakeServer:
    """A server behind a Service, with a given role and replay delay."""

    name: str
    role: str = "standby"
    delay: float = 0.0
    pin: bool = False

    async def connect(self) -> FakeServer:
        if self.role == "down":
            raise Unavailable(f"{self.name} does not answer")
        return self

    async def close(self, **_: object) -> None: ...

    def at(self, _: object) -> str:
        return self.name


@pytest.fixture(autouse=True)
def fake_server_facts(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read_facts(session: FakeServer) -> ServerFacts:
        return ServerFacts("17.6", 170006, "7", 1, cast(Any, session.role), None, None, False, session.delay)

    monkeypatch.setattr(module, "read_server_facts", read_facts)


@pytest.mark.parametrize(
    ("servers", "prefer", "expected"),
    [
        pytest.param([FakeServer("ro"), FakeServer("rw", "primary")], "standby", "ro", id="a replica"),
        pytest.param(
            [FakeServer("ro", delay=LATE), FakeServer("rw", "primary")], "standby", "rw", id="lagging replica"
        ),
        pytest.param(
            [FakeServer("ro", delay=LATE), FakeServer("rw", "down")], "standby", "ro", id="only a lagging replica"
        ),
        pytest.param([FakeServer("rw", "down"), FakeServer("ro")], "primary", "ro", id="no primary"),
        pytest.param([FakeServer("ro", delay=LATE)], "any", "ro", id="no preference"),
    ],
)
async def test_choice_follows_preference_and_lag(servers: list[FakeServer], prefer: Prefer, expected: str) -> None:
    assert cast(Any, await choose_server(cast(list[Server], servers), prefer)) == expected
