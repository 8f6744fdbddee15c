"""The invariants that each Lease update preserves."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.decide.ha import attach, lease_changes, lease_codec
from matriarch.decide.ha.lease import CleanStop, LeaseState, Loss, Promotion, is_older
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.transitions import IllegalTransition, LeaseSnapshot, lease_event
from matriarch.postgres.timeline import Switch, WalPosition

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
QUORUM = LeaseState(
    epoch=5,
    holder=A,
    bootstrap="orders-1",
    mode="quorum",
    voters=(B, C),
    k=1,
    nonce="x",
    system_identifier="7",
    opened=True,
    lineage=(Switch(2, 1, 100),),
    claimed=2,
)


def test_takeover_keeps_all_voters_and_not_only_those_that_answered() -> None:
    taken_over = lease_changes.taken_over(QUORUM, B, 6, WalPosition(2, 500), "n")
    assert taken_over.holder == B
    # the old holder stays a voter, so commits that only it and C have are found (S2)
    assert taken_over.voters == (A, C)
    assert taken_over.k == 1
    assert taken_over.promoting == Promotion(3, 2, 500)
    assert taken_over.claimed == 3


def test_a_timeline_number_is_never_claimed_twice() -> None:
    first = lease_changes.taken_over(QUORUM, B, 6, WalPosition(2, 500), "n")  # B dies before it promotes
    second = lease_changes.taken_over(first, C, 7, WalPosition(2, 400), "m")
    assert second.promoting == Promotion(4, 2, 400)


@pytest.mark.parametrize(
    ("winner", "epoch", "state", "error"),
    [
        (B, 5, QUORUM, "not above"),
        (Member("orders-2", "another"), 6, QUORUM, "not a voter"),
        (B, 6, LeaseState(epoch=5, holder=A, bootstrap="orders-1"), "mode alone"),
    ],
)
def test_illegal_takeover_is_rejected(winner: Member, epoch: int, state: LeaseState, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        lease_changes.taken_over(state, winner, epoch, WalPosition(1, 1), "n")


ASYNC = replace(QUORUM, mode="async", k=0, wal=WalPosition(2, 600))


def test_async_takeover_records_the_possible_loss() -> None:
    taken_over = lease_changes.taken_over(ASYNC, B, 6, WalPosition(2, 500), "n")
    assert (taken_over.mode, taken_over.voters, taken_over.k) == ("async", (A, C), 0)
    assert taken_over.loss == Loss(6, A, WalPosition(2, 600), WalPosition(2, 500))
    assert taken_over.loss.missing == 100
    assert taken_over.wal == WalPosition(2, 500), "the next loss is measured from the winner's position"
    assert lease_changes.reclaimed(taken_over, [], "n").loss == taken_over.loss, (
        "the loss stays until it is acknowledged"
    )


def test_async_switchover_records_no_loss() -> None:
    named = lease_changes.set_switchover_target(ASYNC, B, CleanStop(2, 600))
    assert lease_changes.complete_switchover(named, 6, WalPosition(2, 700), "n").loss is None
    assert lease_changes.taken_over(named, C, 6, WalPosition(2, 700), "n").loss is None, (
        "it holds the last record as well"
    )
    assert lease_changes.taken_over(named, C, 6, WalPosition(2, 600), "n").loss is not None


def test_async_mode_needs_a_candidate_and_k_zero() -> None:
    with pytest.raises(ValueError, match="at least one candidate and k = 0"):
        lease_changes.set_voters(QUORUM, "async", (B,), 1)
    with pytest.raises(ValueError, match="at least one candidate and k = 0"):
        lease_changes.set_voters(QUORUM, "async", (), 0)
    assert lease_changes.set_voters(ASYNC, "quorum", (B,), 1).wal is None


def test_reclaim_goes_above_every_promise_and_changes_nothing_else() -> None:
    state = lease_changes.set_switchover_target(QUORUM, B, CleanStop(2, 900))
    reclaimed = lease_changes.reclaimed(state, [9, 7], "n")
    assert reclaimed.epoch == 10
    assert (reclaimed.holder, reclaimed.voters, reclaimed.k, reclaimed.claimed) == (A, (B, C), 1, 2)
    assert reclaimed.switchover_target is None
    assert reclaimed.clean_stop is None


def test_preferred_winner_without_answers_leads_alone() -> None:
    taken_over = lease_changes.taken_over_alone(QUORUM, B, 6, WalPosition(2, 500), "n")
    assert (taken_over.mode, taken_over.voters, taken_over.k) == ("alone", (), 0)


def test_switchover_completes_only_for_a_named_target() -> None:
    with pytest.raises(ValueError, match="no switchover target"):
        lease_changes.complete_switchover(QUORUM, 6, WalPosition(2, 1000), "n")
    named = lease_changes.set_switchover_target(QUORUM, C, CleanStop(2, 900))
    assert lease_changes.complete_switchover(named, 6, WalPosition(2, 1000), "n").holder == C


def test_recorded_history_includes_the_timeline_of_a_crashed_winner() -> None:
    state = lease_changes.taken_over(
        lease_changes.taken_over(QUORUM, B, 6, WalPosition(2, 5), "n"), C, 7, WalPosition(3, 9), "m"
    )
    line = (Switch(2, 1, 100), Switch(3, 2, 500), Switch(4, 3, 900))
    recorded = lease_changes.history_recorded(state, line)
    assert recorded.lineage == line
    assert recorded.promoting is None
    with pytest.raises(ValueError, match="never claimed"):
        lease_changes.history_recorded(state, (*line, Switch(5, 4, 1000)))


def test_after_ten_thousand_failovers_the_lease_still_fits_into_its_annotation() -> None:
    """Annotations are limited to 256 KiB. A member on a timeline trimmed from the lineage counts as diverged."""
    line = tuple(Switch(n + 1, n, n << 24) for n in range(1, 10_001))
    taken_over = lease_changes.taken_over(replace(QUORUM, claimed=10_000), B, 6, WalPosition(10_000, line[-1].lsn), "n")
    recorded = lease_changes.history_recorded(taken_over, line)
    assert recorded.timeline == 10_001
    assert len(lease_codec.encode(recorded)) < 64 << 10
    assert attach.verdict(attach.AttachFacts(C, WalPosition(9_900, 9_900 << 24), recorded, 6)).kind == "attach"
    assert attach.verdict(attach.AttachFacts(C, WalPosition(5, 5 << 24), recorded, 6)).kind != "attach"


def test_new_timeline_is_claimed_after_a_crash_used_up_the_previous_one() -> None:
    taken_over = lease_changes.taken_over(QUORUM, B, 6, WalPosition(2, 500), "n")
    again = lease_changes.claimed_again(taken_over, B, WalPosition(3, 520))
    assert again.promoting == Promotion(4, 3, 520)
    assert again.claimed == 4
    with pytest.raises(ValueError, match="is not the primary of epoch 6"):
        lease_changes.claimed_again(taken_over, A, WalPosition(2, 1))


def test_holder_started_as_a_standby_claims_a_higher_timeline() -> None:
    led = replace(QUORUM, promoting=None)
    again = lease_changes.claimed_again(led, A, WalPosition(led.claimed, 700))
    assert again.promoting == Promotion(led.claimed + 1, led.claimed, 700)
    assert (again.epoch, again.voters, again.k) == (led.epoch, led.voters, led.k)


def test_lease_names_its_holder_and_voters() -> None:
    assert QUORUM.names(A)
    assert QUORUM.names(B)
    assert not QUORUM.names(Member("orders-2", "another"))
    assert QUORUM.names_instance("orders-2")
    assert not QUORUM.names_instance("orders-4")


def test_a_restore_fills_the_first_volume_before_the_first_epoch() -> None:
    held = lease_changes.initial("orders-1", "r1")
    assert held.held
    assert lease_codec.decode(lease_codec.encode(held)) == held
    with pytest.raises(ValueError, match="has not finished"):
        lease_changes.bootstrapped(held, A, "8", "n")
    with pytest.raises(ValueError, match="another restore"):
        lease_changes.mark_restored(held, "r2")
    with pytest.raises(ValueError, match="another restore"):
        lease_changes.mark_restored(lease_changes.initial("orders-1"), "r1")
    filled = lease_changes.mark_restored(held, "r1")
    assert not filled.held
    assert lease_codec.decode(lease_codec.encode(filled)) == filled
    line = (Switch(2, 1, 100), Switch(5, 2, 300))
    begun = lease_changes.bootstrapped(filled, A, "8", "n", line)
    assert (begun.epoch, begun.timeline, begun.claimed, begun.lineage) == (1, 5, 5, line)
    assert begun.filling is None
    assert "filling" not in lease_codec.encode(begun), "the key, unknown to older agents, is dropped afterwards"
    with pytest.raises(ValueError, match="another restore"):
        lease_changes.mark_restored(begun, "r1")


def test_suspend_and_resume_leave_the_lease_unchanged() -> None:
    for state in (QUORUM, ASYNC, lease_changes.taken_over(QUORUM, B, 6, WalPosition(2, 500), "n")):
        held = lease_changes.suspended(state, "r1")
        assert held.suspended
        assert not held.held, "its volumes hold data, unlike those of a new cluster on hold"
        assert lease_codec.decode(lease_codec.encode(held)) == held
        assert replace(lease_changes.resumed(held, "r1"), bootstrap=state.bootstrap) == state
        assert is_older(lease_changes.revised(state, state), lease_changes.revised(state, held)) is False
        swapped = lease_changes.revised(replace(state, revision=4), held)
        assert is_older(replace(state, revision=4), swapped), "an earlier copy is superseded"


def test_suspended_lease_allows_no_election_or_switchover() -> None:
    held = lease_changes.suspended(QUORUM, "r1")
    with pytest.raises(ValueError, match="a restore is replacing"):
        lease_changes.taken_over(held, B, 6, WalPosition(2, 500), "n")
    with pytest.raises(ValueError, match="a restore is replacing"):
        lease_changes.complete_switchover(
            replace(held, switchover_target=B, clean_stop=CleanStop(2, 900)), 6, WalPosition(2, 1000), "n"
        )
    with pytest.raises(ValueError, match="a restore is replacing"):
        lease_changes.set_switchover_target(held, B, CleanStop(2, 900))


@pytest.mark.parametrize(
    ("state", "error"),
    [
        (lease_changes.initial("orders-1"), "has no primary"),
        (lease_changes.initial("orders-1", "r1"), "has no primary"),
        (replace(QUORUM, mode="follow"), "data from its source"),
        (lease_changes.suspended(QUORUM, "r2"), "another restore"),
    ],
)
def test_illegal_suspension_is_rejected(state: LeaseState, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        lease_changes.suspended(state, "r1")


def test_hold_is_released_only_by_its_own_restore_and_before_the_commit() -> None:
    held = lease_changes.suspended(QUORUM, "r1")
    with pytest.raises(ValueError, match="another restore"):
        lease_changes.resumed(held, "r2")
    with pytest.raises(ValueError, match="another restore"):
        lease_changes.mark_restored(held, "r2")
    with pytest.raises(ValueError, match="no restore"):
        lease_changes.resumed(QUORUM, "r1")
    with pytest.raises(ValueError, match="no restore"):
        lease_changes.resumed(lease_changes.mark_restored(held, "r1"), "r1")
    with pytest.raises(ValueError, match="no restore"):
        lease_changes.resumed(lease_changes.initial("orders-1", "r1"), "r1")


def test_in_place_restore_starts_a_higher_epoch_without_the_old_voters() -> None:
    led = replace(ASYNC, loss=Loss(4, B, WalPosition(1, 9), WalPosition(1, 5)), leaving=("orders-4",), claimed=9)
    ready = lease_changes.mark_restored(lease_changes.suspended(led, "r1"), "r1")
    new = Member("orders-1", "f" * 12)
    line = (Switch(3, 1, 100),)
    begun = lease_changes.bootstrapped(ready, new, "8", "n", line, [7, 2])
    assert begun == LeaseState(
        epoch=8,
        holder=new,
        bootstrap="orders-1",
        nonce="n",
        system_identifier="8",
        lineage=line,
        claimed=9,
        leaving=("orders-4",),
        loss=led.loss,
        replaced=("7",),
    )
    assert begun.mode == "alone", "no previous voter has the restored data"
    assert lease_event(LeaseSnapshot.of(ready), LeaseSnapshot.of(begun)) == "replace"
    with pytest.raises(IllegalTransition, match="in mode quorum"):
        lease_event(LeaseSnapshot.of(ready), LeaseSnapshot.of(replace(begun, mode="quorum", voters=(C,), k=1)))
    with pytest.raises(IllegalTransition, match="within an epoch"):
        lease_event(LeaseSnapshot.of(led), LeaseSnapshot.of(replace(led, system_identifier="8")))
    assert not begun.opened, "roles and passwords first, then clients"
    assert lease_codec.decode(lease_codec.encode(begun)) == begun
    with pytest.raises(ValueError, match="should have replaced"):
        lease_changes.bootstrapped(ready, new, "7", "n", line)
    with pytest.raises(ValueError, match="has not finished"):
        lease_changes.bootstrapped(lease_changes.suspended(led, "r1"), new, "8", "n", line)
    with pytest.raises(ValueError, match="not the bootstrap"):
        lease_changes.bootstrapped(ready, B, "8", "n", line)
    with pytest.raises(ValueError, match="only epoch 0"):
        lease_changes.bootstrapped(QUORUM, A, "8", "n", line)


def test_another_restore_may_replace_one_whose_data_was_lost() -> None:
    lost = lease_changes.mark_restored(lease_changes.suspended(QUORUM, "r1"), "r1")
    again = lease_changes.suspended(lost, "r2", "orders-3")
    assert (again.bootstrap, again.suspended) == ("orders-3", True)
    on_another = Member("orders-3", "e" * 12)
    begun = lease_changes.bootstrapped(lease_changes.mark_restored(again, "r2"), on_another, "8", "n")
    assert (begun.epoch, begun.holder) == (6, on_another)
    assert replace(lease_changes.resumed(again, "r2"), bootstrap="orders-1") == QUORUM


def test_list_of_replaced_systems_is_bounded() -> None:
    state = QUORUM
    for number in range(20):
        ready = lease_changes.mark_restored(lease_changes.suspended(state, "r"), "r")
        state = lease_changes.bootstrapped(ready, A, f"9{number}", "n")
    assert state.replaced == tuple(f"9{n}" for n in range(3, 19))
