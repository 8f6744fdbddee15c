"""Stand-ins for the agent's composite objects, which need only the attributes that a test uses."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from matriarch.agent.postgres.server import Identity, Paths, Server

_PARTS = frozenset(vars(Server(Paths(), Identity("", "", "", "", ""), None))) - {"paths"}  # type: ignore[arg-type]


class FakeServer(SimpleNamespace):
    """A `Server` that is its own parts: `FakeServer(stop=stop).lifecycle.stop` is `stop`."""

    def __getattr__(self, name: str) -> Any:
        if name in _PARTS:
            return self
        raise AttributeError(name)
