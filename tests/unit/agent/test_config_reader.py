"""An election winner reads the current configuration, because its watch may be stale."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any

from matriarch.agent import config_reader
from matriarch.agent.config import CONFIG_KEY
from matriarch.agent.state import ConfigRead
from matriarch.common.errors import Unavailable
from tests.unit.agent.sample_config import DOCUMENT
from tests.unit.support.agent_fakes import FakeInstance, FakeServer


def manifest(version: int, **more: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": "c", "resourceVersion": str(version)},
        "data": {CONFIG_KEY: json.dumps(DOCUMENT | more)},
    }


class World:
    """A fake API server. It fails `fails` times, then returns `answer` while the watch delivers `during`."""

    def __init__(self, answer: dict[str, Any], during: dict[str, Any] | None = None, fails: int = 0) -> None:
        self.answer = answer
        self.during = during
        self.fails = fails
        self.instance: Any = FakeInstance(
            config=None,
            config_read=ConfigRead(fresh=False, version=""),
            server=FakeServer(),
            env=SimpleNamespace(namespace="prod", cluster="orders"),
            files=SimpleNamespace(keep_config=lambda _: None),
            is_holder=True,
            kube=self,
            wake_loop=lambda: None,
        )
        config_reader.adopt_config(self.instance, manifest(1))

    async def get(self, *_: object, **__: object) -> dict[str, Any]:
        if self.fails:
            self.fails -= 1
            raise Unavailable("no answer")
        if self.during is not None:
            config_reader.adopt_config(self.instance, self.during)
        return self.answer


async def test_fetch_finds_change_missed_by_watch() -> None:
    world = World(manifest(2, closed_by="r1"), fails=1)
    assert world.instance.config.closed_by == ""
    await config_reader.fetch_config(world.instance)
    assert world.instance.config.closed_by == "r1"


async def test_newer_watch_event_wins_over_fetched_config() -> None:
    world = World(manifest(2), during=manifest(3, closed_by="r1"))
    await config_reader.fetch_config(world.instance)
    assert world.instance.config.closed_by == "r1"


async def test_deposed_primary_stops_fetching() -> None:
    world = World(manifest(2, closed_by="r1"), fails=10**9)
    world.instance.is_holder = False
    await config_reader.fetch_config(world.instance)
