"""Lease swaps: conflicts, writes with an unknown outcome, and protection against stale state.

The API server here is a dictionary with compare-and-swap and injectable failures. The end-to-end tests run the same
code against a real one.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.election.leases import LeaseChanged, Leases
from matriarch.common.errors import Unavailable
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState, Stall
from matriarch.decide.ha.member import Member
from matriarch.kube.errors import Conflict, Forbidden
from matriarch.postgres.timeline import WalPosition

A = Member("orders-1", "aa")
B = Member("orders-2", "bb")
C = Member("orders-3", "cc")
STATE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, system_identifier="7")


class Server:
    """A fake API server that stores one Lease."""

    def __init__(self, state: LeaseState) -> None:
        self.version = 10
        self.before_write: list[Callable[[], None]] = []  # each `replace` first runs one of these hooks
        self.responses_to_lose = 0  # how many of the next successful writes lose their response
        self.write(state)

    def write(self, state: LeaseState, renewed: str = "t0") -> None:
        """Store the Lease as another writer would, with `renewed` as its renewTime."""
        self.version += 1
        self.object = lease_codec.to_manifest(
            state, cluster="orders", namespace="prod", renew_time=renewed, labels={}, resource_version=str(self.version)
        )

    @property
    def state(self) -> LeaseState:
        return lease_codec.from_manifest(self.object).state

    async def get(self, *_: object, **__: object) -> dict[str, Any]:
        return copy.deepcopy(self.object)

    async def replace(self, obj: dict[str, Any], **_: object) -> dict[str, Any]:
        if self.before_write:
            self.before_write.pop(0)()
        if obj["metadata"]["resourceVersion"] != self.object["metadata"]["resourceVersion"]:
            raise Conflict("changed", status=409, reason="Conflict")
        self.version += 1
        self.object = copy.deepcopy(obj)
        self.object["metadata"]["resourceVersion"] = str(self.version)
        if self.responses_to_lose:
            self.responses_to_lose -= 1
            raise Unavailable("the answer was lost")
        return copy.deepcopy(self.object)


def lease_client(server: Server) -> Leases:
    return Leases(server, "orders", "prod", {}, keep=lambda _: None)  # type: ignore[arg-type]  # the stand-in above


async def test_swap_succeeds_despite_concurrent_renewal() -> None:
    server = Server(STATE)
    client = lease_client(server)
    base = await client.read()
    server.before_write = [lambda: server.write(replace(STATE, no_voters=True), "t1")]
    won = await client.swap(base, lease_changes.reclaimed(base.state, [7], "n"))
    assert won.epoch == server.state.epoch == 8
    assert client.authority == 8


@pytest.mark.parametrize("earlier", [None, Stall(4, 900, 1, "commits")])
@pytest.mark.parametrize("write", ["renewal", "change", "takeover"])
async def test_a_retried_write_keeps_a_stall_that_was_recorded_meanwhile(write, earlier):
    stall = Stall(5, 1000, 2, "disk")
    server = Server(replace(STATE, stall=earlier))
    client = lease_client(server)
    base = await client.read()
    server.before_write = [lambda: server.write(replace(STATE, stall=stall), "t1")]
    if write == "renewal":
        await client.renew(no_voters=False)
    elif write == "change":
        await client.change(lambda state: replace(state, leaving=("orders-3",)))
    else:
        await client.swap(base, lease_changes.reclaimed(base.state, [], "n"))
    assert server.state.stall == stall


async def test_a_stall_is_recorded_despite_a_concurrent_renewal():
    stall = Stall(5, 1000, 1, "disk")
    server = Server(STATE)
    server.before_write = [lambda: server.write(STATE, "t1")]
    await lease_client(server).change(lambda state: replace(state, stall=stall))
    assert server.state.stall == stall


async def test_swap_fails_after_concurrent_voter_change() -> None:
    server = Server(STATE)
    client = lease_client(server)
    base = await client.read()
    server.before_write = [lambda: server.write(lease_changes.set_voters(STATE, "alone", (), 0))]
    with pytest.raises(LeaseChanged):
        await client.swap(base, lease_changes.reclaimed(base.state, [], "n"))
    assert server.state.epoch == 5
    assert client.authority == 0


async def test_lost_response_is_resolved_by_reading() -> None:
    server = Server(STATE)
    client = lease_client(server)
    base = await client.read()
    server.responses_to_lose = 1
    await client.swap(base, lease_changes.reclaimed(base.state, [], "n"))
    assert client.authority == server.state.epoch == 6


async def test_nonce_identifies_rival_with_same_epoch() -> None:
    server = Server(STATE)
    client = lease_client(server)
    base = await client.read()
    server.before_write = [lambda: server.write(lease_changes.reclaimed(STATE, [], "rival"))]
    with pytest.raises(LeaseChanged):
        await client.swap(base, lease_changes.reclaimed(base.state, [], "mine"))
    assert client.authority == 0


ASYNC = replace(STATE, mode="async", k=0)


async def test_renewal_with_unknown_outcome_counts_only_once_read_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """A renewal leaves the state unchanged, so only the timestamp proves that other members can see it."""
    server = Server(ASYNC)
    client = lease_client(server)
    await client.read()

    async def fail_request(obj: dict[str, Any], **_: object) -> dict[str, Any]:
        raise Unavailable("nothing of it arrived")

    with monkeypatch.context() as outage:
        outage.setattr(server, "replace", fail_request)
        with pytest.raises(Unavailable):
            await client.renew(no_voters=False)
    assert client.renewed is None

    # This renewal is stored, and only its response is lost.
    server.responses_to_lose = 1
    await client.renew(no_voters=False, wal=WalPosition(2, 9))
    assert client.renewed is not None
    assert server.state.wal == WalPosition(2, 9)


async def test_renewal_cancels_takeover_in_async_mode() -> None:
    server = Server(ASYNC)
    client = lease_client(server)
    base = await client.read()
    server.before_write = [lambda: server.write(ASYNC, "t1")]
    with pytest.raises(LeaseChanged):
        await client.swap(base, lease_changes.taken_over(ASYNC, B, 6, WalPosition(1, 5), "n"), through_renewals=False)
    assert server.state.holder == A


async def test_change_succeeds_despite_concurrent_renewal_and_lost_response() -> None:
    server = Server(ASYNC)
    client = lease_client(server)
    base = await client.read()
    server.responses_to_lose = 1
    server.before_write = [lambda: server.write(replace(ASYNC, wal=WalPosition(1, 77)), "t1")]
    changed = await client.swap(base, lease_changes.mark_opened(base.state))
    assert changed.opened
    assert server.state.opened


async def test_late_watch_event_does_not_restore_older_voters() -> None:
    server = Server(STATE)
    client = lease_client(server)
    late = await server.get()
    await client.read()
    await client.change(lambda s: lease_changes.set_voters(s, "alone", (), 0))
    assert client.observe(late).mode == "alone"


async def test_read_that_a_write_overtakes_is_no_rollback(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(STATE)
    client = lease_client(server)
    await client.read()

    async def respond_late(*_: object, **__: object) -> dict[str, Any]:
        monkeypatch.undo()
        response = await server.get()
        server.write(replace(STATE, epoch=6))
        client.observe(server.object)
        return response

    monkeypatch.setattr(server, "get", respond_late)
    assert (await client.read()).state.epoch == 6


async def test_rolled_back_lease_is_rejected() -> None:
    server = Server(STATE)
    client = lease_client(server)
    await client.read()
    server.write(replace(STATE, epoch=3, holder=B, voters=(A,)))
    with pytest.raises(LeaseChanged, match="rolled back"):
        await client.read()
    assert client.state is not None
    assert client.state.epoch == 5


@pytest.mark.parametrize(
    "found",
    [
        pytest.param(replace(STATE, revision=19, voters=(A, B)), id="an older set of voters of the same epoch"),
        pytest.param(replace(STATE, epoch=9, revision=19), id="updated from an older copy"),
        pytest.param(replace(STATE, epoch=9, claimed=1, revision=0), id="from a copy with fewer timelines"),
    ],
)
async def test_lease_derived_from_older_copy_is_rejected(found: LeaseState) -> None:
    newer = replace(STATE, claimed=2, revision=20)
    server = Server(newer)
    client = lease_client(server)
    await client.read()
    server.write(found)
    with pytest.raises(LeaseChanged, match="rolled back"):
        await client.read()
    assert client.state == newer
    assert client.observe(await server.get()) == newer


async def test_renewals_count_after_versions_went_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd was restored from a copy that has the newest state, so only the resource versions are older."""
    now = 1000
    monkeypatch.setattr("matriarch.agent.election.leases.boottime", lambda: now)
    server = Server(STATE)
    server.version = 2000
    server.write(STATE, "t1")
    client = lease_client(server)
    await client.read()

    # A read, and then a watch event, each show a renewal with a lower version.
    now = 2000
    server.version = 1500
    server.write(STATE, "t2")
    await client.read()
    assert client.renewal_seen == 2000
    now = 3000
    server.write(STATE, "t3")
    client.observe(await server.get())
    assert client.renewal_seen == 3000


async def test_newer_lease_is_accepted_despite_lower_resource_version() -> None:
    server = Server(replace(STATE, revision=20))
    server.version = 2000
    server.write(server.state)
    client = lease_client(server)
    await client.read()
    server.version = 1500  # a restored etcd continues from its older version
    server.write(replace(STATE, epoch=6, revision=21))
    assert (await client.read()).state.epoch == 6
    await client.renew(no_voters=False)
    assert client.state is not None
    assert client.state.epoch == 6


async def test_unauthorized_response_counts_as_api_server_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens after the ServiceAccount is deleted. A crashed primary then restarts on its own."""
    server = Server(STATE)
    client = lease_client(server)

    async def refuse(*_: object, **__: object) -> dict[str, Any]:
        raise Forbidden("Unauthorized", status=401)

    with monkeypatch.context() as locked_out:
        locked_out.setattr(server, "get", refuse)
        with pytest.raises(Forbidden):
            await client.read()
    assert client.api_unavailable
    await client.read()
    assert not client.api_unavailable


async def test_revision_counts_changes_but_not_renewals() -> None:
    server = Server(ASYNC)
    saved: list[LeaseState] = []
    client = lease_client(server)
    client.keep = saved.append
    await client.read()
    await client.renew(no_voters=False, wal=WalPosition(1, 9))
    assert server.state.revision == 0
    assert len(saved) == 1, "a renewal touches no disk"
    await client.change(lease_changes.mark_opened)
    assert server.state.revision == 1
    assert saved[-1].opened


async def test_renewal_preserves_foreign_metadata() -> None:
    server = Server(STATE)
    server.object["metadata"]["annotations"]["example.org/mine"] = "x"
    server.object["metadata"]["finalizers"] = ["example.org/hold"]
    client = lease_client(server)
    await client.renew(no_voters=False)
    assert server.object["metadata"]["annotations"]["example.org/mine"] == "x"
    assert server.object["metadata"]["finalizers"] == ["example.org/hold"]
    assert server.object["spec"]["renewTime"] != "t0"


async def test_change_of_cached_lease_needs_no_read(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(STATE)
    client = lease_client(server)
    await client.read()

    async def get(*_: object, **__: object) -> dict[str, Any]:
        pytest.fail("nothing has to be read")

    monkeypatch.setattr(server, "get", get)
    await client.change(lambda s: replace(s, leaving=("orders-3",)))
    assert server.state.leaving == ("orders-3",)


async def test_change_is_recomputed_when_cached_lease_is_stale() -> None:
    server = Server(STATE)
    client = lease_client(server)
    await client.read()
    server.write(replace(STATE, voters=(B, A), k=2))  # the watch has not delivered this yet
    await client.change(lambda s: replace(s, leaving=("orders-3",)))
    assert (server.state.leaving, server.state.voters, server.state.k) == (("orders-3",), (B, A), 2)


async def test_change_rejected_on_cached_lease_is_retried_after_read() -> None:
    server = Server(STATE)
    client = lease_client(server)
    await client.read()
    server.write(replace(STATE, epoch=6))

    def only_at_6(state: LeaseState) -> LeaseState:
        if state.epoch != 6:
            raise LeaseChanged("another epoch")
        return replace(state, leaving=("orders-3",))

    await client.change(only_at_6)
    assert (server.state.epoch, server.state.leaving) == (6, ("orders-3",))


async def test_claiming_is_set_during_claim_but_not_during_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(STATE)
    client = lease_client(server)
    base = await client.read()
    claiming_during_write: list[bool] = []
    server.before_write = [
        lambda: claiming_during_write.append(client.claiming),
        lambda: claiming_during_write.append(client.claiming),
    ]
    await client.renew(no_voters=False)
    await client.swap(base, lease_changes.reclaimed(base.state, [0], "n"))
    assert claiming_during_write == [False, True]

    # A failed claim clears the flag.
    server.before_write = [lambda: server.write(replace(STATE, epoch=9, holder=B))]
    with pytest.raises(LeaseChanged):
        await client.swap(client.known or base, lease_changes.reclaimed(server.state, [0], "m"))
    assert not client.claiming


async def test_the_time_of_an_epoch_is_when_it_was_first_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(STATE)
    client = lease_client(server)
    monkeypatch.setattr("matriarch.agent.election.leases.boottime", lambda: 7)
    await client.read()
    monkeypatch.setattr("matriarch.agent.election.leases.boottime", lambda: 9)
    await client.renew(no_voters=False)
    assert client.epoch_seen == 7
    await client.change(lambda s: lease_changes.reclaimed(s, [0], "n"))
    assert client.epoch_seen == 9


async def test_voter_change_with_unknown_outcome_is_unsettled_until_next_write(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the primary started from the earlier Lease, a removed voter could be the only one to acknowledge a commit."""
    server = Server(replace(STATE, voters=(B, C)))
    client = lease_client(server)
    await client.read()
    assert not client.settled, "a write by the previous agent may be in flight"
    await client.renew(no_voters=False)
    assert client.settled

    async def fail_request(*_: object, **__: object) -> dict[str, Any]:
        raise Unavailable("no answer")

    with monkeypatch.context() as outage:
        outage.setattr(server, "replace", fail_request)
        outage.setattr(server, "get", fail_request)
        with pytest.raises(Unavailable):
            await client.change(lambda s: lease_changes.reclaimed(s, [], "n"))
        assert client.api_unavailable
        assert client.settled, "this write leaves the voters unchanged, whatever its outcome"
        with pytest.raises(Unavailable):
            await client.change(lambda s: lease_changes.set_voters(s, "quorum", (B,), 1))
        assert not client.settled

    # After the outage, only a successful write rules out the late arrival of that change.
    await client.read()
    assert not client.settled, "the write may still arrive"
    await client.renew(no_voters=False)
    assert client.settled
    assert not client.api_unavailable


@pytest.mark.parametrize("lose", [0, 1])
async def test_a_renewal_counts_from_when_it_was_sent(monkeypatch: pytest.MonkeyPatch, lose: int) -> None:
    """Other members count from when they see the renewal, which is never earlier."""
    now = 1000
    monkeypatch.setattr("matriarch.agent.election.leases.boottime", lambda: now)
    server = Server(STATE)
    client = lease_client(server)
    await client.read()

    def advance_clock() -> None:
        nonlocal now
        now = 2000

    server.before_write = [advance_clock]
    server.responses_to_lose = lose
    await client.renew(no_voters=False)
    assert client.renewed == 1000
