"""What ails a standby, row by row, and that remedies go from light to heavy, with an end."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance import replica_repair
from matriarch.decide.instance.disk_space import Space
from matriarch.decide.instance.replica_repair import (
    LADDERS,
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
WELL = StandbyObservation(NOW, "standby", received_lsn=0x8000000, source=SOURCE, voter=True, k=1)
FULL = Space(300 << 20, 1 << 20, 0, "full")


def _ago(seconds: float) -> int:
    return NOW - int(seconds * SECOND)


ROWS: list[tuple[str, StandbyObservation, str | None]] = [
    ("well", WELL, None),
    ("an election: nobody to stream from", replace(WELL, no_stream_since=_ago(300), source=None), None),
    ("must stay as it is (S3)", replace(WELL, no_stream_since=_ago(300), waits=True), None),
    ("a rewind failed", replace(WELL, no_stream_since=_ago(1), waits=True, rewind_failed=True), "RewindFailed"),
    ("a rewind failed before it was up", replace(WELL, server="starting", rewind_failed=True), "RewindFailed"),
    ("a short gap", replace(WELL, no_stream_since=_ago(20)), None),
    ("takes no connections", replace(WELL, frozen_since=_ago(5), no_stream_since=_ago(99)), "NoConnections"),
    ("no stream", replace(WELL, no_stream_since=_ago(26)), "NoStream"),
    ("its slot is lost", replace(WELL, no_stream_since=_ago(26), source=replace(SOURCE, slot="lost")), "SlotLost"),
    ("its slot is gone", replace(WELL, no_stream_since=_ago(26), source=replace(SOURCE, slot="missing")), "SlotLost"),
    ("its WAL is gone", replace(WELL, no_stream_since=_ago(13), received_lsn=0x2FFFFFF), "WalMissing"),
    ("not looked long enough", replace(WELL, no_stream_since=_ago(5), received_lsn=0x2FFFFFF), None),
    ("nothing arrives", replace(WELL, receiver_still_since=_ago(21)), "ReceiverStuck"),
    ("paused by a person a moment ago", replace(WELL, paused_since=_ago(50), replay_still_since=_ago(90)), None),
    ("paused and forgotten", replace(WELL, paused_since=_ago(61)), "ReplayPaused"),
    ("replay stands", replace(WELL, replay_still_since=_ago(301)), "ReplayStuck"),
    ("readers may be patient", replace(WELL, replay_still_since=_ago(400), max_replay_delay=250 * SECOND), None),
    ("readers may be patient for ever", replace(WELL, replay_still_since=_ago(9999), max_replay_delay=None), None),
    ("three crashes", replace(WELL, server="stopped", crashes=(_ago(19), _ago(6), _ago(3))), None),
    ("four crashes", replace(WELL, server="stopped", crashes=(_ago(13), _ago(9), _ago(6), _ago(3))), "CrashLoop"),
    ("four crashes at once", replace(WELL, server="stopped", crashes=(_ago(9), _ago(8), _ago(7), _ago(6))), None),
    (
        "no start with new settings",
        replace(WELL, server="stopped", crashes=(_ago(2), _ago(1)), changed=("x",)),
        "SettingsFail",
    ),
    (
        "nor after many",
        replace(WELL, server="stopped", crashes=(_ago(13), _ago(9), _ago(6), _ago(3)), changed=("x",)),
        "SettingsFail",
    ),
    (
        "one end with new settings may be anything",
        replace(WELL, server="stopped", crashes=(_ago(1),), changed=("x",)),
        None,
    ),
    ("four old crashes", replace(WELL, server="stopped", crashes=(_ago(400), _ago(390), _ago(380), _ago(370))), None),
    ("recovers slowly", replace(WELL, server="starting", start_still_since=_ago(100)), None),
    ("never consistent", replace(WELL, server="starting", start_still_since=_ago(601)), "NeverConsistent"),
    (
        "it streams, and its source is quiet",
        replace(WELL, server="starting", start_still_since=_ago(601), has_wal_receiver=True),
        None,
    ),
    (
        "needs WAL to start that is gone",
        replace(WELL, server="starting", awaits_wal_since=_ago(13), wanted_lsn=0x2000000),
        "WalMissing",
    ),
    (
        "replays what the primary has no more",
        replace(WELL, server="starting", start_still_since=_ago(100), wanted_lsn=0x2000000),
        None,
    ),
    (
        "waits for WAL that is there",
        replace(WELL, server="starting", awaits_wal_since=_ago(13), wanted_lsn=0x3000000),
        None,
    ),
    ("an unreadable directory", replace(WELL, server="stopped", unreadable_since=_ago(31)), "DataUnreadable"),
    ("full and well", replace(WELL, space=FULL), None),
    (
        "full and down explains the crashes",
        replace(WELL, server="stopped", space=FULL, crashes=(_ago(1),) * 5),
        "VolumeFull",
    ),
    ("full and no stream", replace(WELL, no_stream_since=_ago(1), space=FULL), "VolumeFull"),
]


@pytest.mark.parametrize(("what", "signs", "ailment"), ROWS, ids=[r[0] for r in ROWS])
def test_diagnosis(what: str, signs: StandbyObservation, ailment: str | None) -> None:
    found = diagnose(signs)
    assert (found.fault if found else None) == ailment
    assert found is None or len(found.why) > 10


@pytest.mark.parametrize("ailment", LADDERS)
def test_remedies_go_from_light_to_heavy_each_once_and_get_their_time(ailment: replica_repair.Fault) -> None:
    found = Diagnosis(ailment, "why")
    case = RepairHistory()
    now = 1e9
    begun = []
    for _ in range(40):
        treatment = choose_repair(found, case, replace(WELL, frozen_since=_ago(20)), now)
        if treatment.repair != "wait":
            begun.append((treatment.repair, now))
            case = replica_repair.record_repair(case, found, treatment.repair, now)
            if treatment.repair == "clone":
                case = replica_repair.clone_finished(replica_repair.clone_begun(case, now), now)
        now += 10
    light = list(dict.fromkeys(r for r, _ in begun if r != "clone"))  # room is looked for again after a while
    assert light == [r for r in LADDERS[ailment] if r != "clone"]
    for (remedy, at), (_, then) in pairwise(begun):
        assert then - at >= TIMES[remedy]


def test_what_a_copy_would_not_mend_is_never_answered_with_one() -> None:
    assert {a for a, ladder in LADDERS.items() if "clone" not in ladder} == {
        "VolumeFull", "ReplayPaused", "SettingsFail", "NoConnections",
    }  # fmt: skip


def test_each_raise_on_the_primary_is_answered_with_a_restart() -> None:
    signs = replace(WELL, paused_since=_ago(61), settings_below_primary=("max_connections",))
    found = diagnose(signs)
    assert found is not None
    assert found.why == "its replay is paused because the primary has a higher max_connections"
    case = RepairHistory()
    now = 1e9
    for _ in range(4):
        assert choose_repair(found, case, signs, now).repair == "restart"
        case = replica_repair.record_repair(case, found, "restart", now)
        assert choose_repair(found, case, signs, now + 59).repair == "wait", "it gets its time"
        now += 61
    assert choose_repair(found, case, replace(signs, settings_below_primary=()), now).repair == "resume-replay"


def test_a_standby_that_crashes_is_started_with_growing_pauses_until_it_is_a_loop() -> None:
    ends: list[int] = []
    now = NOW
    gaps = []
    while (found := diagnose(replace(WELL, now=now, server="stopped", crashes=tuple(ends)))) is None:
        pause = replica_repair.start_pause(ends, now)
        gaps.append(pause / SECOND)
        now += pause
        ends.append(now)
    assert gaps == [0, 0, 0.5, 1, 2, 4, 5]
    assert found.fault == "CrashLoop"
    assert replica_repair.start_pause(ends, now + replica_repair.CRASHES_WITHIN + 1) == 0


def test_one_that_takes_no_connections_gets_a_moment_and_each_time_the_same() -> None:
    found = Diagnosis("NoConnections", "")
    case = RepairHistory()
    assert choose_repair(found, case, replace(WELL, frozen_since=_ago(19)), 1e9).repair == "wait"
    for _ in range(2):
        assert choose_repair(found, case, replace(WELL, frozen_since=_ago(20)), 1e9).repair == "carry-on"
        case = replica_repair.record_repair(case, found, "carry-on", 1e9)
        assert choose_repair(found, case, replace(WELL, frozen_since=_ago(30)), 1e9 + 10).repair == "restart"
        case = replica_repair.record_healthy(case, 1e9 + 11)


def test_another_ailment_begins_at_the_light_end() -> None:
    case = replica_repair.record_repair(RepairHistory(), Diagnosis("NoStream", ""), "restart", 1e9)
    assert choose_repair(Diagnosis("ReplayStuck", ""), case, WELL, 1e9 + 1).repair == "end-readers"


def test_who_was_well_for_long_begins_anew_but_copies_are_remembered() -> None:
    case = replica_repair.clone_finished(
        replica_repair.record_repair(RepairHistory(), Diagnosis("NoStream", ""), "attach", 1e9), 1e9
    )
    case = replica_repair.record_healthy(case, 1e9 + 10)
    assert case.tried == ("attach",)
    assert replica_repair.record_healthy(case, 1e9 + 11) == case
    assert replica_repair.record_healthy(case, 1e9 + 10 + replica_repair.CLOSED_AFTER) == RepairHistory(clones=(1e9,))


def test_copies_have_pauses_and_a_limit_a_day() -> None:
    case = RepairHistory()
    now = 1e9
    made = []
    while now < 1e9 + 3 * replica_repair.DAY:
        if replica_repair.clone_pause(case, now) == 0:
            made.append(now - 1e9)
            case = replica_repair.clone_finished(replica_repair.clone_begun(case, now), now)
        now += 100
    assert made[:4] == [0, 300, 2100, 86400]
    for at in made:
        assert sum(at <= other < at + replica_repair.DAY for other in made) <= replica_repair.CLONES_A_DAY


def test_a_clock_that_was_ahead_holds_nothing_up() -> None:
    """What was written by it lies in the future once the clock is right."""
    year = 365 * replica_repair.DAY
    found = Diagnosis("NoStream", "")
    case = replica_repair.clone_begun(
        replica_repair.record_repair(RepairHistory(), found, "attach", 1e9 + year), 1e9 + year
    )
    assert choose_repair(found, case, WELL, 1e9 + 15).repair == "wait"
    case = replica_repair.clamp_timestamps(case, 1e9)
    assert choose_repair(found, case, WELL, 1e9 + 15).repair == "restart-receiver"
    assert replica_repair.clone_pause(case, 1e9) == 10
    made = replica_repair.clamp_timestamps(replica_repair.clone_finished(case, 1e9 + year), 1e9)
    assert replica_repair.clone_pause(made, 1e9) == 300
    assert replica_repair.clamp_timestamps(made, 1e9 + 5) == made, "what is past stays as it is"


def test_copies_that_fail_are_tried_with_growing_pauses_and_do_not_count_as_made() -> None:
    case = RepairHistory()
    now = 1e9
    tries = []
    for _ in range(9):
        now += replica_repair.clone_pause(case, now)
        tries.append(now)
        case = replica_repair.clone_begun(case, now)
    gaps = [b - a for a, b in pairwise(tries)]
    assert gaps == [10, 20, 40, 80, 160, 320, 600, 600]
    assert case.clones == ()


def test_the_only_voter_that_streams_is_not_taken_away() -> None:
    alone = replace(WELL, source=replace(SOURCE, others=0), replay_still_since=_ago(400))
    case = RepairHistory("ReplayStuck", ("end-readers", "restart"), 1.0)
    found = Diagnosis("ReplayStuck", "")
    assert choose_repair(found, case, alone, 1e9).repair == "wait"
    assert choose_repair(found, case, replace(alone, no_stream_since=_ago(1)), 1e9).repair == "clone"
    assert choose_repair(found, case, replace(alone, voter=False), 1e9).repair == "clone"
    assert choose_repair(found, case, WELL, 1e9).repair == "clone"


@pytest.mark.parametrize(
    ("ailment", "remedy"),
    [
        ("ReplayStuck", "wait"),
        ("ReplayPaused", "wait"),
        ("NoConnections", "wait"),
        ("ReceiverStuck", "restart"),  # commits wait for it in any case
    ],
)
def test_nor_is_it_restarted_while_it_acknowledges(ailment: replica_repair.Fault, remedy: str) -> None:
    """It would have to replay all that is here before it acknowledges again."""
    case = RepairHistory(ailment, LADDERS[ailment][:1], 1.0)
    ill = replace(WELL, frozen_since=_ago(60))
    alone = replace(ill, source=replace(SOURCE, others=0))
    assert choose_repair(Diagnosis(ailment, ""), case, alone, 1e9).repair == remedy
    assert choose_repair(Diagnosis(ailment, ""), case, ill, 1e9).repair == "restart"


def test_a_voter_that_the_primary_cannot_give_up_is_not_stopped_for_a_copy() -> None:
    """It would stand still for a minute, again and again, while commits wait."""
    case = RepairHistory("NoStream", ("attach", "restart-receiver", "restart"), 1.0)
    ill = replace(WELL, no_stream_since=_ago(300))
    alone = replace(ill, other_voters=1, source=replace(SOURCE, others=0))
    assert choose_repair(Diagnosis("NoStream", ""), case, alone, 1e9).repair == "wait"
    assert choose_repair(Diagnosis("NoStream", ""), case, replace(alone, source=SOURCE), 1e9).repair == "clone"
    assert choose_repair(Diagnosis("RewindFailed", ""), RepairHistory(), alone, 1e9).repair == "clone", (
        "it can't vote as it is"
    )


def test_no_copy_from_a_primary_that_does_not_answer() -> None:
    treatment = choose_repair(
        Diagnosis("CrashLoop", ""), RepairHistory(), replace(WELL, server="stopped", source=None), 1e9
    )
    assert treatment.repair == "wait"
    assert "does not answer" in treatment.why


def test_one_copy_at_a_time_in_the_cluster() -> None:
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
def test_a_voter_that_commits_wait_for_is_never_copied_and_nobody_without_a_primary(
    signs: StandbyObservation, now: float
) -> None:
    found = diagnose(signs)
    if found is None:
        return
    case = RepairHistory(found.fault, LADDERS[found.fault], now - 1e6)
    if choose_repair(found, case, signs, now).repair == "clone":
        assert not signs.needed
        assert signs.source is not None


def test_who_takes_no_connections_and_streams_is_counted_on() -> None:
    """Commits wait for it: a new copy would stop all writes for as long as it takes."""
    alone = replace(WELL, server="starting", source=replace(SOURCE, others=0))
    assert not alone.needed
    assert replace(alone, has_wal_receiver=True).needed
