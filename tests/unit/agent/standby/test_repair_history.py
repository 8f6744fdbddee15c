"""The repair history survives agent restarts. Also covers the WAL and process facts that repairs use."""

from __future__ import annotations

import json
import time
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.agent.member_files import DOCTOR, MemberFiles
from matriarch.agent.postgres import processes, wal_files
from matriarch.agent.standby.replica_repair import ReplicaRepair, _parse
from matriarch.decide.instance.replica_repair import ESCALATIONS, RepairHistory
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name, segment_start
from tests.unit.support.agent_fakes import FakeInstance

HISTORIES = st.builds(
    RepairHistory,
    ailment=st.one_of(st.none(), st.sampled_from(sorted(ESCALATIONS))),
    tried=st.lists(st.sampled_from(["attach", "restart", "clone"]), max_size=4).map(tuple),
    tried_at=st.floats(0, 4e9),
    well_since=st.floats(0, 4e9),
    clones=st.lists(st.floats(0, 4e9), max_size=3).map(tuple),
    failed=st.integers(0, 100),
    clone_begun=st.floats(0, 4e9),
)


@given(HISTORIES)
def test_history_round_trips_through_json(history: RepairHistory) -> None:
    assert _parse(json.loads(json.dumps(asdict(history)))) == history


@pytest.mark.parametrize("doc", [None, {}, {"something": "else"}, {"tried": 5}])
def test_invalid_document_gives_empty_history(doc: dict[str, object] | None) -> None:
    assert _parse(doc) == RepairHistory()


def test_damaged_file_does_not_block_repairs(tmp_path: Path) -> None:
    files = MemberFiles(tmp_path / "member")
    assert files.repair_history() is None
    files.write_repair_history(asdict(RepairHistory(failed=2)))
    assert _parse(files.repair_history()) == RepairHistory(failed=2)
    (tmp_path / "member" / DOCTOR).write_text("{")
    assert files.repair_history() is None
    files.write_repair_history(asdict(RepairHistory(failed=3)))
    assert _parse(files.repair_history()) == RepairHistory(failed=3)


async def test_future_timestamp_is_clamped_to_now(tmp_path: Path) -> None:
    files = MemberFiles(tmp_path / "member")
    files.write_repair_history(asdict(RepairHistory("NoStream", ("attach",), tried_at=time.time() + 1e6)))
    instance: Any = FakeInstance(files=files, kube=None, env=SimpleNamespace(node="n", instance="orders-2"))
    nothing: Any = None
    history = await ReplicaRepair(instance, again=nothing, stop=nothing, clone=nothing)._load_history()
    assert history.tried == ("attach",)
    assert history.tried_at <= time.time()


@given(st.integers(1, 1000), st.integers(0, 1 << 50))
def test_segment_name_gives_start_lsn(timeline: int, lsn: int) -> None:
    assert segment_start(segment_name(timeline, lsn)) == lsn - lsn % SEGMENT_SIZE


def test_the_oldest_wal_is_found_among_all_timelines(tmp_path: Path) -> None:
    assert wal_files.oldest_lsn(tmp_path) == 0
    for timeline, lsn in ((2, 0x5000000), (1, 0x4000000), (2, 0x6000000)):
        (tmp_path / segment_name(timeline, lsn)).touch()
    (tmp_path / "00000002.history").touch()
    (tmp_path / "archive_status").mkdir()
    assert wal_files.oldest_lsn(tmp_path) == 0x4000000


def test_processes_are_recognized_by_title() -> None:
    assert processes.is_slot_worker("postgres: orders-2: slotsync worker")
    assert processes.is_startup("postgres: orders-2: startup recovering 000000010000000000000003")
    assert processes.is_startup("postgres: orders-2: startup waiting for 000000010000000000000003")
    assert processes.is_startup("postgres: orders-2: startup")
    assert not processes.is_startup("postgres: orders-2: startup app 10.0.0.1(5432) idle"), "a role named startup"
    assert not processes.is_slot_worker("postgres: orders-2: slotsync worker 10.0.0.1(5432) idle")
    assert not processes.is_slot_worker("postgres: orders-2: walreceiver streaming 0/3000148")
    assert not processes.is_startup("postgres: orders-2: walreceiver")
