"""Elections from suspicion to swap, among members that talk to each other directly and share a Lease and a clock."""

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
from tests.unit.support.herd import ASYNC, QUORUM, WAL, A, Api, B, C, Herd


async def test_in_mode_async_nobody_stands_before_the_lease_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC)
    herd.now += ASYNC_LEASE - 1
    assert not should_start_election(herd.b).yes
    herd.now += 1
    assert should_start_election(herd.b).yes
    won = await run_election(herd.b)
    assert won is not None
    assert won.gate_not_before == herd.now
    assert herd.api.state.holder == B
    assert herd.api.state.voters == (A, C)
    assert herd.api.state.loss == Loss(6, A, WalPosition(1, WAL), WalPosition(1, WAL))


async def test_after_an_outage_of_the_api_server_the_holder_comes_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """It ended itself and has all its writes: whoever is elected may lack some."""
    herd = Herd(monkeypatch, ASYNC)
    herd.api.down = True
    for _ in range(6):
        herd.now += 5 * SECOND
        with pytest.raises(Unavailable):
            await herd.b.leases.read()
    herd.api.down = False
    with pytest.raises(ElectionDeferred, match="the Lease was renewed recently"):
        await run_election(herd.b)
    herd.now += ASYNC_LEASE
    assert await run_election(herd.b) is not None


async def test_one_read_that_failed_is_no_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC)
    herd.now += ASYNC_LEASE
    herd.api.down = True
    with pytest.raises(Unavailable):
        await herd.b.leases.read()
    herd.api.down = False
    assert await run_election(herd.b) is not None


async def test_a_renewal_that_was_not_seen_is_found_by_the_read(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC)
    herd.now += ASYNC_LEASE
    herd.api.write(replace(ASYNC, wal=WalPosition(1, WAL + 8)), "t1")  # its watch hangs
    with pytest.raises(ElectionDeferred):
        await run_election(herd.b)
    assert herd.api.state.holder == A


async def test_a_renewal_right_before_the_swap_makes_it_void(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC)
    herd.now += ASYNC_LEASE
    herd.api.before = lambda: herd.api.write(ASYNC, "t1")
    with pytest.raises(ElectionDeferred):
        await run_election(herd.b)
    assert herd.api.state.holder == A


async def test_who_holds_more_wins_although_another_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC, b=WAL - 4096, c=WAL)
    herd.now += ASYNC_LEASE
    with pytest.raises(ElectionDeferred, match="orders-3 was asked to run for election"):
        await run_election(herd.b)
    assert await run_election(herd.c) is not None
    assert herd.api.state.holder == C


async def test_who_saw_the_last_renewal_a_little_later_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC, b=WAL - 4096, c=WAL)
    herd.now += ASYNC_LEASE
    herd.c.leases.renewal_seen += SECOND // 100
    with pytest.raises(ElectionDeferred, match="orders-3 has more WAL") as why:
        await run_election(herd.b)
    assert why.value.wait == pytest.approx(0.01)


async def test_who_lacks_too_much_is_not_elected_and_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC, b=WAL - MAX_ASYNC_LAG - 1)
    herd.silent = {"orders-3"}
    herd.b.heartbeat.hear(c=PeerView("orders-3", heard=herd.now))  # type: ignore[attr-defined]
    herd.now += ASYNC_LEASE
    with pytest.raises(ElectionDeferred) as why:
        await run_election(herd.b)
    assert str(why.value) == (
        "no quorum: 0 of 1 voters would promise; orders-2: it lacks 16 MiB of WAL; orders-3 last seen 15 s ago"
    )
    assert herd.api.state.holder == A


async def test_a_hand_over_is_checked_by_who_takes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, ASYNC)
    herd.now += ASYNC_LEASE
    herd.c.leases.renewal_seen = herd.now
    await voting.persist_promise(herd.c, 6)
    body = {"epoch": 6, "state": lease_codec.encode(ASYNC), "others": 1, "sign_ages": []}
    with pytest.raises(Refused, match="recent renewal of the Lease"):
        await complete_handed_over_election(herd.c, body)
    assert herd.api.state.holder == A


async def test_in_mode_quorum_one_that_is_silent_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, replace(QUORUM, voters=(B, C), k=1))
    herd.silent = {"orders-3"}
    herd.b.heartbeat.hear(c=PeerView("orders-3", heard=herd.now - 10 * SECOND))  # type: ignore[attr-defined]
    herd.now += 2 * SECOND
    with pytest.raises(ElectionDeferred) as why:
        await run_election(herd.b)
    assert str(why.value) == "no quorum: 1 of 2 voters answered; orders-3 last seen 12 s ago"


async def test_a_lease_of_which_a_voter_knows_a_newer_one_elects_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, QUORUM)
    herd.c.leases.state = replace(QUORUM, epoch=9, holder=C, voters=(A, B), claimed=4)
    herd.now += 10 * SECOND
    with pytest.raises(ElectionDeferred, match="a peer reports epoch 9"):
        await run_election(herd.b)
    assert herd.b.election.promised == 0, "half an election costs a good standby"
    assert herd.api.state.holder == A


async def test_in_mode_quorum_two_win_as_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, QUORUM)
    herd.now += 10 * SECOND
    assert await run_election(herd.b) is not None
    assert herd.api.state.holder == B
    assert herd.c.election.promised == herd.b.election.promised == 6
    assert herd.api.state.loss is None
    assert herd.api.state.revision == 1


@pytest.mark.parametrize(("silent", "mode"), [((), "quorum"), (("orders-3",), "alone")])
async def test_with_durability_preferred_a_replica_that_answers_is_kept_as_a_voter(
    monkeypatch: pytest.MonkeyPatch, silent: tuple[str, ...], mode: str
) -> None:
    """Both were asked to have each commit. The lost primary, which counts as the second now, is not waited for."""
    herd = Herd(monkeypatch, replace(QUORUM, k=2))
    herd.silent |= set(silent)
    herd.b.config = replace(herd.b.config, number=2, asynchronous=False)  # type: ignore[type-var]
    herd.now += 10 * SECOND
    won = await run_election(herd.b)
    assert won is not None
    assert (herd.api.state.mode, won.departed_primary) == (mode, A)


async def test_reads_wait_for_a_renewal_that_came_right_before_the_swap(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever sent it may serve for as long as it lasts, and the swap goes through it."""
    herd = Herd(monkeypatch, QUORUM)
    herd.now += 10 * SECOND
    herd.api.before = lambda: herd.api.write(QUORUM, "t1")
    won = await run_election(herd.b)
    assert won is not None
    assert won.gate_not_before == herd.now + LEASE


async def test_a_swap_is_no_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, QUORUM)
    herd.now += 10 * SECOND
    won = await run_election(herd.b)
    assert won is not None
    assert won.gate_not_before == herd.now


async def test_one_that_cannot_reach_the_api_server_is_not_waited_for_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    """It answers its peers and would be chosen by its name; the other holds the same."""
    herd = Herd(monkeypatch, replace(QUORUM, voters=(B, C), k=1))
    away = Api(QUORUM)
    away.down = True
    herd.b.leases.kube = away  # type: ignore[assignment]
    herd.b.kube = away  # type: ignore[assignment]
    herd.now += 10 * SECOND
    with pytest.raises(ElectionDeferred, match="orders-2 was asked to run for election"):
        await run_election(herd.c)
    assert await run_election(herd.c) is not None
    assert herd.api.state.holder == C


async def test_one_that_holds_more_is_never_passed_over(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, replace(QUORUM, voters=(B, C), k=1), b=WAL, c=WAL - 8)
    away = Api(QUORUM)
    away.down = True
    herd.b.leases.kube = away  # type: ignore[assignment]
    herd.b.kube = away  # type: ignore[assignment]
    herd.now += 10 * SECOND
    for _ in range(4):
        with pytest.raises(ElectionDeferred):
            await run_election(herd.c)
    assert herd.api.state.holder == A


async def test_who_would_promise_and_then_does_not_elects_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """It still acknowledges what the old holder writes."""
    herd = Herd(monkeypatch, QUORUM)
    herd.now += 10 * SECOND
    post = herd.post

    async def deaf(to: str, path: str, body: Mapping[str, Any], *, timeout: float = 1.0) -> dict[str, Any]:
        if path == "/v1/promise":
            raise Unavailable(f"{to} does not answer")
        return await post(to, path, body, timeout=timeout)

    monkeypatch.setattr(herd, "post", deaf)
    with pytest.raises(ElectionDeferred, match="only 0 of 1 other voters promised epoch 6"):
        await run_election(herd.b)
    assert (herd.api.state.holder, herd.b.election.promised) == (A, 0)


async def test_a_promise_is_kept_before_it_is_spoken(monkeypatch: pytest.MonkeyPatch) -> None:
    """What arrives until the stream is cut was perhaps acknowledged, and counts."""
    herd = Herd(monkeypatch, QUORUM)
    herd.now += 10 * SECOND
    server: Any = herd.c.server
    written: list[int] = []
    herd.c.standby.following = (A, "10.0.0.1")

    async def cut_stream() -> None:
        server.lsn = WAL + 8
        server.cut = True

    monkeypatch.setattr(herd.c.files, "write_promise", written.append)
    monkeypatch.setattr(server, "cut_stream", cut_stream)
    said = await voting.promise(herd.c, 6, to_another=True)
    assert (server.cut, said["lsn"], written, herd.c.standby.following) == (True, WAL + 8, [6], None)


async def test_reads_wait_for_a_beat_answered_right_before_the_promise(monkeypatch: pytest.MonkeyPatch) -> None:
    """That answer keeps the old holder alive for a while."""
    herd = Herd(monkeypatch, QUORUM)
    herd.now += 10 * SECOND
    b, c = (cast("Any", m.heartbeat) for m in (herd.b, herd.c))
    b.view = replace(b.view, granted_until=herd.now - SECOND, granted_epoch=5)

    async def in_force(*_: object) -> bool:
        c.view = replace(c.view, granted_until=herd.now + T_FENCE, granted_epoch=5)
        return True

    monkeypatch.setattr(c, "in_force", in_force)
    won = await run_election(herd.b)
    assert won is not None
    assert won.gate_not_before == herd.now + LEASE


async def test_with_durability_required_a_lone_winner_waits_for_its_voter(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = Herd(monkeypatch, replace(QUORUM, voters=(B,)))
    herd.b.config = replace(herd.b.config, number=1, required=True, asynchronous=False)  # type: ignore[type-var]
    herd.now += 10 * SECOND
    won = await run_election(herd.b)
    assert won is not None
    assert (herd.api.state.mode, herd.api.state.voters, won.departed_primary) == ("quorum", (A,), None)
