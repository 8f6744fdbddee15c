"""Elections, from suspicion to the Lease swap, among in-process members that share a Lease and a clock."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, cast

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.election import voting
from matriarch.agent.election.candidate import (
    ElectionDeferred,
    complete_handed_over_election,
    run_election,
    should_start_election,
)
from matriarch.agent.heartbeat.messages import PeerView
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.election import ASYNC_LEASE, LEASE, MAX_ASYNC_LAG, T_FENCE
from matriarch.decide.ha.lease import Loss
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.herd import ASYNC, QUORUM, WAL, A, Api, B, C, VoterGroup

LONG_SILENCE = 10 * SECOND  # in quorum mode, every lease of the lost primary has expired by then
NEXT_EPOCH = QUORUM.epoch + 1


def cut_off_from_api_server(member: Any) -> None:
    unreachable_api = Api(QUORUM)
    unreachable_api.down = True
    member.leases.kube = unreachable_api
    member.kube = unreachable_api


async def test_async_mode_starts_no_election_before_lease_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC)
    voters.now += ASYNC_LEASE - 1
    assert not should_start_election(voters.b).yes
    voters.now += 1
    assert should_start_election(voters.b).yes

    won = await run_election(voters.b)
    assert won is not None
    assert won.gate_not_before == voters.now
    assert voters.api.state.holder == B
    assert voters.api.state.voters == (A, C)
    assert voters.api.state.loss == Loss(NEXT_EPOCH, A, WalPosition(1, WAL), WalPosition(1, WAL))


async def test_primary_gets_time_to_renew_after_api_server_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    """The primary fenced itself and has all its writes, whereas an elected replica may lack some."""
    voters = VoterGroup(monkeypatch, ASYNC)
    voters.api.down = True
    for _ in range(6):
        voters.now += 5 * SECOND
        with pytest.raises(Unavailable):
            await voters.b.leases.read()

    # The Lease's duration starts again when the API server returns.
    voters.api.down = False
    with pytest.raises(ElectionDeferred, match="the Lease was renewed recently"):
        await run_election(voters.b)
    voters.now += ASYNC_LEASE
    assert await run_election(voters.b) is not None


async def test_single_failed_read_is_not_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC)
    voters.now += ASYNC_LEASE
    voters.api.down = True
    with pytest.raises(Unavailable):
        await voters.b.leases.read()
    voters.api.down = False
    assert await run_election(voters.b) is not None


async def test_reading_the_lease_finds_a_missed_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC)
    voters.now += ASYNC_LEASE
    voters.api.write(replace(ASYNC, wal=WalPosition(1, WAL + 8)), "t1")  # its watch hangs
    with pytest.raises(ElectionDeferred):
        await run_election(voters.b)
    assert voters.api.state.holder == A


async def test_renewal_just_before_swap_cancels_async_election(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC)
    voters.now += ASYNC_LEASE
    voters.api.before = lambda: voters.api.write(ASYNC, "t1")
    with pytest.raises(ElectionDeferred):
        await run_election(voters.b)
    assert voters.api.state.holder == A


async def test_replica_with_more_wal_wins_when_another_starts_the_election(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC, b=WAL - 4096, c=WAL)
    voters.now += ASYNC_LEASE
    with pytest.raises(ElectionDeferred, match="orders-3 was asked to run for election"):
        await run_election(voters.b)
    assert await run_election(voters.c) is not None
    assert voters.api.state.holder == C


async def test_candidate_waits_for_replica_that_saw_last_renewal_later(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC, b=WAL - 4096, c=WAL)
    voters.now += ASYNC_LEASE
    voters.c.leases.renewal_seen += SECOND // 100
    with pytest.raises(ElectionDeferred, match="orders-3 has more WAL") as deferred:
        await run_election(voters.b)
    assert deferred.value.wait == pytest.approx(0.01)


async def test_replica_that_lags_too_far_is_not_elected_and_reports_why(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC, b=WAL - MAX_ASYNC_LAG - 1)
    voters.silent = {"orders-3"}
    voters.b.heartbeat.hear(c=PeerView("orders-3", heard=voters.now))  # type: ignore[attr-defined]
    voters.now += ASYNC_LEASE
    with pytest.raises(ElectionDeferred) as deferred:
        await run_election(voters.b)
    assert str(deferred.value) == (
        "no quorum: 0 of 1 voters would promise; orders-2: it lacks 16 MiB of WAL; orders-3 last seen 15 s ago"
    )
    assert voters.api.state.holder == A


async def test_recipient_validates_handed_over_election(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, ASYNC)
    voters.now += ASYNC_LEASE
    voters.c.leases.renewal_seen = voters.now
    await voting.persist_promise(voters.c, NEXT_EPOCH)
    body = {"epoch": NEXT_EPOCH, "state": lease_codec.encode(ASYNC), "others": 1, "sign_ages": []}
    with pytest.raises(Refused, match="recent renewal of the Lease"):
        await complete_handed_over_election(voters.c, body)
    assert voters.api.state.holder == A


async def test_quorum_failure_names_the_silent_voter(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.silent = {"orders-3"}
    voters.b.heartbeat.hear(c=PeerView("orders-3", heard=voters.now - 10 * SECOND))  # type: ignore[attr-defined]
    voters.now += 2 * SECOND
    with pytest.raises(ElectionDeferred) as deferred:
        await run_election(voters.b)
    assert str(deferred.value) == "no quorum: 1 of 2 voters answered; orders-3 last seen 12 s ago"


async def test_election_is_deferred_if_voter_knows_newer_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.c.leases.state = replace(QUORUM, epoch=9, holder=C, voters=(A, B), claimed=4)
    voters.now += LONG_SILENCE
    with pytest.raises(ElectionDeferred, match="a peer reports epoch 9"):
        await run_election(voters.b)
    assert voters.b.election.promised == 0, "an abandoned election would disconnect a healthy standby"
    assert voters.api.state.holder == A


async def test_two_voters_elect_a_primary_in_quorum_mode(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.now += LONG_SILENCE
    assert await run_election(voters.b) is not None
    assert voters.api.state.holder == B
    assert voters.c.election.promised == voters.b.election.promised == NEXT_EPOCH
    assert voters.api.state.loss is None
    assert voters.api.state.revision == 1


@pytest.mark.parametrize(("silent", "mode"), [((), "quorum"), (("orders-3",), "alone")])
async def test_with_durability_preferred_a_replica_that_answers_is_kept_as_a_voter(
    monkeypatch: pytest.MonkeyPatch, silent: tuple[str, ...], mode: str
) -> None:
    """Commits needed both replicas. The winner does not wait for the lost primary, which is now the second voter."""
    voters = VoterGroup(monkeypatch, replace(QUORUM, k=2))
    voters.silent |= set(silent)
    voters.b.config = replace(voters.b.config, number=2, asynchronous=False)  # type: ignore[type-var]
    voters.now += LONG_SILENCE
    won = await run_election(voters.b)
    assert won is not None
    assert voters.api.state.mode == mode
    assert won.departed_primary == A


async def test_reads_wait_for_a_renewal_that_came_right_before_the_swap(monkeypatch: pytest.MonkeyPatch) -> None:
    """The swap succeeds despite the renewal, so the old primary may serve until that renewal expires."""
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.now += LONG_SILENCE
    voters.api.before = lambda: voters.api.write(QUORUM, "t1")
    won = await run_election(voters.b)
    assert won is not None
    assert won.gate_not_before == voters.now + LEASE


async def test_swap_does_not_count_as_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.now += LONG_SILENCE
    won = await run_election(voters.b)
    assert won is not None
    assert won.gate_not_before == voters.now


async def test_candidate_without_api_server_access_is_eventually_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    """orders-2 answers its peers and would win by name. orders-3 has the same WAL."""
    voters = VoterGroup(monkeypatch, QUORUM)
    cut_off_from_api_server(voters.b)
    voters.now += LONG_SILENCE
    with pytest.raises(ElectionDeferred, match="orders-2 was asked to run for election"):
        await run_election(voters.c)
    assert await run_election(voters.c) is not None
    assert voters.api.state.holder == C


async def test_replica_with_more_wal_is_never_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, QUORUM, b=WAL, c=WAL - 8)
    cut_off_from_api_server(voters.b)
    voters.now += LONG_SILENCE
    for _ in range(4):
        with pytest.raises(ElectionDeferred):
            await run_election(voters.c)
    assert voters.api.state.holder == A


async def test_election_fails_if_voter_grants_pre_vote_but_no_promise(monkeypatch: pytest.MonkeyPatch) -> None:
    """That voter still acknowledges the old primary's writes."""
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.now += LONG_SILENCE
    post = voters.post

    async def failing_post(to: str, path: str, body: Mapping[str, Any], *, timeout: float = 1.0) -> dict[str, Any]:
        if path == "/v1/promise":
            raise Unavailable(f"{to} does not answer")
        return await post(to, path, body, timeout=timeout)

    monkeypatch.setattr(voters, "post", failing_post)
    with pytest.raises(ElectionDeferred, match="only 0 of 1 other voters promised epoch 6"):
        await run_election(voters.b)
    assert (voters.api.state.holder, voters.b.election.promised) == (A, 0)


async def test_promise_takes_effect_before_the_reply(monkeypatch: pytest.MonkeyPatch) -> None:
    """WAL that arrives before the stream is cut may have been acknowledged, so the vote includes it."""
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.now += LONG_SILENCE
    server: Any = voters.c.server
    written: list[int] = []
    voters.c.standby.following = (A, "10.0.0.1")

    async def cut_stream() -> None:
        server.lsn = WAL + 8
        server.cut = True

    monkeypatch.setattr(voters.c.files, "write_promise", written.append)
    monkeypatch.setattr(server, "cut_stream", cut_stream)
    reply = await voting.promise(voters.c, NEXT_EPOCH, to_another=True)
    assert server.cut is True
    assert reply["lsn"] == WAL + 8
    assert written == [NEXT_EPOCH]
    assert voters.c.standby.following is None


async def test_reads_wait_for_a_beat_answered_right_before_the_promise(monkeypatch: pytest.MonkeyPatch) -> None:
    """That answer extends the old primary's fencing deadline."""
    voters = VoterGroup(monkeypatch, QUORUM)
    voters.now += LONG_SILENCE
    heartbeat_b = cast("Any", voters.b.heartbeat)
    heartbeat_c = cast("Any", voters.c.heartbeat)
    heartbeat_b.view = replace(heartbeat_b.view, granted_until=voters.now - SECOND, granted_epoch=QUORUM.epoch)

    async def in_force(*_: object) -> bool:
        heartbeat_c.view = replace(heartbeat_c.view, granted_until=voters.now + T_FENCE, granted_epoch=QUORUM.epoch)
        return True

    monkeypatch.setattr(heartbeat_c, "in_force", in_force)
    won = await run_election(voters.b)
    assert won is not None
    assert won.gate_not_before == voters.now + LEASE


async def test_with_durability_required_a_lone_winner_waits_for_its_voter(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = VoterGroup(monkeypatch, replace(QUORUM, voters=(B,)))
    voters.b.config = replace(voters.b.config, number=1, required=True, asynchronous=False)  # type: ignore[type-var]
    voters.now += LONG_SILENCE
    won = await run_election(voters.b)
    assert won is not None
    assert voters.api.state.mode == "quorum"
    assert voters.api.state.voters == (A,)
    assert won.departed_primary is None
