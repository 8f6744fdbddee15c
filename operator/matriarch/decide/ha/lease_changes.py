"""The allowed changes to the Lease.

Each function returns the state that a compare-and-swap then writes. None of them uses a clock or the network. The
invariants I1, I2, I6 and I8 are defined in `docs/internals/protocol.md`.

    epoch 0 ── bootstrapped ──▶ epoch 1 ── voters_set, opened_set, history_recorded … (same epoch)
        any epoch e ── taken_over / complete_switchover / reclaimed ──▶ an epoch above every known promise
        any epoch e ── forced_over ──▶ the same, at a user's request; writes that only others had are lost
        any epoch e ── suspended ──▶ all stopped ── filled, bootstrapped ──▶ a higher epoch, restored data
                                                 └─ resumed ──▶ the same epoch, original data
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from matriarch.decide.ha.lease import (
    MAX_LINEAGE,
    MAX_REPLACED_SYSTEMS,
    UNKNOWN,
    CleanStop,
    LeaseState,
    Loss,
    Mode,
    Promotion,
    RestoreHold,
    without_renewal_fields,
)
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import Switch, WalPosition


def initial(bootstrap: str, restore: str = "") -> LeaseState:
    """Return the state at epoch 0, which has no primary.

    The `bootstrap` instance may run initdb. If `restore` is given, the Restore with that UID fills its volume instead.
    """
    return LeaseState(epoch=0, holder=None, bootstrap=bootstrap, filling=RestoreHold(restore) if restore else None)


def suspended(state: LeaseState, restore: str, instance: str = "") -> LeaseState:
    """Stop all instances so that the Restore with UID `restore` can replace the data.

    The Restore writes to the volume of `instance`, which defaults to the current Lease holder. The rest of the state is
    kept for `resumed`. The hold may supersede that of a Restore that was done but whose data was then lost.
    """
    _require(state.epoch > 0 and state.holder is not None, "the cluster has no primary")
    _require(state.mode != "follow", "a replica cluster takes its data from its source")
    _require(state.filling is None or state.filling.done, "another restore is in progress in this cluster")
    assert state.holder is not None
    return replace(state, bootstrap=instance or state.holder.instance, filling=RestoreHold(restore, epoch=state.epoch))


def resumed(state: LeaseState, restore: str) -> LeaseState:
    """Remove the hold of a Restore that gave up before it was done. The cluster resumes with its existing data."""
    _require(state.suspended, "no restore has suspended this cluster")
    _require(
        state.filling is not None and state.filling.restore == restore, "another restore is in progress in this cluster"
    )
    return replace(state, filling=None)


def mark_restored(state: LeaseState, restore: str) -> LeaseState:
    """Record that the bootstrap instance's volume holds the restored data, which is authoritative from now on."""
    _require(
        state.filling is not None and state.filling.restore == restore, "another restore is in progress in this cluster"
    )
    assert state.filling is not None
    return replace(state, filling=replace(state.filling, done=True))


def bootstrapped(
    state: LeaseState,
    me: Member,
    system_identifier: str,
    nonce: str,
    line: Sequence[Switch] = (),
    promises: Iterable[int] = (),
) -> LeaseState:
    """Start epoch 1 after initdb, or a new epoch on restored data.

    `line` is the timeline history of that data, and `promises` are the known promises, as in `reclaimed`. The mode is
    `alone` until a first voter has caught up, so no other member can be elected. The previous voters have none of the
    new data.
    """
    _require(me.instance == state.bootstrap, f"{me.instance} is not the bootstrap instance {state.bootstrap}")
    _require(state.filling is None or state.filling.done, "the restore to the volume has not finished")
    known = newest_switches(line)
    claimed = max(state.claimed, known[-1].timeline if known else 1)
    if state.epoch == 0:
        return replace(
            state,
            epoch=1,
            holder=me,
            nonce=nonce,
            system_identifier=system_identifier,
            lineage=known,
            claimed=claimed,
            filling=None,
        )
    _require(state.filling is not None, "only epoch 0 may be bootstrapped")
    _require(
        system_identifier != state.system_identifier,
        "the volume still has the data that the restore should have replaced",
    )
    return LeaseState(
        epoch=max((state.epoch, *promises)) + 1,
        holder=me,
        bootstrap=state.bootstrap,
        nonce=nonce,
        system_identifier=system_identifier,
        lineage=known,
        claimed=claimed,  # never decreases (I6), even if the restored history has fewer timelines
        leaving=state.leaving,
        site=state.site,
        loss=state.loss,
        revision=state.revision,
        replaced=(*state.replaced, state.system_identifier)[-MAX_REPLACED_SYSTEMS:],
    )


def taken_over(state: LeaseState, winner: Member, epoch: int, position: WalPosition, nonce: str) -> LeaseState:
    """Record an election. The new voters are S' = (S + old holder) - winner, and k is unchanged.

    S comes from the Lease that was just read, never from the set of voters that answered. `position` is where the
    winner's WAL ends. The old primary becomes a voter of the new epoch, so that the next election still finds a commit
    that only it and one other member acknowledged.
    """
    _require(epoch > state.epoch, f"epoch {epoch} is not above {state.epoch}")
    _require(state.mode != "alone", f"there are no elections in mode {state.mode}")
    _require(winner in state.voters, f"{winner} is not a voter")
    led = _led_by(state, winner, epoch, position, nonce)
    clean = state.clean_stop
    if state.mode != "async" or (clean and (clean.timeline, clean.lsn) < (position.timeline, position.lsn)):
        return led
    assert state.holder is not None
    return replace(led, loss=Loss(epoch, state.holder, state.wal or position, position))


def taken_over_alone(state: LeaseState, winner: Member, epoch: int, position: WalPosition, nonce: str) -> LeaseState:
    """Record an election after which the winner leads alone.

    This applies with `durability: preferred` when fewer than k other voters answered.
    """
    led = taken_over(state, winner, epoch, position, nonce)
    return replace(led, mode="alone", voters=(), k=0, voter_wal=())


def force_takeover(state: LeaseState, winner: Member, epoch: int, position: WalPosition, nonce: str) -> LeaseState:
    """Record a forced takeover, in which a user gives up the writes that only the lost primary and lost voters have.

    `winner` leads alone and can be any member, including the Lease holder itself if its volume was rolled back
    (`stale_volume.py`). The new epoch has none of the previous voters, because their WAL may extend past the fork and
    would then beat the winner's in an election. They rejoin after a rewind or a re-clone.

    `opened` is cleared, so that with `durability: required` clients wait until the requested number of replicas have
    caught up.
    """
    _require(epoch > state.epoch > 0, f"epoch {epoch} is not above {state.epoch}")
    _require(state.mode != "follow", "a replica cluster is promoted through its spec")
    led = _led_by(state, winner, epoch, position, nonce)
    assert state.holder is not None
    loss = Loss(epoch, state.holder, state.wal or UNKNOWN, position, forced=True)
    return replace(led, mode="alone", voters=(), k=0, wal=None, voter_wal=(), opened=False, loss=loss, cause="forced")


def complete_switchover(state: LeaseState, epoch: int, position: WalPosition, nonce: str) -> LeaseState:
    """Complete a switchover by giving the Lease to the target.

    No promises are needed, because the only member that could acknowledge commits has stopped for good and named the
    target.
    """
    _require(state.switchover_target is not None and state.clean_stop is not None, "no switchover target is set")
    _require(epoch > state.epoch, f"epoch {epoch} is not above {state.epoch}")
    assert state.switchover_target is not None
    return replace(_led_by(state, state.switchover_target, epoch, position, nonce), cause="switchover")


def successors(state: LeaseState, winner: Member) -> tuple[Member, ...]:
    """Return the next voters, S' = (S + old holder) - winner. S comes from the Lease, never from the responses (S2)."""
    assert state.holder is not None
    return _sorted({*state.voters, state.holder} - {winner})


def _led_by(state: LeaseState, winner: Member, epoch: int, position: WalPosition, nonce: str) -> LeaseState:
    _require(state.filling is None, "a restore is replacing the data")
    assert state.holder is not None
    voters = successors(state, winner)
    claim = max(state.claimed, position.timeline) + 1
    led = replace(
        state,
        epoch=epoch,
        holder=winner,
        nonce=nonce,
        voters=voters if state.mode != "alone" else (),
        claimed=claim,
        promoting=Promotion(claim, position.timeline, position.lsn),
        switchover_target=None,
        clean_stop=None,
        no_voters=False,
        wal=position if state.mode == "async" else None,
    )
    # A primary that completed its promotion had at least as much WAL as any of its voters.
    return _with_voter_wal(led, [(state.holder, p) for _, p in state.voter_wal if state.promoting is None])


def reclaimed(state: LeaseState, promises: Iterable[int], nonce: str) -> LeaseState:
    """Let the Lease holder continue at an epoch above every known promise, with S, k and the timeline unchanged.

    This is safe at any time, because that incarnation has every acknowledged commit and the compare-and-swap excludes a
    rival (L1).
    """
    _require(state.holder is not None, "epoch 0 has no primary")
    epoch = max((state.epoch, *promises)) + 1
    return replace(
        state, epoch=epoch, nonce=nonce, switchover_target=None, clean_stop=None, no_voters=False, filling=None
    )


def set_voters(state: LeaseState, mode: Mode, voters: Iterable[Member], k: int) -> LeaseState:
    """Write the Lease's part of a change of voters. `decide/ha/voters.py` determines the order of the steps."""
    chosen = _sorted(set(voters))
    _require(state.holder not in chosen, "the primary cannot be a voter")
    if mode == "alone":
        _require(not chosen and k == 0, "mode alone requires no voters and k = 0")
    elif mode == "async":
        _require(bool(chosen) and k == 0, "mode async requires at least one candidate and k = 0")
    else:
        _require(1 <= k <= len(chosen), f"k = {k} is invalid for {len(chosen)} voters")
    wal = state.wal if mode == "async" else None
    return replace(
        state, mode=mode, voters=chosen, k=k, switchover_target=None, clean_stop=None, no_voters=False, wal=wal
    )


def newest_switches(line: Iterable[Switch]) -> tuple[Switch, ...]:
    """Return a timeline history as the Lease stores it: the newest MAX_LINEAGE switches, oldest first.

    A member on a timeline that was dropped counts as past its fork. It is not elected, and is rewound or re-cloned.
    """
    return tuple(sorted(line, key=lambda s: s.timeline))[-MAX_LINEAGE:]


def mark_opened(state: LeaseState) -> LeaseState:
    """Record that clients were admitted. From then on, a cluster that loses its data is never initialized again."""
    return replace(state, opened=True)


def history_recorded(state: LeaseState, history: Sequence[Switch]) -> LeaseState:
    """Record that the claimed promotion has happened, and replace the lineage with the primary's timeline history.

    The whole history is needed, not only the newest switch. A predecessor may have died between its promotion and
    recording it. Its timeline then exists, but only its successor's history file shows that.
    """
    line = newest_switches(history)
    _require(not line or line[-1].timeline <= state.claimed, "the history contains a timeline that was never claimed")
    return replace(state, lineage=line, promoting=None)


def claimed_again(state: LeaseState, holder: Member, position: WalPosition) -> LeaseState:
    """Claim another timeline number for the Lease holder.

    This is needed if a crash interrupted its promotion after its WAL had reached the claimed timeline. It is also
    needed if the promotion was recorded, but the instance has since started as a standby from an older copy of the
    Lease.
    """
    _require(state.holder == holder, f"{holder} is not the primary of epoch {state.epoch}")
    claim = max(state.claimed, position.timeline) + 1
    return replace(state, claimed=claim, promoting=Promotion(claim, position.timeline, position.lsn))


def set_switchover_target(state: LeaseState, target: Member, clean: CleanStop) -> LeaseState:
    """Record that the primary stopped cleanly and hands over to `target`, the switchover target."""
    _require(target in state.voters or state.mode == "alone", f"{target} is not a voter")
    _require(state.filling is None, "a restore is replacing the data")
    return replace(state, switchover_target=target, clean_stop=clean)


def set_leaving(state: LeaseState, leaving: Iterable[str]) -> LeaseState:
    """Record the instances that the controller wants to remove. The primary first removes them from the voters (I8)."""
    return replace(state, leaving=tuple(sorted(set(leaving))))


def revised(before: LeaseState, after: LeaseState) -> LeaseState:
    """Return `after` with the revision that it needs to replace `before`.

    Every writer calls this. The revision distinguishes a Lease restored from an older copy from a newer one, even
    within an epoch (L7).
    """
    return (
        after
        if without_renewal_fields(before) == without_renewal_fields(after)
        else replace(after, revision=before.revision + 1)
    )


def renewed_with(
    state: LeaseState,
    *,
    no_voters: bool,
    wal: WalPosition | None = None,
    voter_wal: Iterable[tuple[Member, WalPosition]] = (),
) -> LeaseState:
    """Set the fields that a renewal carries.

    `no_voters` is the second witness for an election that a single vote can win (L5). `wal` is the end of the primary's
    WAL. Where that WAL may exist nowhere else, it shows what an election can lose. In every mode with a primary, it
    reveals a volume that was rolled back. `voter_wal` does the same for the voters' volumes.
    """
    renewed = replace(state, no_voters=no_voters, wal=(wal or state.wal) if state.mode != "follow" else None)
    return _with_voter_wal(renewed, voter_wal)


def _with_voter_wal(state: LeaseState, seen: Iterable[tuple[Member, WalPosition]]) -> LeaseState:
    """Keep the highest position of each voter, so that a voter that reconnects with less WAL cannot lower it."""
    highest = {m: p for m, p in sorted((*state.voter_wal, *seen)) if m in state.voters}
    return replace(state, voter_wal=tuple(highest.items()) if state.mode == "quorum" else ())


def _sorted(members: set[Member]) -> tuple[Member, ...]:
    return tuple(sorted(members))


def _require(holds: bool, message: str) -> None:
    if not holds:
        raise ValueError(message)
