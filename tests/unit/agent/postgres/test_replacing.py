"""Crash-safe replacement of a data directory with restored data, and the clean-up of leftovers."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from matriarch.agent.loop import Loop
from matriarch.agent.postgres import files
from matriarch.agent.postgres.server import Identity, Paths, Server
from matriarch.agent.state import ConfigRead, PostgresState, VolumeState
from matriarch.agent.volume.replaced_data import ReplacedData
from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_changes import initial, mark_restored, suspended
from matriarch.decide.ha.member import Member
from matriarch.postgres.restore_marker import MARK
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

RUNNING = LeaseState(epoch=3, holder=Member("orders-1", "a"), bootstrap="orders-1", system_identifier="7")


class Killed(BaseException):
    """Nothing catches it, as nothing catches SIGKILL."""


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    directory(tmp_path / "pgdata", "old")
    directory(tmp_path / "pgdata.restored-r1", "new", "r1")
    return tmp_path


def directory(path: Path, content: str, restore: str = "") -> None:
    path.mkdir()
    (path / "PG_VERSION").write_text(content)
    if restore:
        (path / MARK).write_text(json.dumps({"restore": restore, "result": {}}))


def server(volume: Path) -> Server:
    return Server(
        Paths(volume=volume, run=volume / "run"), Identity("orders", "p", "orders-1", "", ""), cast(Any, None)
    )


def contents(volume: Path) -> dict[str, str]:
    return {p.name: (p / "PG_VERSION").read_text() for p in sorted(volume.glob("pgdata*"))}


EXCHANGED = {"pgdata": "new", "pgdata.before-r1": "old"}


def test_swap_activates_restored_data_and_keeps_old_data(volume: Path) -> None:
    (volume / "pgdata.rewinding").mkdir()
    (volume / "pgdata.rewinding").rmdir()
    postgres = server(volume)
    assert asyncio.run(postgres.restored.staged()) == ("r1",)
    assert asyncio.run(postgres.restored.current_restore()) == ""
    asyncio.run(postgres.restored.swap_in("r1"))
    assert contents(volume) == EXCHANGED
    assert asyncio.run(postgres.restored.current_restore()) == "r1"
    assert asyncio.run(postgres.restored.staged()) == ()
    assert asyncio.run(postgres.restored.replaced()) == ("r1",)


@pytest.mark.parametrize("step", range(1, 5))
@pytest.mark.parametrize("when", ["before", "after"])
def test_swap_killed_at_any_step_completes_after_restart(
    volume: Path, monkeypatch: pytest.MonkeyPatch, step: int, when: str
) -> None:
    calls = 0
    with monkeypatch.context() as patch:
        for name in ("rename_durably", "remove_durably"):
            real = getattr(files, name)

            def dies(*args: Any, real: Any = real) -> Any:
                nonlocal calls
                calls += 1
                if calls == step and when == "before":
                    raise Killed
                result = real(*args)
                if calls == step:
                    raise Killed
                return result

            patch.setattr(files, name, dies)
        if step <= 3:
            with pytest.raises(Killed):
                server(volume).restored._swap_in("r1")
        else:
            server(volume).restored._swap_in("r1")
            assert calls == 3, "the swap has a new step that is not tested"
    restarted = server(volume)
    asyncio.run(restarted.datadir.recover_interrupted())  # runs at agent start, and must discard nothing
    assert set(contents(volume).values()) == {"old", "new"}
    if asyncio.run(restarted.restored.current_restore()) != "r1":  # the same check as in the agent's loop
        asyncio.run(restarted.restored.swap_in("r1"))
    assert contents(volume) == EXCHANGED


def test_only_complete_data_of_same_restore_is_swapped_in(volume: Path) -> None:
    postgres = server(volume)
    with pytest.raises(Refused, match="does not contain the complete data"):
        asyncio.run(postgres.restored.swap_in("r2"))
    (volume / "pgdata.restored-r1" / MARK).unlink()
    assert asyncio.run(postgres.restored.staged()) == ()
    with pytest.raises(Refused, match="does not contain the complete data"):
        asyncio.run(postgres.restored.swap_in("r1"))
    (volume / "pgdata.restored-r1" / MARK).write_text(json.dumps({"restore": "r3"}))
    with pytest.raises(Refused, match="does not contain the complete data"):
        asyncio.run(postgres.restored.swap_in("r1"))
    assert contents(volume) == {"pgdata": "old", "pgdata.restored-r1": "new"}


def test_kept_data_is_never_overwritten(volume: Path) -> None:
    directory(volume / "pgdata.before-r1", "older")
    with pytest.raises(Refused, match="already exists"):
        asyncio.run(server(volume).restored.swap_in("r1"))
    assert contents(volume)["pgdata"] == "old"


# --- clean-up ---------------------------------------------------------------------------------------------------------


def instance(volume: Path, lease: LeaseState | None, *, fresh: bool = True, forget: tuple[str, ...] = ()) -> Any:
    return FakeInstance(
        server=server(volume),
        lease=lease,
        leases=SimpleNamespace(fresh=fresh),
        config=SimpleNamespace(forget_replaced=forget),
        config_read=ConfigRead(fresh=fresh),
        volume=VolumeState(kept_data=()),
    )


def test_replaced_data_is_deleted_only_after_confirmation(volume: Path) -> None:
    directory(volume / "pgdata.before-r0", "older")
    (volume / "pgdata.restored-r1").rename(volume / "elsewhere")
    member = instance(volume, RUNNING)
    asyncio.run(ReplacedData(member).poll())
    assert member.volume.kept_data == ("r0",)
    asyncio.run(ReplacedData(instance(volume, RUNNING, forget=("r1", "r"))).poll())
    asyncio.run(ReplacedData(instance(volume, RUNNING, forget=("r0",), fresh=False)).poll())
    assert "pgdata.before-r0" in contents(volume)
    member = instance(volume, RUNNING, forget=("r0",))
    asyncio.run(ReplacedData(member).poll())
    assert contents(volume) == {"pgdata": "old"}
    assert member.volume.kept_data == ()


@pytest.mark.parametrize(
    "lease",
    [
        None,
        suspended(RUNNING, "r1"),
        mark_restored(suspended(RUNNING, "r1"), "r1"),
        suspended(RUNNING, "r2"),
        initial("orders-1", "r1"),
    ],
)
def test_staged_data_is_kept_while_lease_may_need_it(volume: Path, lease: LeaseState | None) -> None:
    asyncio.run(ReplacedData(instance(volume, lease)).poll())
    assert "pgdata.restored-r1" in contents(volume)


def test_abandoned_staged_data_is_deleted(volume: Path) -> None:
    asyncio.run(ReplacedData(instance(volume, RUNNING, fresh=False)).poll())
    assert "pgdata.restored-r1" in contents(volume), "a stale Lease must not cause a deletion"
    (volume / "pgdata.restored-r2").mkdir()  # left by an agent that was killed during the removal
    (volume / "pgdata.restored-r2" / "PG_VERSION").write_text("half")
    asyncio.run(ReplacedData(instance(volume, RUNNING)).poll())
    assert contents(volume) == {"pgdata": "old"}


def test_unreadable_data_does_not_block_restore(volume: Path) -> None:
    """The case of a restore without a safety backup: there is no control file, and the Lease names this very member."""

    async def damaged() -> None:
        raise Corrupt("no control file")

    def loop_with(lease: LeaseState) -> Loop:
        member = FakeInstance(
            server=FakeServer(control_data=damaged), lease=lease, postgres=PostgresState(system_identifier="")
        )
        loop = Loop.__new__(Loop)
        loop._instance = cast(Any, member)
        loop._timeline = 0
        loop._follower = cast(Any, SimpleNamespace(repair=SimpleNamespace(unreadable=lambda _: False)))
        return loop

    assert asyncio.run(loop_with(mark_restored(suspended(RUNNING, "r1"), "r1"))._data()) == "broken"
    assert asyncio.run(loop_with(suspended(RUNNING, "r1"))._data()) == "broken"
    with pytest.raises(Corrupt):
        asyncio.run(loop_with(RUNNING)._data())
