"""A lost Lease is restored only if no instance can know a newer one, and never with a different holder."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.cluster.actions import RestoreLease
from matriarch.decide.cluster.facts import Agent, Claim, Instance
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState, is_older
from matriarch.decide.ha.lease_changes import revised
from matriarch.decide.ha.lease_recovery import LeaseUnrecoverable, RecoveredLease, is_behind, recover_lease
from matriarch.decide.ha.member import Member
from matriarch.decide.verdict import Readiness
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.cluster_world import new_cluster

MEMBERS = tuple(Member(f"orders-{i}", f"{i}" * 12) for i in range(1, 6))
A, B, C = MEMBERS[:3]
NEWEST = LeaseState(
    epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True, claimed=3, revision=20
)
OLDER = replace(NEWEST, epoch=3, holder=B, voters=(A, C), claimed=2, revision=12)


def reporting(
    member: Member, lease: LeaseState | None = NEWEST, *, leads: bool = False, promised: int = 5, fenced: int = 0
) -> Instance:
    """Return an instance whose agent answers, with `lease` as its copy of the Lease."""
    agent = Agent(
        role="primary" if leads else "replica",
        state="running",
        ready=True,
        incarnation=member.incarnation,
        lease=lease,
        promised=promised,
        fenced=fenced,
    )
    return Instance(member.instance, claim=Claim("u", 1), agent=agent)


def silent(member: Member) -> Instance:
    return Instance(member.instance, claim=Claim("u", 1))


PRIMARY = reporting(A, leads=True)
ALONE = replace(NEWEST, mode="alone", voters=(), k=0)
ASYNC = replace(NEWEST, mode="async", k=0)


@pytest.mark.parametrize(
    ("found", "instances", "source"),
    [
        pytest.param(None, (PRIMARY, reporting(B), reporting(C)), "orders-1", id="deleted, all healthy"),
        pytest.param(None, (PRIMARY, reporting(B), silent(C)), "orders-1", id="k of the voters confirm"),
        pytest.param(None, (PRIMARY, silent(B), silent(C)), None, id="no voter confirms"),
        pytest.param(None, (PRIMARY, reporting(B, promised=6), silent(C)), None, id="higher promise does not confirm"),
        pytest.param(
            None, (PRIMARY, reporting(B, promised=6), reporting(C)), "orders-1", id="the other voter confirms"
        ),
        pytest.param(
            None, (PRIMARY, reporting(B, promised=6), reporting(C, promised=6)), "orders-1", id="all answer, no winner"
        ),
        pytest.param(
            None,
            (reporting(A, leads=True, fenced=5), reporting(B), silent(C)),
            None,
            id="fenced instance is not the primary",
        ),
        pytest.param(None, (silent(A), reporting(B), reporting(C)), None, id="the holder may know more"),
        pytest.param(None, (reporting(A), reporting(B), reporting(C)), "orders-1", id="no primary, all answer"),
        pytest.param(
            None,
            (reporting(A, OLDER, leads=True), reporting(B), reporting(C)),
            "orders-2",
            id="primary with an older Lease counts as a member",
        ),
        pytest.param(
            None, (reporting(B, None), reporting(A), reporting(C)), None, id="agent without a copy counts as silent"
        ),
        pytest.param(None, (silent(A), silent(B)), None, id="no agent answers"),
        pytest.param(
            None, (reporting(A, ALONE, leads=True), silent(B)), "orders-1", id="alone: no election is possible"
        ),
        pytest.param(None, (reporting(A, ALONE), silent(B)), None, id="alone: holder is not running as primary"),
        pytest.param(
            None, (reporting(A, ASYNC, leads=True), silent(B)), "orders-1", id="async: holder is still the primary"
        ),
        pytest.param(OLDER, (PRIMARY, reporting(B), reporting(C)), "orders-1", id="restored from an older copy"),
        pytest.param(
            replace(OLDER, epoch=7, revision=13),
            (PRIMARY, reporting(B), reporting(C)),
            "orders-1",
            id="older copy that was updated afterwards",
        ),
        pytest.param(
            None,
            (PRIMARY, reporting(B, replace(NEWEST, voters=(C,))), reporting(C)),
            None,
            id="diverged histories need manual intervention",
        ),
    ],
)
def test_lease_is_recovered_only_when_no_newer_one_can_exist(
    found: LeaseState | None, instances: tuple[Instance, ...], source: str | None
) -> None:
    """`found` is the Lease in the API server. `source` is the instance whose copy is used, or None for a refusal."""
    result = recover_lease(found, instances)
    if source is None:
        assert isinstance(result, LeaseUnrecoverable)
        assert result.why
        return
    assert isinstance(result, RecoveredLease), result
    assert result.source == source
    (source_agent,) = (instance.agent for instance in instances if instance.name == source)
    assert result.state.holder == A
    assert result.state.mode == source_agent.lease.mode
    assert result.state.claimed == NEWEST.claimed

    # The recovered Lease supersedes every promise and every other copy.
    promises = [instance.agent.promised for instance in instances if instance.agent]
    found_epoch = found.epoch if found else 0
    assert result.state.epoch > max(NEWEST.epoch, found_epoch, *promises)
    assert is_older(NEWEST, result.state)
    assert found is None or is_older(found, result.state)


@pytest.mark.parametrize(
    ("state", "than", "older"),
    [
        (NEWEST, NEWEST, False),
        (OLDER, NEWEST, True),
        (NEWEST, OLDER, False),
        (replace(NEWEST, revision=19), NEWEST, True),
        (replace(NEWEST, revision=0), NEWEST, False),
        (NEWEST, replace(NEWEST, revision=0), False),
        (replace(OLDER, epoch=9), NEWEST, True),
        (replace(NEWEST, epoch=6, revision=1), NEWEST, False),
    ],
)
def test_is_older_detects_a_superseded_lease(state: LeaseState, than: LeaseState, older: bool) -> None:
    assert is_older(state, than) is older


def test_revision_counts_changes_but_not_renewals() -> None:
    assert revised(NEWEST, replace(NEWEST, no_voters=True)).revision == 20
    assert revised(NEWEST, lease_changes.mark_opened(replace(NEWEST, opened=False))).revision == 20, (
        "the content is unchanged"
    )
    assert revised(NEWEST, lease_changes.reclaimed(NEWEST, [], "n")).revision == 21


class RandomHistory:
    """A random Lease history that obeys the protocol: elections, reclaims and voter changes.

    The writer of a Lease always knows it, while other members may miss it. A replaced holder may not know yet that it
    was replaced.
    """

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        count = self.random.choice((3, 4, 5))
        self.members = MEMBERS[:count]
        self.lease = replace(NEWEST, voters=self.members[1:], k=self.random.randint(1, count // 2), epoch=1, revision=1)
        self.past = [self.lease]  # every state so far
        self.known = dict.fromkeys(self.members, self.lease)  # each member's copy
        self.promised = dict.fromkeys(self.members, 0)

    def write(self, member: Member, state: LeaseState) -> None:
        self.lease = revised(self.lease, state)
        self.past.append(self.lease)
        self.known[member] = self.lease

    def step(self) -> None:
        """Take one random action. Those that are listed twice are twice as likely."""
        holder = self.lease.holder
        assert holder is not None
        match self.random.choice(("read", "read", "elect", "reclaim", "change", "change")):
            case "read":
                self.known[self.random.choice(self.members)] = self.lease
            case "elect":
                self.elect()
            case "reclaim":
                self.write(holder, lease_changes.reclaimed(self.lease, self.promised.values(), "n"))
            case "change" if self.known[holder] == self.lease:
                self.change_voters(holder)

    def elect(self) -> None:
        """Collect promises from some voters. With a quorum, one of them takes the Lease."""
        lease = self.lease
        epoch = max(lease.epoch, *self.promised.values()) + 1
        promisers = self.random.sample(lease.voters, self.random.randint(0, len(lease.voters)))
        self.promised.update(dict.fromkeys(promisers, epoch))
        if lease.mode == "quorum" and len(promisers) >= lease.election_quorum:
            winner = self.random.choice(promisers)
            self.write(winner, lease_changes.taken_over(lease, winner, epoch, WalPosition(lease.claimed, 7), "n"))

    def change_voters(self, holder: Member) -> None:
        """Switch between the modes alone and quorum, or add or remove one voter."""
        lease = self.lease
        replicas = [m for m in self.members if m != holder]
        if lease.mode == "alone":
            self.write(holder, lease_changes.set_voters(lease, "quorum", replicas, 1))
        elif self.random.random() < 0.2:
            self.write(holder, lease_changes.set_voters(lease, "alone", (), 0))
        else:
            voters = set(lease.voters) ^ {self.random.choice(replicas)}
            if len(voters) >= lease.k:
                self.write(holder, lease_changes.set_voters(lease, "quorum", voters, lease.k))


@settings(max_examples=400, deadline=None)
@given(st.integers(0, 1 << 32))
def test_recovery_keeps_newest_holder_and_voters_whichever_agents_answer(seed: int) -> None:
    history = RandomHistory(seed)
    for _ in range(history.random.randint(1, 25)):
        history.step()

    # The Lease is deleted or rolled back, and only some agents answer.
    found = None if history.random.random() < 0.5 else history.random.choice(history.past)
    instances = []
    for member in history.members:
        lease = history.known[member]
        leads = lease.holder == member and history.random.random() < 0.8  # includes a deposed primary
        answers = history.random.random() < 0.7
        instances.append(
            reporting(member, lease, leads=leads, promised=history.promised[member]) if answers else silent(member)
        )
    if found is not None and not is_behind(found, instances):
        return

    # The recovery may refuse, but it never brings back an outdated state.
    result = recover_lease(found, instances)
    if isinstance(result, RecoveredLease):
        newest = history.lease
        assert (result.state.holder, result.state.claimed) == (newest.holder, newest.claimed)
        assert (result.state.voters, result.state.k) == (newest.voters, newest.k)
        assert all(is_older(state, result.state) for state in history.past)


@pytest.mark.parametrize("loss", ["deleted", "restored"])
def test_controller_restores_the_lease_and_the_cluster_becomes_ready(loss: str) -> None:
    cluster = new_cluster(3)
    cluster.settle()
    before = cluster.lease
    assert before is not None
    if loss == "deleted":
        cluster.lease = None
    else:
        cluster.lease = replace(before, epoch=1, voters=(), mode="alone", k=0)
        before = replace(before, epoch=4)
        cluster.copies = dict.fromkeys(cluster.copies, before)

    plan = cluster.reconcile()
    assert any(isinstance(a, RestoreLease) for a in plan.actions)
    assert plan.verdict.reason in ("LeaseLost", "LeaseRolledBack")
    assert cluster.lease is not None
    assert (cluster.lease.holder, cluster.lease.voters) == (before.holder, before.voters)
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_pods_are_created_without_a_lease_so_agents_can_report_their_copies() -> None:
    cluster = new_cluster(3)
    cluster.settle()
    cluster.pods.clear()
    cluster.lease = None
    plan = cluster.settle(rounds=20)
    assert cluster.lease is not None
    assert plan.verdict.readiness is Readiness.READY


def test_recovered_lease_keeps_a_completed_in_place_restore() -> None:
    """The volume may already hold the restored data. If the Lease lost that record, neither data set could start."""
    lifted = lease_changes.mark_restored(lease_changes.suspended(NEWEST, "r1"), "r1")
    recovered = recover_lease(None, (reporting(A, lifted), reporting(B, lifted), reporting(C, lifted)))
    assert isinstance(recovered, RecoveredLease)
    filling = recovered.state.filling
    assert filling is not None
    assert (filling.restore, filling.done, filling.epoch) == ("r1", True, recovered.state.epoch)
    assert recovered.state.bootstrap == lifted.bootstrap
    assert lease_codec.decode(lease_codec.encode(recovered.state)) == recovered.state


def test_recovered_lease_drops_an_in_place_restore_that_is_still_preparing() -> None:
    held = lease_changes.suspended(NEWEST, "r1")
    recovered = recover_lease(None, (reporting(A, held), reporting(B, held), reporting(C, held)))
    assert isinstance(recovered, RecoveredLease)
    assert recovered.state.filling is None
