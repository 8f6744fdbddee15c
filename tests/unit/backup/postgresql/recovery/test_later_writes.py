"""What counts as a write that a restore of the latest data lacks."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from matriarch.backup.postgresql.recovery.later_writes import after_backup, after_replay, find_evidence
from matriarch.decide.restore.pitr import Archive, Route
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch
from tests.unit.support.archive_world import parse_wal_name
from tests.unit.support.predecessors import PHYSICAL, History

# Timeline 3 forks from timeline 1 just after the start of segment 5. Timeline 2 was abandoned.
ARCHIVE = Archive(histories={3: (Switch(3, 1, 5 * SEGMENT_SIZE + 100),)}, segments={})


@pytest.mark.parametrize(
    ("end", "file", "is_later"),
    [
        pytest.param(7, "000000030000000000000006", False, id="replayed"),
        pytest.param(7, "000000030000000000000008", True, id="after a gap"),
        pytest.param(3, "000000010000000000000004", True, id="after a gap, before a failover"),
        pytest.param(5, "000000010000000000000005.partial", True, id="lost just after a failover"),
        pytest.param(6, "000000010000000000000005.partial", False, id="continued on the next timeline"),
        pytest.param(7, "000000010000000000000009", False, id="of a deposed primary"),
        pytest.param(7, "000000020000000000000009", False, id="of an abandoned timeline"),
    ],
)
def test_only_unreplayed_wal_of_the_restored_history_is_reported(
    tmp_path: Path, end: int, file: str, is_later: bool
) -> None:
    history = History(tmp_path)
    body = history.back_up(1, "a").body
    store = history.folder(1, "a")
    store.put(parse_wal_name(file).key(encrypted=True), b"wal")
    route = Route(timeline=3, end=end * SEGMENT_SIZE, until=datetime.now(UTC))
    replayed_lsn = route.end - 50  # within the last segment of the route
    warning = after_replay(find_evidence(store, body), body, ARCHIVE, route, replayed_lsn)
    if is_later:
        assert file in warning
    else:
        assert not warning


def test_a_backup_after_the_restored_dump_is_reported(tmp_path: Path) -> None:
    history = History(tmp_path)
    dump = history.back_up(1, "a", "logical", snapshot_lsn="0/100").body
    assert not after_backup(history.folder(1, "a"), dump)
    later = history.back_up(1, "a", physical=replace(PHYSICAL, timeline=dump.origin.timeline))
    assert later.body.id in after_backup(history.folder(1, "a"), dump)


def test_a_safety_backup_is_named_unless_its_cluster_kept_running(tmp_path: Path) -> None:
    spec = {"source": {"backup": {"name": "b"}}, "target": {"cluster": "orders"}}
    name = safety_backups({"metadata": {"name": "r", "uid": "0a1b2c3d-4e5f"}, "spec": spec}).final
    history = History(tmp_path)
    body = history.back_up(1, "a", resource=name).body
    assert name in after_backup(history.folder(1, "a"), body)
    for minutes, is_named in ((1, True), (60, False)):
        until = datetime.fromisoformat(body.finished) + timedelta(minutes=minutes)
        assert (name in after_replay([], body, ARCHIVE, Route(timeline=1, end=0, until=until), 0)) == is_named
