"""Stand-ins for the agent's composite objects, which need only the attributes that a test uses."""

from __future__ import annotations

from dataclasses import fields
from types import SimpleNamespace
from typing import Any

from matriarch.agent import state
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.server import Identity, Paths, Server

# The names of a Server's components, such as `lifecycle`.
_SERVER_PARTS = frozenset(vars(Server(Paths(), Identity("", "", "", "", ""), None))) - {"paths"}  # type: ignore[arg-type]

# The fields of an Instance that are state groups, with the class of each.
_STATE_GROUPS = {
    field.name: getattr(state, str(field.type)) for field in fields(Instance) if hasattr(state, str(field.type))
}


class FakeServer(SimpleNamespace):
    """A `Server` that is its own parts: `FakeServer(stop=stop).lifecycle.stop` is `stop`."""

    def __getattr__(self, name: str) -> Any:
        if name in _SERVER_PARTS:
            return self
        raise AttributeError(name)

    def is_busy(self) -> bool:
        return False

    async def icu_changed(self) -> bool:
        return False


class FakeInstance(SimpleNamespace):
    """An `Instance` with real state groups, and otherwise only the given attributes. Unknown names are an error."""

    def __init__(self, **attributes: Any) -> None:
        defaults = {name: group() for name, group in _STATE_GROUPS.items()}
        for name, value in (defaults | attributes).items():
            setattr(self, name, value)

    def __setattr__(self, name: str, value: Any) -> None:
        assert hasattr(Instance, name), f"Instance has no attribute {name}"
        super().__setattr__(name, value)
