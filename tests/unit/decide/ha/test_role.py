"""The agent's next step in every state that a crash can leave, and the safety properties of that choice."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.ha.lease import CleanStop, LeaseState, Promotion
from matriarch.decide.ha.lease_changes import bootstrapped, initial, mark_restored, suspended
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.role import (
    ELECTION_GRACE,
    LISTEN_PERIOD,
    LONG_LISTEN_PERIOD,
    STANDBY_START_DELAY,
    SWITCHOVER_GRACE,
    RoleFacts,
    next_step,
)

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
HELD = LeaseState(
    epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, system_identifier="7", opened=True
)
NOW = 100 * ELECTION_GRACE  # late enough for every grace period that began at time 0 to be over


def facts(**overrides: object) -> RoleFacts:
    """Return the facts of A, which runs as the primary of epoch 5, with the given fields replaced."""
    base = RoleFacts(
        instance="orders-1",
        me=A,
        data="primary",
        server="primary",
        lease=HELD,
        lease_fresh=True,
        system_identifier="7",
        authority=5,
        promised=5,
        now=NOW,
    )
    return replace(base, **overrides)  # type: ignore[arg-type]


# The Lease of a new cluster: empty, waiting for Restore r1, and filled by it.
NEW = initial("orders-1")
AWAITING_RESTORE = initial("orders-1", "r1")
FILLED = mark_restored(AWAITING_RESTORE, "r1")

# The Lease during an in-place Restore: on hold, with the new data committed, and running on that data.
SUSPENDED = suspended(HELD, "r1")
REPLACED = mark_restored(SUSPENDED, "r1")
RESTORED = bootstrapped(REPLACED, Member("orders-1", "f" * 12), "9", "n")

# The Lease during a change of primary.
ELECTED = replace(HELD, promoting=Promotion(2, 1, 100))  # A has won, and has yet to record its promotion
TAKEN = replace(ELECTED, holder=B, voters=(A, C))  # the same for B
SWITCHING = replace(HELD, switchover_target=A, holder=B, voters=(A, C), clean_stop=CleanStop(1, 100))  # from B to A

# The Lease in the other modes.
ASYNC = replace(HELD, mode="async", k=0)
SINGLE = replace(HELD, mode="alone", voters=(), k=0)
FOLLOWS = replace(SINGLE, mode="follow")

# A runs as the primary, but its restarted agent has only an older copy of the Lease, which names B.
STALE_COPY = facts(lease=replace(HELD, epoch=4, holder=B, voters=(A, C)), lease_fresh=False, authority=0)
# A's server has crashed while the API server is unavailable.
CRASHED = facts(server="stopped", authority=0, api_unavailable=True, settled=True, following=1)
# A's volume is back under a new claim, which gives it another incarnation.
REBOUND = facts(me=replace(A, incarnation="b" * 12), server="stopped", lease=SINGLE, authority=0)
ROLLED_BACK = "the volume is older than what was acknowledged here"


@pytest.mark.parametrize(
    ("role_facts", "kind"),
    [
        pytest.param(facts(lease=None, server="stopped"), "wait", id="no Lease"),
        pytest.param(facts(server="stopped", outdated=ROLLED_BACK), "start-standby", id="volume rolled back"),
        pytest.param(
            facts(server="stopped", authority=0, outdated=ROLLED_BACK),
            "start-standby",
            id="volume rolled back, after a restart",
        ),
        pytest.param(
            facts(server="standby", data="standby", outdated=ROLLED_BACK),
            "wait",
            id="volume rolled back, a voter must take over",
        ),
        pytest.param(facts(lease=NEW, me=None, data="none", server="stopped"), "initialize", id="a new cluster"),
        pytest.param(
            facts(lease=NEW, server="stopped", system_identifier="7"), "record-bootstrap", id="initdb is done"
        ),
        pytest.param(
            facts(lease=NEW, instance="orders-2", me=None, data="none", server="stopped"),
            "wait",
            id="another instance bootstraps",
        ),
        pytest.param(
            facts(lease=AWAITING_RESTORE, me=None, data="none", server="stopped"), "wait", id="restore pending"
        ),
        pytest.param(
            facts(lease=AWAITING_RESTORE, server="stopped", current_restore="r1"),
            "wait",
            id="restored, but not marked in the Lease",
        ),
        pytest.param(
            facts(lease=FILLED, me=None, data="none", server="stopped"), "wait", id="marked as restored, but empty"
        ),
        pytest.param(
            facts(lease=FILLED, server="stopped", current_restore="r0"),
            "wait",
            id="filled by another restore, long ago",
        ),
        pytest.param(facts(lease=FILLED, server="stopped"), "wait", id="data that no restore made"),
        pytest.param(
            facts(lease=FILLED, data="standby", server="stopped", current_restore="r1"),
            "wait",
            id="restored data still in recovery",
        ),
        pytest.param(
            facts(lease=FILLED, server="stopped", system_identifier="8", current_restore="r1"),
            "record-bootstrap",
            id="filled by the restore that the Lease names",
        ),
        pytest.param(
            facts(lease=NEW, data="standby", server="stopped"), "wait", id="a standby's data, and a new Lease"
        ),
        pytest.param(facts(), "lead", id="leads"),
        pytest.param(facts(authority=0), "lead", id="the agent restarted, PostgreSQL did not"),
        pytest.param(facts(promise_heard=6), "reclaim", id="interrupted election"),
        pytest.param(facts(server="stopped", authority=0), "reclaim", id="crashed, and no election was possible"),
        pytest.param(
            facts(server="stopped", authority=0, quiet_since=NOW - LISTEN_PERIOD + 1), "wait", id="has just started"
        ),
        pytest.param(
            facts(server="stopped", authority=0, quiet_since=NOW - LISTEN_PERIOD, heard=1),
            "reclaim",
            id="started, no election heard",
        ),
        pytest.param(
            facts(server="stopped", authority=0, quiet_since=NOW - LISTEN_PERIOD),
            "wait",
            id="started, no peer heard yet",
        ),
        pytest.param(
            facts(server="stopped", authority=0, quiet_since=NOW - LONG_LISTEN_PERIOD),
            "reclaim",
            id="started, no peer heard before the timeout",
        ),
        pytest.param(
            facts(server="stopped", authority=0, lease_known_since=NOW - LISTEN_PERIOD),
            "wait",
            id="API server just returned, possibly with an older Lease, and no peer heard",
        ),
        pytest.param(
            facts(server="stopped", authority=0, lease=replace(HELD, k=2), heard=1, quiet_since=NOW - LISTEN_PERIOD),
            "wait",
            id="one of two required voters heard",
        ),
        pytest.param(
            facts(server="stopped", authority=0, lease=SINGLE, single=True, quiet_since=NOW),
            "reclaim",
            id="no peers",
        ),
        pytest.param(
            facts(server="stopped", authority=0, promise_heard=6, quiet_since=NOW - LISTEN_PERIOD),
            "wait",
            id="started, election heard",
        ),
        pytest.param(facts(server="stopped", fenced=5, quiet_since=NOW - 1), "wait", id="just reported fenced"),
        pytest.param(facts(server="stopped", fenced=5), "reclaim", id="reported fenced, and no voter took over"),
        pytest.param(facts(server="stopped", fenced=4), "start-primary", id="fenced in an older epoch"),
        pytest.param(
            facts(
                server="stopped",
                fenced=5,
                lease=replace(HELD, switchover_target=B),
                quiet_since=NOW - SWITCHOVER_GRACE,
            ),
            "reclaim",
            id="switchover target is silent",
        ),
        pytest.param(facts(server="stopped"), "start-primary", id="right after its own swap"),
        pytest.param(facts(server="standby", data="standby", lease=ELECTED), "promote", id="elected"),
        pytest.param(
            facts(server="standby", data="standby", lease=ELECTED, authority=0), "reclaim", id="elected, crashed"
        ),
        pytest.param(
            facts(server="standby", data="standby", lease=ELECTED, authority=0, claiming=True),
            "wait",
            id="elected, and the watch was faster than the answer",
        ),
        pytest.param(facts(server="stopped", data="standby", lease=ELECTED), "start-standby", id="elected, stopped"),
        pytest.param(
            facts(server="standby", data="standby"), "claim", id="holder started as standby from a stale Lease copy"
        ),
        pytest.param(
            facts(server="standby", data="standby", authority=0),
            "reclaim",
            id="holder runs as standby, before its swap",
        ),
        pytest.param(
            facts(
                server="standby",
                data="standby",
                lease=SINGLE,
                single=True,
                lease_fresh=False,
            ),
            "wait",
            id="holder runs as standby, Lease not writable",
        ),
        pytest.param(facts(me=B, instance="orders-2", data="broken", server="stopped"), "clone", id="broken clone"),
        pytest.param(
            facts(me=B, instance="orders-2", data="broken", server="stopped", lease_fresh=False),
            "wait",
            id="broken data, but it may be the holder by now",
        ),
        pytest.param(facts(server="primary", lease=ELECTED), "lead", id="promoted, not recorded"),
        pytest.param(facts(server="stopped", lease=ELECTED, timeline=2), "start-primary", id="promoted, crashed"),
        pytest.param(
            facts(server="stopped", lease=ELECTED, timeline=1),
            "start-standby",
            id="interrupted promotion left no record",
        ),
        pytest.param(facts(lease_fresh=False), "wait", id="the copy of the Lease may be old"),
        pytest.param(
            facts(me=B, instance="orders-2", data="standby", server="starting"),
            "follow",
            id="clone not consistent yet",
        ),
        pytest.param(facts(me=B, instance="orders-2"), "depose", id="not the holder, running as primary"),
        pytest.param(
            facts(me=B, instance="orders-2", server="starting"), "depose", id="not the holder, starting as primary"
        ),
        pytest.param(STALE_COPY, "wait", id="running primary with a stale Lease copy"),
        pytest.param(replace(STALE_COPY, server="starting"), "wait", id="starting primary with a stale Lease copy"),
        pytest.param(replace(STALE_COPY, lease_fresh=True), "depose", id="fresh Lease confirms another holder"),
        pytest.param(
            replace(STALE_COPY, data="standby", server="standby"), "follow", id="standby trusts the Lease copy"
        ),
        pytest.param(replace(STALE_COPY, lease=SUSPENDED), "wait", id="stale copy from an aborted Restore"),
        pytest.param(replace(STALE_COPY, lease=SUSPENDED, lease_fresh=True), "halt", id="suspended by a Restore"),
        pytest.param(replace(STALE_COPY, lease=RESTORED), "depose", id="data replaced by a Restore"),
        pytest.param(replace(STALE_COPY, lease=FOLLOWS), "wait", id="stale copy from before site promotion"),
        pytest.param(facts(me=B, instance="orders-2", server="stopped"), "start-standby", id="not the holder, stopped"),
        pytest.param(facts(server="stopped", lease=TAKEN, epoch_seen=NOW - 1), "wait", id="successor is promoting"),
        pytest.param(
            facts(server="stopped", lease=TAKEN, epoch_seen=NOW - STANDBY_START_DELAY),
            "start-standby",
            id="successor's promotion takes too long",
        ),
        pytest.param(
            facts(server="stopped", lease=replace(TAKEN, promoting=None), epoch_seen=NOW - 1),
            "start-standby",
            id="its successor is promoted",
        ),
        pytest.param(
            facts(server="stopped", lease=replace(TAKEN, voters=(A,)), epoch_seen=NOW - 1),
            "start-standby",
            id="its successor needs it",
        ),
        pytest.param(
            facts(server="stopped", data="standby", lease=TAKEN, epoch_seen=NOW - 1),
            "start-standby",
            id="a standby that was stopped",
        ),
        pytest.param(facts(me=None, instance="orders-2", data="none", server="stopped"), "clone", id="a new member"),
        pytest.param(facts(me=B, instance="orders-2", data="broken", server="stopped"), "clone", id="a broken rewind"),
        pytest.param(facts(me=B, instance="orders-2", data="standby", server="standby"), "follow", id="a standby"),
        pytest.param(facts(data="standby", server="standby", lease=SWITCHING), "inherit", id="switchover target"),
        pytest.param(facts(system_identifier="8"), "wait", id="volume of another database"),
        pytest.param(
            facts(me=Member("orders-1", "other"), server="stopped", data="none"), "wait", id="the volume was lost"
        ),
        pytest.param(REBOUND, "start-standby", id="the volume of the holder is back under a new claim"),
        pytest.param(
            replace(REBOUND, data="standby", server="standby"), "wait", id="new claim: does not follow itself"
        ),
        pytest.param(replace(REBOUND, data="standby", server="starting"), "wait", id="new claim: not consistent yet"),
        pytest.param(replace(REBOUND, data="broken"), "wait", id="new claim: does not clone itself"),
        pytest.param(
            facts(lease=ASYNC, server="stopped", authority=0), "reclaim", id="async: crashed, restarts in place"
        ),
        pytest.param(
            facts(lease=ASYNC, server="stopped", authority=0, yields_leadership=True),
            "wait",
            id="async: fails to start",
        ),
        pytest.param(facts(lease=ASYNC, yields_leadership=True), "lead", id="async: it serves"),
        pytest.param(facts(server="stopped", authority=0, yields_leadership=True), "wait", id="fails to start"),
        pytest.param(
            facts(authority=0, promise_heard=6), "reclaim", id="the agent restarted, and a voter promised more"
        ),
        pytest.param(CRASHED, "start-primary", id="crashed, API server unavailable, k voters follow"),
        pytest.param(replace(CRASHED, following=0), "reclaim", id="too few follow"),
        pytest.param(replace(CRASHED, settled=False), "reclaim", id="a change of the voters may still land"),
        pytest.param(replace(CRASHED, fenced=5), "reclaim", id="reported fenced, which is final"),
        pytest.param(replace(CRASHED, promise_heard=6), "reclaim", id="a voter promised a higher epoch"),
        pytest.param(replace(CRASHED, promised=6), "reclaim", id="this instance promised a higher epoch"),
        pytest.param(replace(CRASHED, staged_restores=("r1",)), "reclaim", id="a Restore staged other data"),
        pytest.param(replace(CRASHED, api_unavailable=False), "reclaim", id="the API server answers"),
        pytest.param(replace(CRASHED, lease_fresh=False), "wait", id="the agent crashed too"),
        pytest.param(replace(CRASHED, lease=ASYNC), "reclaim", id="async: only the Lease keeps a holder"),
        pytest.param(replace(CRASHED, lease=SINGLE, single=True, following=0), "start-primary", id="a single instance"),
        pytest.param(replace(CRASHED, lease=SINGLE, following=0), "reclaim", id="alone, with replicas"),
        pytest.param(replace(CRASHED, lease=ELECTED, timeline=2), "start-primary", id="crashed after its promotion"),
        pytest.param(replace(CRASHED, lease=ELECTED, timeline=1), "reclaim", id="before its promotion"),
        pytest.param(replace(CRASHED, data="standby"), "reclaim", id="never was the primary"),
        pytest.param(
            facts(lease=ASYNC, server="stopped", fenced=5, quiet_since=NOW - 1), "wait", id="async: reported fenced"
        ),
        pytest.param(facts(lease=ASYNC, server="stopped", lease_fresh=False), "wait", id="async: no API server"),
        pytest.param(
            facts(
                single=True,
                lease=SINGLE,
                lease_fresh=False,
                authority=0,
                server="stopped",
            ),
            "start-primary",
            id="a single instance needs no API server",
        ),
        pytest.param(
            facts(single=True, lease=SINGLE, authority=0, server="stopped"),
            "reclaim",
            id="a single instance uses an available API server",
        ),
    ],
)
def test_next_step(role_facts: RoleFacts, kind: str) -> None:
    assert next_step(role_facts).kind == kind, next_step(role_facts)


EMPTY_VOLUME = {"server": "stopped", "data": "none", "me": None, "system_identifier": ""}


@pytest.mark.parametrize(
    ("role_facts", "kind"),
    [
        pytest.param(facts(lease=SUSPENDED), "halt", id="the primary"),
        pytest.param(facts(lease=SUSPENDED, server="starting"), "halt", id="starting primary"),
        pytest.param(facts(lease=SUSPENDED, me=B, instance="orders-2", server="standby"), "halt", id="a standby"),
        pytest.param(facts(lease=SUSPENDED, server="stopped"), "wait", id="stopped"),
        pytest.param(facts(lease=SUSPENDED, server="stopped", authority=0, promised=9), "wait", id="no reclaim"),
        pytest.param(
            facts(lease=SUSPENDED, server="stopped", staged_restores=("r1",)), "wait", id="staged, but not committed"
        ),
        pytest.param(facts(lease=SUSPENDED, **EMPTY_VOLUME), "wait", id="a volume that is lost is not cloned now"),
        pytest.param(facts(lease=REPLACED, server="stopped", staged_restores=("r1",)), "exchange", id="committed"),
        pytest.param(facts(lease=REPLACED, staged_restores=("r1",)), "halt", id="committed, server still running"),
        pytest.param(
            facts(lease=REPLACED, staged_restores=("r1",), **EMPTY_VOLUME),
            "exchange",
            id="killed between the two renames",
        ),
        pytest.param(
            facts(lease=REPLACED, server="stopped", staged_restores=("r1",), lease_fresh=False),
            "wait",
            id="committed only in the Lease copy",
        ),
        pytest.param(
            facts(lease=REPLACED, server="stopped", staged_restores=("r1",), epoch_heard=6),
            "wait",
            id="a peer knows a newer epoch",
        ),
        pytest.param(
            facts(lease=REPLACED, server="stopped", staged_restores=("r0",)), "wait", id="staged by another restore"
        ),
        pytest.param(facts(lease=REPLACED, server="stopped"), "wait", id="committed, but no staged data"),
        pytest.param(facts(lease=REPLACED, **EMPTY_VOLUME), "wait", id="never initdb"),
        pytest.param(
            facts(lease=REPLACED, server="stopped", current_restore="r1", system_identifier="9"),
            "record-bootstrap",
            id="exchanged, and not recorded",
        ),
        pytest.param(
            facts(lease=REPLACED, server="stopped", current_restore="r1", data="standby"), "wait", id="standby data"
        ),
        pytest.param(
            facts(lease=REPLACED, me=B, instance="orders-2", server="stopped"), "wait", id="another instance bootstraps"
        ),
        pytest.param(
            facts(lease=RESTORED, me=B, instance="orders-2", server="stopped", authority=0), "clone", id="replaced data"
        ),
        pytest.param(
            facts(lease=RESTORED, me=B, instance="orders-2", server="standby", data="standby"),
            "depose",
            id="running on replaced data",
        ),
        pytest.param(
            facts(lease=RESTORED, me=B, instance="orders-2", server="stopped", lease_fresh=False),
            "wait",
            id="stale Lease copy",
        ),
        pytest.param(
            facts(lease=RESTORED, me=B, instance="orders-2", server="stopped", epoch_heard=7),
            "wait",
            id="outdated Lease",
        ),
        pytest.param(facts(lease=RESTORED, server="stopped"), "wait", id="primary's volume was rolled back"),
        pytest.param(
            facts(lease=RESTORED, me=B, instance="orders-2", server="stopped", system_identifier="8"),
            "wait",
            id="foreign data is never wiped",
        ),
        pytest.param(
            facts(
                single=True,
                lease=SINGLE,
                lease_fresh=False,
                authority=0,
                server="stopped",
                staged_restores=("r1",),
            ),
            "wait",
            id="single instance does not pick a data set from its Lease copy",
        ),
    ],
)
def test_next_step_during_an_in_place_restore(role_facts: RoleFacts, kind: str) -> None:
    assert next_step(role_facts).kind == kind, next_step(role_facts)


@pytest.mark.parametrize(
    "role_facts",
    [
        pytest.param(facts(server="stopped", authority=0), id="named by a Lease that was restored"),
        pytest.param(facts(server="stopped"), id="after its own swap"),
        pytest.param(facts(server="standby", data="standby", lease=ELECTED), id="elected"),
        pytest.param(facts(data="standby", server="standby", lease=SWITCHING), id="switchover target"),
        pytest.param(facts(me=None, instance="orders-2", data="none", server="stopped"), id="a new member"),
    ],
)
def test_agent_waits_when_a_peer_knows_a_newer_lease(role_facts: RoleFacts) -> None:
    assert next_step(role_facts).kind != "wait"
    assert next_step(replace(role_facts, epoch_heard=5)).kind == next_step(role_facts).kind
    assert next_step(replace(role_facts, epoch_heard=6)).kind == "wait"


def test_deposed_primary_is_stopped_even_if_peers_know_a_newer_lease() -> None:
    assert next_step(facts(me=B, instance="orders-2", epoch_heard=6)).kind == "depose"


any_facts = st.builds(
    RoleFacts,
    instance=st.just("orders-1"),
    me=st.sampled_from([None, A, Member("orders-1", "other")]),
    data=st.sampled_from(["none", "primary", "standby", "broken"]),
    server=st.sampled_from(["stopped", "starting", "primary", "standby"]),
    lease=st.sampled_from(
        [
            None,
            NEW,
            HELD,
            ELECTED,
            SWITCHING,
            TAKEN,
            replace(HELD, holder=B, voters=(A, C)),
            SUSPENDED,
            REPLACED,
            RESTORED,
        ]
    ),
    current_restore=st.sampled_from(["", "r0", "r1"]),
    staged_restores=st.sampled_from([(), ("r0",), ("r1",), ("r0", "r1")]),
    lease_fresh=st.booleans(),
    system_identifier=st.sampled_from(["", "7", "8"]),
    authority=st.integers(0, 6),
    promised=st.integers(0, 7),
    promise_heard=st.integers(0, 7),
    fenced=st.integers(0, 5),
    single=st.booleans(),
    now=st.just(NOW),
    quiet_since=st.sampled_from([0, NOW]),
    claiming=st.booleans(),
    epoch_seen=st.sampled_from([0, NOW]),
)


@given(any_facts)
def test_primary_starts_only_as_holder_after_its_own_swap(role_facts: RoleFacts) -> None:
    step = next_step(role_facts)
    lease = role_facts.lease

    # Only the holder becomes the primary, in an epoch that it wrote itself and that no promise exceeds.
    if step.kind in ("start-primary", "promote"):
        assert lease is not None
        assert lease.holder == role_facts.me
        assert role_facts.fenced < lease.epoch or (role_facts.single and lease.mode == "alone")
        assert role_facts.authority == lease.epoch
        assert max(role_facts.promised, role_facts.promise_heard) <= lease.epoch

    # A volume that may hold data is never wiped here, unless a restore replaced that data.
    if step.kind == "initialize":
        assert role_facts.data == "none"
        assert lease == NEW
    if step.kind == "clone" and role_facts.data not in ("none", "broken"):
        assert lease is not None
        assert role_facts.system_identifier in lease.replaced

    if lease is None or lease.epoch == 0:
        return

    # During an in-place Restore, only that Restore's data is put in place.
    if lease.filling is not None:
        assert step.kind in ("halt", "wait", "exchange", "record-bootstrap")
        if step.kind == "exchange":
            assert "r1" in role_facts.staged_restores
            assert lease.filling.done
            assert role_facts.server == "stopped"
        if step.kind == "record-bootstrap":
            assert role_facts.current_restore == "r1"

    # A primary that is not the holder never leads.
    if role_facts.server == "primary" and lease.holder != role_facts.me:
        assert step.kind in ("depose", "wait", "halt")
