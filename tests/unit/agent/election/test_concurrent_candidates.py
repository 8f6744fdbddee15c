"""Elections in which every member stands by itself, in real time: who gets in whose way, and whether it ends."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.election import candidate
from matriarch.agent.election.candidate import ElectionDeferred
from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.herd import QUORUM, WAL, Api, Beats, Herd

MEMBERS = tuple(Member(f"orders-{i}", f"{i}" * 12) for i in range(1, 6))


class Away(Api):
    """Packets to the API server are dropped."""

    async def get(self, *_: object, **how: Any) -> dict[str, Any]:
        await asyncio.sleep(how.get("timeout") or 1.0)
        raise Unavailable("no API server")

    replace = get


class Pulse(Beats):
    async def next_view(self, timeout: float) -> None:
        await asyncio.sleep(timeout)


class Field(Herd):
    """All but the lost primary `orders-1`; `away`: reach no API server; `slow`: seconds that a promise takes there."""

    def __init__(
        self,
        instances: int,
        k: int,
        *,
        away: str = "",
        lsn: Mapping[str, int] | None = None,
        slow: Mapping[str, float] | None = None,
    ) -> None:
        state: LeaseState = replace(QUORUM, voters=MEMBERS[1:instances], k=k)
        self.api = Api(state)
        self.silent = set()
        self.ended = 0
        self.elected: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.members = {m.instance: self._member(m, (lsn or {}).get(m.instance, WAL)) for m in state.voters}
        for name, made in self.members.items():
            made.heartbeat = Pulse()  # type: ignore[assignment]
            if name == away:
                made.kube = made.leases.kube = Away(state)  # type: ignore[assignment]
            self._equip(made, (slow or {}).get(name, 0.0))

    def _equip(self, made: Instance, pause: float) -> None:
        server: Any = made.server

        async def vote_position() -> WalPosition:
            await asyncio.sleep(pause)
            return WalPosition(1, server.lsn)

        async def end_client_sessions() -> None:
            self.ended += 1

        server.vote_position = vote_position
        server.end_client_sessions = end_client_sessions

    async def post(self, to: str, path: str, body: Mapping[str, Any], *, timeout: float = 1.0) -> dict[str, Any]:
        """What was asked goes on where the answer is not waited for."""

        async def answer() -> dict[str, Any]:
            if path != "/v1/lead":
                return await super(Field, self).post(to, path, body)
            await candidate.complete_handed_over_election(self.members[to], dict(body))
            self._won(to)
            return {}

        asked = asyncio.create_task(answer())
        asked.add_done_callback(lambda t: t.cancelled() or t.exception())
        try:
            async with asyncio.timeout(timeout):
                return await asyncio.shield(asked)
        except TimeoutError:
            raise Unavailable(f"{to} does not answer") from None
        except Refused:
            raise
        except MatriarchError as e:
            raise Unavailable(str(e)) from None

    def _won(self, who: str) -> None:
        if not self.elected.done():
            self.elected.set_result(who)

    async def _candidacy(self, one: Instance) -> None:
        """As the agent's, without what only makes it quicker."""
        wait = random.random() / 100
        failures = 0
        while not self.elected.done():
            await asyncio.sleep(wait)
            answer = candidate.should_start_election(one, others_answering=1)
            wait = candidate.next_check_delay(answer, leads=False)
            if not answer.yes:
                one.election.requested_candidate = None
                failures = 0
                continue
            pause = 0.3
            try:
                if await candidate.run_election(one) is not None:
                    self._won(one.env.instance)
                    continue
            except ElectionDeferred as e:
                pause = e.wait
            except MatriarchError:
                pause = 0.2
            failures += 1
            await asyncio.sleep(min(max(pause, 0.02) + 0.02 * failures, 2.0))

    async def elect(self, within: float) -> str:
        """Who was; empty for nobody."""
        standing = [asyncio.create_task(self._candidacy(m)) for m in self.members.values()]
        begun = time.monotonic()
        try:
            async with asyncio.timeout(within):
                return await asyncio.shield(self.elected)
        except TimeoutError:
            return ""
        finally:
            print(f"{time.monotonic() - begun:.2f} s, sessions ended {self.ended} times")
            for task in standing:
                task.cancel()
            await asyncio.gather(*standing, return_exceptions=True)


@pytest.mark.parametrize(("instances", "k"), [(3, 1), (4, 2), (5, 2)])
async def test_the_favourite_reaches_its_peers_and_not_the_api_server(instances: int, k: int) -> None:
    field = Field(instances, k, away="orders-2")
    assert await field.elect(30) in {m.instance for m in MEMBERS[2:instances]}


async def test_one_that_alone_holds_the_newest_is_asked_and_costs_no_reader_his_session() -> None:
    field = Field(3, 1, away="orders-2", lsn={"orders-3": WAL - 8})
    assert await field.elect(3) == ""
    assert field.ended == 0


@pytest.mark.parametrize("slow", ["orders-3", "orders-2"])
async def test_a_promise_that_takes_long_ends_in_an_election_all_the_same(slow: str) -> None:
    assert await Field(3, 1, slow={slow: 1.5}).elect(30)
