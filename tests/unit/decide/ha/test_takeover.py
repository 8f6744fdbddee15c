"""Forced takeover: its preconditions, the Lease that it writes, and how the controller requests it."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.agent_client import AgentTimeout
from matriarch.controller.cluster.execute import execute
from matriarch.decide.cluster.actions import CreateClaim, CreatePod, RecordEvent, TakeOver
from matriarch.decide.cluster.conditions import cluster_conditions
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha import attach, lease_changes, lease_codec, takeover
from matriarch.decide.ha.lease import UNKNOWN, LeaseState, Loss, Promotion
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.takeover import SECOND, SILENCE_TIMEOUT, OtherInstance, TakeoverFacts
from matriarch.decide.ha.transitions import IllegalTransition, LeaseSnapshot, lease_event
from matriarch.decide.ha.voters import DesiredQuorum, standby_names
from matriarch.decide.verdict import Readiness
from matriarch.postgres.standby_names import UNSATISFIABLE
from matriarch.postgres.timeline import Switch, WalPosition
from tests.unit.support.cluster_world import World, new_cluster

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
REBOUND = replace(A, incarnation="b" * 12)  # A's volume under a new claim
ALONE = LeaseState(
    epoch=7,
    holder=A,
    bootstrap="orders-1",
    system_identifier="7",
    opened=True,
    lineage=(Switch(3, 1, 100),),
    claimed=4,
    wal=WalPosition(3, 900),
)
QUORUM = replace(ALONE, mode="quorum", voters=(B, C), k=1, wal=None)
OWN_WAL_END = WalPosition(3, 500)  # where the WAL ends on the instance that takes over
# B may take over: the request names the current epoch, and the primary has been silent for long enough.
ALLOWED = TakeoverFacts(7, B, ALONE, OWN_WAL_END, SILENCE_TIMEOUT)


@pytest.mark.parametrize(
    ("facts", "fragment"),
    [
        (ALLOWED, ""),
        (replace(ALLOWED, lease=QUORUM), ""),
        (replace(ALLOWED, epoch=6), "for epoch 6, but the cluster is at 7"),
        (replace(ALLOWED, epoch=8), "for epoch 8, but the cluster is at 7"),
        (replace(ALLOWED, lease=replace(ALONE, mode="follow")), "promote it through spec.replica"),
        (replace(ALLOWED, me=A), "orders-1 is already the primary"),
        (replace(ALLOWED, me=A, outdated=True, silent=0), ""),
        (
            replace(ALLOWED, me=A, outdated=True, others=[OtherInstance(C, WalPosition(3, 501), holds_data=True)]),
            "name orders-3 instead",
        ),
        (replace(ALLOWED, others=[OtherInstance(A, WalPosition(3, 400), holds_data=True, outdated=True)]), ""),
        (replace(ALLOWED, blocker="orders-2 is cloning"), "orders-2 is cloning: wait"),
        (replace(ALLOWED, silent=SILENCE_TIMEOUT - 1), "retry in 1 s"),
        (replace(ALLOWED, silent=4 * SECOND), "retry in 11 s"),
        (replace(ALLOWED, others=[OtherInstance(A, holds_data=True)]), "orders-1 still answers and has its data"),
        (replace(ALLOWED, others=[OtherInstance(replace(A, incarnation="new"))]), ""),
        (
            replace(ALLOWED, others=[OtherInstance(C, OWN_WAL_END, holds_data=True, streaming=True)]),
            "orders-3 streams from orders-1",
        ),
        (replace(ALLOWED, others=[OtherInstance(C, OWN_WAL_END, holds_data=True)]), ""),
        (replace(ALLOWED, me=REBOUND, others=[OtherInstance(C, OWN_WAL_END, holds_data=True, streaming=True)]), ""),
        (
            replace(
                ALLOWED, me=REBOUND, others=[OtherInstance(C, WalPosition(3, 501), holds_data=True, streaming=True)]
            ),
            "name orders-3 instead",
        ),
        (
            replace(
                ALLOWED,
                others=[
                    OtherInstance(C, OWN_WAL_END, holds_data=True, streaming=True),
                    OtherInstance(REBOUND, OWN_WAL_END, holds_data=True),
                ],
            ),
            "",
        ),
        (replace(ALLOWED, others=[OtherInstance(C, WalPosition(3, 501), holds_data=True)]), "name orders-3 instead"),
        (replace(ALLOWED, others=[OtherInstance(C, WalPosition(4, 10), holds_data=True)]), "name orders-3 instead"),
        (replace(ALLOWED, others=[OtherInstance(C, WalPosition(2, 900), holds_data=True)]), ""),
        (replace(ALLOWED, others=[OtherInstance(C, None, holds_data=True)]), "orders-3 answers and may have more WAL"),
    ],
)
def test_takeover_is_refused_unless_its_preconditions_hold(facts: TakeoverFacts, fragment: str) -> None:
    refusal = takeover.refusal(facts)
    if fragment:
        assert fragment in refusal
    else:
        assert not refusal


@pytest.mark.parametrize(("state", "wal"), [(ALONE, WalPosition(3, 900)), (QUORUM, UNKNOWN)])
def test_takeover_writes_a_lease_in_mode_alone_and_records_the_loss(state: LeaseState, wal: WalPosition) -> None:
    forced = lease_changes.force_takeover(state, B, 9, OWN_WAL_END, "n")
    assert forced.epoch == 9
    assert forced.holder == B
    assert forced.mode == "alone"
    assert forced.voters == ()
    assert forced.k == 0
    assert forced.claimed == 5, "above every claim, real or not (I6)"
    assert forced.loss == Loss(9, A, wal, OWN_WAL_END, forced=True)
    assert lease_codec.decode(lease_codec.encode(forced)) == forced

    # The transition log accepts it only as a forced change.
    assert lease_event(LeaseSnapshot.of(state), LeaseSnapshot.of(forced)) == "force"
    with pytest.raises(IllegalTransition):
        lease_event(
            LeaseSnapshot.of(state), LeaseSnapshot.of(replace(forced, loss=None, mode="quorum", voters=(C,), k=1))
        )

    # The epoch must increase.
    for stale_epoch in (7, 6):
        with pytest.raises(ValueError, match="not above"):
            lease_changes.force_takeover(state, B, stale_epoch, OWN_WAL_END, "n")

    repeated = lease_changes.force_takeover(state, A, 9, OWN_WAL_END, "n")  # its volume was rolled back
    assert (repeated.holder, repeated.voters, repeated.promoting) == (A, (), Promotion(5, 3, 500))
    assert lease_event(LeaseSnapshot.of(state), LeaseSnapshot.of(repeated)) == "force"


def test_clients_wait_where_replicas_are_required_and_not_where_they_are_preferred() -> None:
    forced = lease_changes.force_takeover(QUORUM, B, 9, OWN_WAL_END, "n")
    desired = DesiredQuorum(("orders-1", "orders-2"), 1, required=True)
    assert standby_names(forced, desired) == UNSATISFIABLE
    assert standby_names(forced, replace(desired, required=False)) == ""


@pytest.mark.parametrize("state", [ALONE, QUORUM])
def test_the_lost_primary_comes_back_as_a_replica_that_is_rewound(state: LeaseState) -> None:
    forced = lease_changes.history_recorded(
        lease_changes.force_takeover(state, B, 9, OWN_WAL_END, "n"), (Switch(3, 1, 100), Switch(5, 3, 500))
    )
    with pytest.raises(ValueError, match="no elections in mode alone"):
        lease_changes.taken_over(forced, A, 10, WalPosition(3, 900), "n")
    returning = attach.AttachFacts(A, WalPosition(3, 900), forced, promised=0, confirmed=())
    assert attach.verdict(returning).kind == "rewind"
    assert attach.verdict(replace(returning, position=WalPosition(3, 400))).kind == "attach"


@pytest.mark.parametrize("state", [ALONE, QUORUM])
def test_renewal_records_the_wal_position_of_the_primary(state: LeaseState) -> None:
    position = WalPosition(3, 950)
    renewed = lease_changes.renewed_with(state, no_voters=False, wal=position)
    assert renewed.wal == position
    assert lease_changes.renewed_with(renewed, no_voters=False).wal == position
    assert lease_changes.renewed_with(replace(renewed, mode="follow"), no_voters=False, wal=position).wal is None


# --- the controller ---------------------------------------------------------------------------------------------------


def lost_primary() -> World:
    """Return a two-instance cluster whose primary continued alone and was then lost with its volume."""
    cluster = new_cluster(2, number=1, required=False)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.lease is not None
    cluster.lease = lease_changes.set_voters(cluster.lease, "alone", (), 0)
    del cluster.pods["orders-1"], cluster.claims["orders-1"], cluster.members["orders-1"]
    cluster.log.clear()
    return cluster


def request_takeover(cluster: World, request: str | None) -> None:
    cluster.desired = replace(cluster.desired, takeover=request)


def test_status_suggests_takeover_and_the_lost_pvc_is_not_recreated() -> None:
    cluster = lost_primary()
    del cluster.pods["orders-2"]
    plan = cluster.reconcile()
    assert CreatePod("orders-2") in plan.actions, "the surviving instance must run to take over"
    assert not any(isinstance(action, CreateClaim) for action in plan.actions)
    cluster.tick()
    cluster.tick()
    verdict = cluster.reconcile().verdict
    assert (verdict.readiness, verdict.reason) == (Readiness.STALLED, "PrimaryMissing")
    assert "`matriarch promote orders orders-2 --force`" in verdict.message


def test_async_mode_suggests_takeover_once_no_replica_was_elected() -> None:
    cluster = lost_primary()
    assert cluster.lease is not None
    voter = Member("orders-2", cluster.members["orders-2"])
    cluster.lease = lease_changes.set_voters(cluster.lease, "async", (voter,), 0)
    cluster.memory = replace(cluster.memory, down_since=cluster.now)
    assert "--force" not in decide(cluster.facts(), cluster.now).verdict.message
    assert "--force" in decide(cluster.facts(), cluster.now + timedelta(minutes=2)).verdict.message


def test_request_is_forwarded_once_and_the_cluster_recovers() -> None:
    cluster = lost_primary()
    assert cluster.lease is not None
    epoch = cluster.lease.epoch
    request_takeover(cluster, f"orders-2@{epoch}")
    assert cluster.reconcile().actions == (TakeOver("orders-2", epoch),)
    assert not any(isinstance(action, TakeOver) for action in cluster.reconcile().actions)

    # The agent takes over, and the lost instance is recreated.
    cluster.lease = lease_changes.force_takeover(
        cluster.lease, Member("orders-2", cluster.members["orders-2"]), epoch + 1, OWN_WAL_END, "n"
    )
    plan = cluster.settle()
    assert plan.verdict.readiness is Readiness.READY, plan.verdict
    assert CreateClaim("orders-1") in cluster.log
    assert cluster.memory.switchover is not None
    assert cluster.memory.switchover.state == "done"
    assert cluster.memory.failed_over is None, "a requested takeover is not a failover"

    # The status warns of possibly lost commits.
    loss_condition = next(
        c for c in cluster_conditions(cluster.facts(), plan.verdict, cluster.now) if c.type == "PossibleLoss"
    )
    assert loss_condition.reason == "ForcedTakeover"
    assert "orders-1 was replaced by force" in loss_condition.message


@pytest.mark.parametrize(
    ("request_", "fragment"),
    [
        ("orders-2", "INSTANCE@EPOCH"),
        ("orders-2@x", "INSTANCE@EPOCH"),
        ("orders-2@99", "for epoch 99"),
        ("orders-3@{}", "orders-3 does not answer"),
    ],
)
def test_invalid_request_is_refused_immediately_and_not_retried(request_: str, fragment: str) -> None:
    cluster = lost_primary()
    assert cluster.lease is not None
    request_takeover(cluster, request_.format(cluster.lease.epoch))
    (announcement,) = cluster.reconcile().actions
    assert isinstance(announcement, RecordEvent)
    assert announcement.reason == "TakeoverRefused"
    assert fragment in announcement.message
    assert cluster.reconcile().actions == ()


def test_request_refused_by_a_serving_cluster_is_not_applied_in_a_later_outage() -> None:
    cluster = new_cluster(2, number=1, required=False)
    cluster.settle()
    assert cluster.lease is not None
    request_takeover(cluster, f"orders-2@{cluster.lease.epoch}")
    (announcement,) = cluster.reconcile().actions
    assert isinstance(announcement, RecordEvent)
    assert "accepts writes" in announcement.message

    # The primary is lost. Only a new request starts a takeover.
    cluster.lease = lease_changes.set_voters(cluster.lease, "alone", (), 0)
    del cluster.pods["orders-1"], cluster.claims["orders-1"], cluster.members["orders-1"]
    assert not any(isinstance(action, TakeOver) for _ in range(5) for action in cluster.reconcile().actions)
    request_takeover(cluster, f"orders-2@{cluster.lease.epoch}@again")
    assert any(isinstance(action, TakeOver) for action in cluster.reconcile().actions)


@pytest.mark.parametrize("count", [1, 2])
def test_primary_volume_under_a_new_pvc_becomes_primary_again_on_request(count: int) -> None:
    cluster = new_cluster(count, required=False)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.lease is not None
    cluster.lease = lease_changes.set_voters(cluster.lease, "alone", (), 0)
    cluster.claims["orders-1"] = replace(cluster.claims["orders-1"], uid="new")
    cluster.members["orders-1"] = REBOUND.incarnation

    # The cluster stalls, and suggests the takeover.
    for _ in range(3):
        plan = cluster.reconcile()
        cluster.tick()
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "PrimaryMissing")
    assert "PVC orders-1, UID new" in plan.verdict.message
    assert "`matriarch promote orders orders-1 --force`" in plan.verdict.message

    # The takeover runs until the Lease names the new incarnation.
    epoch = cluster.lease.epoch
    request_takeover(cluster, f"orders-1@{epoch}")
    assert TakeOver("orders-1", epoch) in cluster.reconcile().actions
    cluster.reconcile()
    assert cluster.memory.switchover is not None
    assert cluster.memory.switchover.state == "running", "the Lease still names the lost volume"
    cluster.lease = lease_changes.force_takeover(cluster.lease, REBOUND, epoch + 1, OWN_WAL_END, "n")
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.memory.switchover.state == "done"

    # A further request is refused.
    request_takeover(cluster, f"orders-1@{epoch + 1}")
    assert not any(isinstance(action, TakeOver) for action in cluster.reconcile().actions)
    assert cluster.memory.switchover.message == "orders-1 is already the primary."


def test_loss_of_all_volumes_is_reported_as_data_missing() -> None:
    cluster = lost_primary()
    cluster.pods.clear()
    cluster.claims.clear()
    assert decide(cluster.facts(), cluster.now).verdict.reason == "DataMissing"


@pytest.mark.parametrize(
    ("answer", "state", "event"),
    [
        (None, "running", "TakenOver"),
        (Refused("orders-3 has more WAL"), "aborted", "TakeoverRefused"),
        (Unavailable("orders-2: /v1/takeover answered 503: no API server"), "aborted", "TakeoverRefused"),
        (Unavailable("orders-2: /v1/takeover answered 503: the disk did not answer"), "aborted", "TakeoverRefused"),
        (AgentTimeout("any wording"), "running", None),
    ],
)
async def test_agent_response_sets_the_state_and_the_event(
    answer: Exception | None, state: str, event: str | None
) -> None:
    cluster = lost_primary()
    assert cluster.lease is not None
    cluster.tick()
    request_takeover(cluster, f"orders-2@{cluster.lease.epoch}")
    events: list[str] = []

    async def take_over(*_: object) -> None:
        if answer is not None:
            raise answer

    async def record(_: object, reason: str, *__: object, **___: object) -> None:
        events.append(reason)

    view = SimpleNamespace(
        blueprint=SimpleNamespace(namespace="prod", name="orders"),
        facts=cluster.facts(),
        agent_credentials=1,
        resource={},
        now=cluster.now,
    )
    env = SimpleNamespace(agents=SimpleNamespace(take_over=take_over), recorder=SimpleNamespace(record=record))
    memory, _ = await execute(decide(cluster.facts(), cluster.now), view, env)  # type: ignore[arg-type]  # stand-ins
    assert memory.switchover is not None
    assert memory.switchover.state == state
    assert events == ([event] if event else [])
