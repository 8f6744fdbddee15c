"""Slow processes, replicas and API servers are not treated as failed."""

import asyncio
import socket
import threading
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import asyncpg
import pytest

from matriarch.agent import kube as agent_kube
from matriarch.agent.clock import SECOND
from matriarch.agent.heartbeat.heartbeat_loss import NodeProbe
from matriarch.agent.heartbeat.messages import PeerView
from matriarch.agent.postgres import files
from matriarch.agent.postgres.session import Sessions
from matriarch.agent.primary import successors
from matriarch.agent.supervisor.processes import ManagedProcess
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.election import T_FENCE, Candidate, LeaderLiveness, Voter, may_start_election, would_promise
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.role import RoleFacts, next_step
from matriarch.decide.ha.timeouts import FailoverTimeouts
from matriarch.decide.instance import replica_repair as repair
from matriarch.kube.client import Kube
from tests.unit.support.agent_fakes import FakeInstance

A, B, C = (Member(f"orders-{n}", "x") for n in (1, 2, 3))
LEASE = LeaseState(3, A, A.instance, mode="quorum", voters=(B, C), k=1)
LAST_BEAT = 100 * SECOND


def silent_for(seconds, **more):
    return LeaderLiveness(LAST_BEAT + seconds * SECOND, 0, LAST_BEAT + T_FENCE, **more)


@pytest.mark.parametrize(
    ("seconds", "evidence", "elects"),
    [(8, {}, False), (10, {}, True), (0, {"gone": True}, True), (0, {"fenced": 3}, True)],
)
def test_the_silence_timeout_delays_only_elections_against_a_silent_primary(seconds, evidence, elects):
    extra = FailoverTimeouts(silence=10 * SECOND).extra_silence
    voter = Voter(B, LEASE, 3, silent_for(seconds, extra_silence=extra, **evidence))
    assert may_start_election(Candidate(voter)).yes == would_promise(voter, 4).yes == elects


@pytest.mark.parametrize(
    ("liveness", "heard", "listens", "starved"),
    [
        (silent_for(3), LAST_BEAT, True, True),
        (silent_for(3), LAST_BEAT, False, False),
        (silent_for(15), LAST_BEAT, True, False),
        (silent_for(3, fenced=3), LAST_BEAT, True, False),
        (silent_for(3), LAST_BEAT + SECOND, True, False),  # it withholds its heartbeats
    ],
)
async def test_a_silent_primary_gets_the_stall_timeout_while_its_node_responds(liveness, heard, listens, starved):
    instance = FakeInstance(
        lease=LEASE,
        leader_liveness=lambda: liveness,
        peer=lambda name: PeerView(name, heard=heard, epoch=3),
        addresses={A.instance: "127.0.0.1"},
        timeouts=FailoverTimeouts(),
    )
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if listens:
            port.listen()
        assert await NodeProbe(instance, port.getsockname()[1]).primary_is_starved() == starved


def test_a_heartbeat_process_that_waits_for_cpu_is_not_killed():
    process = ManagedProcess("heartbeat", longest_pause=SECOND, silence=SECOND)
    process.started(7, 0)
    process.record_keep_alive(0)
    assert not any(process.hangs(n * SECOND, busy=True) for n in range(120))
    assert process.hangs(120 * SECOND, busy=True)


@pytest.mark.parametrize("slow", [{"api_allowance": 6 * SECOND}, {"promise_heard": 4}, {"heartbeats_stopped": True}])
def test_a_fenced_primary_does_not_overtake_a_slow_election(slow):
    facts = RoleFacts(A.instance, A, "primary", "stopped", LEASE, lease_fresh=True, fenced=3, heard=2, now=5 * SECOND)
    assert next_step(facts).kind == "reclaim"
    assert next_step(replace(facts, **slow)).kind == "wait"
    assert next_step(replace(facts, **slow, now=9 * SECOND)).kind == "reclaim"


@pytest.mark.parametrize("fault", ["NoStream", "ReceiverStuck"])
@pytest.mark.parametrize(
    ("busy", "slow", "action"), [(True, False, "wait"), (False, True, "wait"), (False, False, "restart")]
)
def test_a_slow_replica_is_not_restarted(fault, busy, slow, action):
    seen = repair.StandbyObservation(0, "standby", busy=busy, source=repair.PrimaryReport("there", 0, 0, slow=slow))
    history = repair.RepairHistory(fault, ("attach", "restart-receiver"))
    assert repair.choose_repair(repair.Diagnosis(fault, ""), history, seen, 1000).repair == action


async def test_api_timeouts_follow_the_response_times(monkeypatch):
    now = [0]
    limits = []
    latencies = [2, 6, 0, 0, 0, 0, 0]

    async def call(*_, timeout):
        now[0] += latencies[len(limits)] * SECOND
        limits.append(timeout)

    monkeypatch.setattr(Kube, "_call", call)
    monkeypatch.setattr(agent_kube, "boottime", lambda: now[0])
    client = agent_kube.AdaptiveKube(None)
    for _ in latencies:
        await client.get("Lease", "prod", "orders", timeout=1.0)
    assert limits == [1, 7, 16, 16, 16, 16, 1]


async def test_a_slow_login_is_kept_and_its_abandoned_query_is_not_sent(monkeypatch, tmp_path):
    logins = []
    accepted = asyncio.Event()

    async def connect(**_):
        logins.append(Mock(is_closed=lambda: False, fetch=AsyncMock(return_value=[1])))
        await accepted.wait()
        return logins[-1]

    monkeypatch.setattr(asyncpg, "connect", connect)
    sessions = Sessions(tmp_path)
    for _ in range(3):
        with pytest.raises(Unavailable):
            await sessions.fetch("status", "abandoned", timeout=0.01)
    accepted.set()
    assert await sessions.fetch("status", "current", timeout=10) == [1]
    assert len(logins) == 1
    logins[0].fetch.assert_awaited_once_with("current")


async def test_a_replica_with_a_stalled_volume_is_no_successor(monkeypatch, tmp_path):
    replica = FakeInstance(vote_blocker=str, poll_postgres=AsyncMock(), files=SimpleNamespace(folder=tmp_path))
    thawed = threading.Event()
    write = Mock(side_effect=lambda *_: thawed.wait(10))
    monkeypatch.setattr(files, "write_durably", write)
    monkeypatch.setattr(successors, "TEST_TIMEOUT", 0.01)
    assert [await successors.is_healthy_voter(replica) for _ in range(3)] == [False] * 3
    thawed.set()
    monkeypatch.setattr(successors, "TEST_TIMEOUT", 10)
    assert await successors.is_healthy_voter(replica)
    assert write.call_count == 1
