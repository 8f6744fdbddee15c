"""Elections finish even when all members run as candidates concurrently, in real time."""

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
from tests.unit.support.herd import QUORUM, WAL, Api, Beats, VoterGroup

MEMBERS = tuple(Member(f"orders-{i}", f"{i}" * 12) for i in range(1, 6))


class UnreachableApi(Api):
    """Packets to the API server are dropped."""

    async def get(self, *_: object, **options: Any) -> dict[str, Any]:
        await asyncio.sleep(options.get("timeout") or 1.0)
        raise Unavailable("no API server")

    replace = get


class IdleHeartbeat(Beats):
    async def next_view(self, timeout: float) -> None:
        await asyncio.sleep(timeout)


class Candidates(VoterGroup):
    """All members except the lost primary `orders-1`.

    `without_api` names a member that cannot reach the API server. `slow` maps members to the seconds that their promise
    takes.
    """

    def __init__(
        self,
        instances: int,
        k: int,
        *,
        without_api: str = "",
        lsn: Mapping[str, int] | None = None,
        slow: Mapping[str, float] | None = None,
    ) -> None:
        state: LeaseState = replace(QUORUM, voters=MEMBERS[1:instances], k=k)
        self.api = Api(state)
        self.silent = set()
        self.ended = 0
        self.elected: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.members = {m.instance: self._member(m, (lsn or {}).get(m.instance, WAL)) for m in state.voters}
        for name, instance in self.members.items():
            instance.heartbeat = IdleHeartbeat()  # type: ignore[assignment]
            if name == without_api:
                instance.kube = instance.leases.kube = UnreachableApi(state)  # type: ignore[assignment]
            self._patch_server(instance, (slow or {}).get(name, 0.0))

    def _patch_server(self, instance: Instance, pause: float) -> None:
        server: Any = instance.server

        async def vote_position() -> WalPosition:
            await asyncio.sleep(pause)
            return WalPosition(1, server.lsn)

        async def end_client_sessions() -> None:
            self.ended += 1

        server.vote_position = vote_position
        server.end_client_sessions = end_client_sessions

    async def post(self, to: str, path: str, body: Mapping[str, Any], *, timeout: float = 1.0) -> dict[str, Any]:
        """Send a request. The peer keeps processing it after the caller times out."""

        async def answer() -> dict[str, Any]:
            if path != "/v1/lead":
                return await super(Candidates, self).post(to, path, body)
            await candidate.complete_handed_over_election(self.members[to], dict(body))
            self._won(to)
            return {}

        request = asyncio.create_task(answer())
        request.add_done_callback(lambda t: t.cancelled() or t.exception())
        try:
            async with asyncio.timeout(timeout):
                return await asyncio.shield(request)
        except TimeoutError:
            raise Unavailable(f"{to} does not answer") from None
        except Refused:
            raise
        except MatriarchError as e:
            raise Unavailable(str(e)) from None

    def _won(self, winner: str) -> None:
        if not self.elected.done():
            self.elected.set_result(winner)

    async def _candidacy(self, instance: Instance) -> None:
        """Run the agent's candidacy loop, without its latency optimizations."""
        wait = random.random() / 100
        failures = 0
        while not self.elected.done():
            await asyncio.sleep(wait)
            answer = candidate.should_start_election(instance, others_answering=1)
            wait = candidate.next_check_delay(answer, leads=False)
            if not answer.yes:
                instance.election.requested_candidate = None
                failures = 0
                continue
            pause = 0.3
            try:
                if await candidate.run_election(instance) is not None:
                    self._won(instance.env.instance)
                    continue
            except ElectionDeferred as e:
                pause = e.wait
            except MatriarchError:
                pause = 0.2
            failures += 1
            await asyncio.sleep(min(max(pause, 0.02) + 0.02 * failures, 2.0))

    async def elect(self, within: float) -> str:
        """Return the winner's name, or an empty string on timeout."""
        candidacies = [asyncio.create_task(self._candidacy(m)) for m in self.members.values()]
        begun = time.monotonic()
        try:
            async with asyncio.timeout(within):
                return await asyncio.shield(self.elected)
        except TimeoutError:
            return ""
        finally:
            print(f"{time.monotonic() - begun:.2f} s, sessions ended {self.ended} times")
            for task in candidacies:
                task.cancel()
            await asyncio.gather(*candidacies, return_exceptions=True)


@pytest.mark.parametrize(("instances", "k"), [(3, 1), (4, 2), (5, 2)])
async def test_another_candidate_wins_if_preferred_one_cannot_reach_api_server(instances: int, k: int) -> None:
    candidates = Candidates(instances, k, without_api="orders-2")
    assert await candidates.elect(30) in {m.instance for m in MEMBERS[2:instances]}


async def test_waiting_for_only_replica_with_newest_wal_ends_no_client_session() -> None:
    candidates = Candidates(3, 1, without_api="orders-2", lsn={"orders-3": WAL - 8})
    assert await candidates.elect(3) == ""
    assert candidates.ended == 0


@pytest.mark.parametrize("slow", ["orders-3", "orders-2"])
async def test_election_finishes_despite_slow_promise(slow: str) -> None:
    assert await Candidates(3, 1, slow={slow: 1.5}).elect(30)
