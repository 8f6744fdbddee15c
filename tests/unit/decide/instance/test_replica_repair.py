"""Diagnosis of standby faults, and repairs that escalate from light to heavy within limits."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance import replica_repair
from matriarch.decide.instance.disk_space import Space
from matriarch.decide.instance.replica_repair import (
    ESCALATIONS,
    SECOND,
    TIMES,
    Diagnosis,
    PrimaryReport,
    RepairHistory,
    StandbyObservation,
    choose_repair,
    diagnose,
)

NOW = 1000 * SECOND
SOURCE = PrimaryReport("there", oldest_lsn=0x3000000, flushed_lsn=0x9000000, others=1)
HEALTHY = StandbyObservation(NOW, "standby", received_lsn=0x8000000, source=SOURCE, voter=True, k=1)
FULL = Space(300 << 20, 1 << 20, 0, "full")


def _ago(seconds: float) -> int:
    return NOW - int(seconds * SECOND)


ROWS: list[tuple[str, StandbyObservation, str | None]] = [
    ("healthy", HEALTHY, None),
    ("an election: no primary to stream from", replace(HEALTHY, no_stream_since=_ago(300), source=None), None),
    ("must stay as it is (S3)", replace(HEALTHY, no_stream_since=_ago(300), waits=True), None),
    ("a rewind failed", replace(HEALTHY, no_stream_since=_ago(1), waits=True, rewind_failed=True), "RewindFailed"),
    ("a rewind failed before it was up", replace(HEALTHY, server="starting", rewind_failed=True), "RewindFailed"),
    ("a short gap", replace(HEALTHY, no_stream_since=_ago(20)), None),
    ("takes no connections", replace(HEALTHY, frozen_since=_ago(5), no_stream_since=_ago(99)), "NoConnections"),
    ("no stream", replace(HEALTHY, no_stream_since=_ago(26)), "NoStream"),
    ("its slot is lost", replace(HEALTHY, no_stream_since=_ago(26), source=replace(SOURCE, slot="lost")), "SlotLost"),
    (
        "its slot is gone",
        replace(HEALTHY, no_stream_since=_ago(26), source=replace(SOURCE, slot="missing")),
        "SlotLost",
    ),
    ("its WAL is gone", replace(HEALTHY, no_stream_since=_ago(13), received_lsn=0x2FFFFFF), "WalMissing"),
    ("not observed long enough", replace(HEALTHY, no_stream_since=_ago(5), received_lsn=0x2FFFFFF), None),
    ("nothing arrives", replace(HEALTHY, receiver_still_since=_ago(21)), "ReceiverStuck"),
    ("recently paused by a user", replace(HEALTHY, paused_since=_ago(50), replay_still_since=_ago(90)), None),
    ("paused and forgotten", replace(HEALTHY, paused_since=_ago(61)), "ReplayPaused"),
    ("replay is stuck", replace(HEALTHY, replay_still_since=_ago(301)), "ReplayStuck"),
    ("long replay delay allowed", replace(HEALTHY, replay_still_since=_ago(400), max_replay_delay=250 * SECOND), None),
    ("unlimited replay delay allowed", replace(HEALTHY, replay_still_since=_ago(9999), max_replay_delay=None), None),
    ("three crashes", replace(HEALTHY, server="stopped", crashes=(_ago(19), _ago(6), _ago(3))), None),
    ("four crashes", replace(HEALTHY, server="stopped", crashes=(_ago(13), _ago(9), _ago(6), _ago(3))), "CrashLoop"),
    ("four crashes at once", replace(HEALTHY, server="stopped", crashes=(_ago(9), _ago(8), _ago(7), _ago(6))), None),
    (
        "no start with new settings",
        replace(HEALTHY, server="stopped", crashes=(_ago(2), _ago(1)), changed=("x",)),
        "SettingsFail",
    ),
    (
        "many crashes with new settings",
        replace(HEALTHY, server="stopped", crashes=(_ago(13), _ago(9), _ago(6), _ago(3)), changed=("x",)),
        "SettingsFail",
    ),
    (
        "one crash with new settings is inconclusive",
        replace(HEALTHY, server="stopped", crashes=(_ago(1),), changed=("x",)),
        None,
    ),
    (
        "four old crashes",
        replace(HEALTHY, server="stopped", crashes=(_ago(400), _ago(390), _ago(380), _ago(370))),
        None,
    ),
    ("recovers slowly", replace(HEALTHY, server="starting", start_still_since=_ago(100)), None),
    ("never consistent", replace(HEALTHY, server="starting", start_still_since=_ago(601)), "NeverConsistent"),
    (
        "it streams, and its source is quiet",
        replace(HEALTHY, server="starting", start_still_since=_ago(601), has_wal_receiver=True),
        None,
    ),
    (
        "needs WAL to start that is gone",
        replace(HEALTHY, server="starting", awaits_wal_since=_ago(13), wanted_lsn=0x2000000),
        "WalMissing",
    ),
    (
        "replays WAL that the primary has removed",
        replace(HEALTHY, server="starting", start_still_since=_ago(100), wanted_lsn=0x2000000),
        None,
    ),
    (
        "waits for WAL that is there",
        replace(HEALTHY, server="starting", awaits_wal_since=_ago(13), wanted_lsn=0x3000000),
        None,
    ),
    ("an unreadable directory", replace(HEALTHY, server="stopped", unreadable_since=_ago(31)), "DataUnreadable"),
    ("full but healthy", replace(HEALTHY, space=FULL), None),
    (
        "full and down explains the crashes",
        replace(HEALTHY, server="stopped", space=FULL, crashes=(_ago(1),) * 5),
        "VolumeFull",
    ),
    ("full and no stream", replace(HEALTHY, no_stream_since=_ago(1), space=FULL), "VolumeFull"),
]


@pytest.mark.parametrize(("label", "observed", "fault"), ROWS, ids=[r[0] for r in ROWS])
def test_diagnosis(label: str, observed: StandbyObservation, fault: str | None) -> None:
    diagnosis = diagnose(observed)
    assert (diagnosis.fault if diagnosis else None) == fault
    assert diagnosis is None or len(diagnosis.why) > 10


@pytest.mark.parametrize("fault", ESCALATIONS)
def test_repairs_escalate_in_order_and_each_gets_time_to_work(fault: replica_repair.Fault) -> None:
    diagnosis = Diagnosis(fault, "why")
    history = RepairHistory()
    now = 1e9
    begun = []
    for _ in range(40):
        decision = choose_repair(diagnosis, history, replace(HEALTHY, frozen_since=_ago(20)), now)
        if decision.repair != "wait":
            begun.append((decision.repair, now))
            history = replica_repair.record_repair(history, diagnosis, decision.repair, now)
            if decision.repair == "clone":
                history = replica_repair.clone_finished(replica_repair.clone_begun(history, now), now)
        now += 10
    light = list(dict.fromkeys(r for r, _ in begun if r != "clone"))  # freeing space is retried later
    assert light == [r for r in ESCALATIONS[fault] if r != "clone"]
    for (repair, at), (_, then) in pairwise(begun):
        assert then - at >= TIMES[repair]


def test_clone_is_not_used_for_faults_that_it_cannot_fix() -> None:
    assert {a for a, ladder in ESCALATIONS.items() if "clone" not in ladder} == {
        "VolumeFull",
        "ReplayPaused",
        "SettingsFail",
        "NoConnections",
    }


def test_each_setting_raised_on_the_primary_triggers_a_restart() -> None:
    observed = replace(HEALTHY, paused_since=_ago(61), settings_below_primary=("max_connections",))
    diagnosis = diagnose(observed)
    assert diagnosis is not None
    assert diagnosis.why == "its replay is paused because the primary has a higher max_connections"
    history = RepairHistory()
    now = 1e9
    for _ in range(4):
        assert choose_repair(diagnosis, history, observed, now).repair == "restart"
        history = replica_repair.record_repair(history, diagnosis, "restart", now)
        assert choose_repair(diagnosis, history, observed, now + 59).repair == "wait", "the restart gets time to work"
        now += 61
    assert (
        choose_repair(diagnosis, history, replace(observed, settings_below_primary=()), now).repair == "resume-replay"
    )


def test_crashing_standby_restarts_with_backoff_until_a_crash_loop_is_diagnosed() -> None:
    crashes: list[int] = []
    now = NOW
    gaps = []
    while (diagnosis := diagnose(replace(HEALTHY, now=now, server="stopped", crashes=tuple(crashes)))) is None:
        pause = replica_repair.start_pause(crashes, now)
        gaps.append(pause / SECOND)
        now += pause
        crashes.append(now)
    assert gaps == [0, 0, 0.5, 1, 2, 4, 5]
    assert diagnosis.fault == "CrashLoop"
    assert replica_repair.start_pause(crashes, now + replica_repair.CRASH_LOOP_WINDOW + 1) == 0


def test_frozen_standby_gets_a_grace_period_and_the_same_repairs_each_time() -> None:
    diagnosis = Diagnosis("NoConnections", "")
    history = RepairHistory()
    assert choose_repair(diagnosis, history, replace(HEALTHY, frozen_since=_ago(19)), 1e9).repair == "wait"
    for _ in range(2):
        assert choose_repair(diagnosis, history, replace(HEALTHY, frozen_since=_ago(20)), 1e9).repair == "carry-on"
        history = replica_repair.record_repair(history, diagnosis, "carry-on", 1e9)
        assert choose_repair(diagnosis, history, replace(HEALTHY, frozen_since=_ago(30)), 1e9 + 10).repair == "restart"
        history = replica_repair.record_healthy(history, 1e9 + 11)


def test_new_fault_starts_with_the_lightest_repair() -> None:
    history = replica_repair.record_repair(RepairHistory(), Diagnosis("NoStream", ""), "restart", 1e9)
    assert choose_repair(Diagnosis("ReplayStuck", ""), history, HEALTHY, 1e9 + 1).repair == "end-readers"


def test_long_healthy_period_resets_the_history_except_for_clones() -> None:
    history = replica_repair.clone_finished(
        replica_repair.record_repair(RepairHistory(), Diagnosis("NoStream", ""), "attach", 1e9), 1e9
    )
    history = replica_repair.record_healthy(history, 1e9 + 10)
    assert history.tried == ("attach",)
    assert replica_repair.record_healthy(history, 1e9 + 11) == history
    assert replica_repair.record_healthy(history, 1e9 + 10 + replica_repair.REPAIRED_AFTER) == RepairHistory(
        clones=(1e9,)
    )


def test_clones_have_a_backoff_and_a_daily_limit() -> None:
    history = RepairHistory()
    now = 1e9
    cloned = []
    while now < 1e9 + 3 * replica_repair.DAY:
        if replica_repair.clone_pause(history, now) == 0:
            cloned.append(now - 1e9)
            history = replica_repair.clone_finished(replica_repair.clone_begun(history, now), now)
        now += 100
    assert cloned[:4] == [0, 300, 2100, 86400]
    for at in cloned:
        assert sum(at <= other < at + replica_repair.DAY for other in cloned) <= replica_repair.MAX_CLONES_PER_DAY


def test_timestamps_from_a_fast_clock_do_not_delay_repairs() -> None:
    """Once the clock is corrected, the recorded timestamps are in the future."""
    year = 365 * replica_repair.DAY
    diagnosis = Diagnosis("NoStream", "")
    history = replica_repair.clone_begun(
        replica_repair.record_repair(RepairHistory(), diagnosis, "attach", 1e9 + year), 1e9 + year
    )
    assert choose_repair(diagnosis, history, HEALTHY, 1e9 + 15).repair == "wait"
    history = replica_repair.clamp_timestamps(history, 1e9)
    assert choose_repair(diagnosis, history, HEALTHY, 1e9 + 15).repair == "restart-receiver"
    assert replica_repair.clone_pause(history, 1e9) == 10
    cloned = replica_repair.clamp_timestamps(replica_repair.clone_finished(history, 1e9 + year), 1e9)
    assert replica_repair.clone_pause(cloned, 1e9) == 300
    assert replica_repair.clamp_timestamps(cloned, 1e9 + 5) == cloned, "past timestamps are unchanged"


def test_failed_clones_back_off_and_do_not_count_towards_the_limit() -> None:
    history = RepairHistory()
    now = 1e9
    tries = []
    for _ in range(9):
        now += replica_repair.clone_pause(history, now)
        tries.append(now)
        history = replica_repair.clone_begun(history, now)
    gaps = [b - a for a, b in pairwise(tries)]
    assert gaps == [10, 20, 40, 80, 160, 320, 600, 600]
    assert history.clones == ()


def test_only_streaming_voter_is_not_recloned() -> None:
    alone = replace(HEALTHY, source=replace(SOURCE, others=0), replay_still_since=_ago(400))
    history = RepairHistory("ReplayStuck", ("end-readers", "restart"), 1.0)
    diagnosis = Diagnosis("ReplayStuck", "")
    assert choose_repair(diagnosis, history, alone, 1e9).repair == "wait"
    assert choose_repair(diagnosis, history, replace(alone, no_stream_since=_ago(1)), 1e9).repair == "clone"
    assert choose_repair(diagnosis, history, replace(alone, voter=False), 1e9).repair == "clone"
    assert choose_repair(diagnosis, history, HEALTHY, 1e9).repair == "clone"


@pytest.mark.parametrize(
    ("fault", "repair"),
    [
        ("ReplayStuck", "wait"),
        ("ReplayPaused", "wait"),
        ("NoConnections", "wait"),
        ("ReceiverStuck", "restart"),  # commits wait for it in any case
    ],
)
def test_only_voter_is_not_restarted_while_it_acknowledges_commits(fault: replica_repair.Fault, repair: str) -> None:
    """After a restart it would have to replay all local WAL before acknowledging again."""
    history = RepairHistory(fault, ESCALATIONS[fault][:1], 1.0)
    unhealthy = replace(HEALTHY, frozen_since=_ago(60))
    alone = replace(unhealthy, source=replace(SOURCE, others=0))
    assert choose_repair(Diagnosis(fault, ""), history, alone, 1e9).repair == repair
    assert choose_repair(Diagnosis(fault, ""), history, unhealthy, 1e9).repair == "restart"


def test_voter_that_the_primary_cannot_remove_is_not_stopped_for_a_clone() -> None:
    """The voter would repeatedly be down for a minute while commits wait."""
    history = RepairHistory("NoStream", ("attach", "restart-receiver", "restart"), 1.0)
    unhealthy = replace(HEALTHY, no_stream_since=_ago(300))
    alone = replace(unhealthy, other_voters=1, source=replace(SOURCE, others=0))
    assert choose_repair(Diagnosis("NoStream", ""), history, alone, 1e9).repair == "wait"
    assert choose_repair(Diagnosis("NoStream", ""), history, replace(alone, source=SOURCE), 1e9).repair == "clone"
    assert choose_repair(Diagnosis("RewindFailed", ""), RepairHistory(), alone, 1e9).repair == "clone", (
        "it cannot vote in this state"
    )


def test_no_clone_from_an_unresponsive_primary() -> None:
    decision = choose_repair(
        Diagnosis("CrashLoop", ""), RepairHistory(), replace(HEALTHY, server="stopped", source=None), 1e9
    )
    assert decision.repair == "wait"
    assert "does not answer" in decision.why


def test_only_one_instance_clones_at_a_time() -> None:
    permits = replica_repair.grant_clone_permit({}, "orders-2", NOW, NOW + 60)
    assert permits == {"orders-2": NOW + 60}
    assert isinstance(permits, dict)
    assert replica_repair.grant_clone_permit(permits, "orders-3", NOW + 1, NOW + 61) == "orders-2"
    assert replica_repair.grant_clone_permit(permits, "orders-2", NOW + 1, NOW + 61) == {"orders-2": NOW + 61}
    assert replica_repair.grant_clone_permit(permits, "orders-3", NOW + 60, NOW + 120) == {"orders-3": NOW + 120}


_INSTANT = st.one_of(st.just(0), st.integers(1, NOW))


@given(
    st.builds(
        StandbyObservation,
        now=st.just(NOW),
        server=st.sampled_from(["stopped", "starting", "standby"]),
        crashes=st.lists(_INSTANT, max_size=8).map(tuple),
        unreadable_since=_INSTANT,
        start_still_since=_INSTANT,
        no_stream_since=_INSTANT,
        receiver_still_since=_INSTANT,
        paused_since=_INSTANT,
        replay_still_since=_INSTANT,
        received_lsn=st.integers(0, 1 << 40),
        waits=st.booleans(),
        voter=st.booleans(),
        k=st.integers(0, 3),
        source=st.one_of(
            st.none(),
            st.builds(
                PrimaryReport,
                st.sampled_from(["there", "missing", "lost"]),
                st.integers(0, 1 << 40),
                st.integers(0, 1 << 40),
                st.integers(0, 3),
            ),
        ),
        space=st.sampled_from([Space(), FULL]),
    ),
    st.floats(1e9, 2e9),
)
def test_clone_requires_a_primary_and_that_commits_do_not_need_the_standby(
    observed: StandbyObservation, now: float
) -> None:
    diagnosis = diagnose(observed)
    if diagnosis is None:
        return
    history = RepairHistory(diagnosis.fault, ESCALATIONS[diagnosis.fault], now - 1e6)
    if choose_repair(diagnosis, history, observed, now).repair == "clone":
        assert not observed.needed
        assert observed.source is not None


def test_starting_standby_with_a_wal_receiver_counts_as_needed() -> None:
    """Commits wait for this standby, so a clone would block all writes until it finished."""
    alone = replace(HEALTHY, server="starting", source=replace(SOURCE, others=0))
    assert not alone.needed
    assert replace(alone, has_wal_receiver=True).needed
