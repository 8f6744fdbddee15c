"""Caching of timeline history files, and the handling of WAL files that are not archived yet."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.agent.postgres import clone, wal_files
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name
from matriarch.postgres.timeline import TOMBSTONE, Switch, history_file, parse_history
from tests.unit.support.archive_world import DataFolder, wal_segment


def _write_history(folder: Path, timeline: int) -> None:
    text = "".join(f"{t}\t0/{t << 24:08X}\tno recovery target specified\n" for t in range(1, timeline))
    (folder / history_file(timeline)).write_text(text)


def test_histories_share_their_common_switches_in_memory(tmp_path: Path) -> None:
    newest = 60
    for timeline in range(2, newest + 1):
        _write_history(tmp_path, timeline)
    lines = [wal_files.read_history(tmp_path, timeline) for timeline in range(2, newest + 1)]
    assert lines[-1][-1] == Switch(newest, newest - 1, (newest - 1) << 24)
    assert all(line == lines[-1][: len(line)] for line in lines)
    assert len({id(s) for line in lines for s in line}) == newest - 1


def test_a_file_that_was_written_again_is_read_again(tmp_path: Path) -> None:
    _write_history(tmp_path, 3)
    assert len(wal_files.read_history(tmp_path, 3)) == 2
    (tmp_path / history_file(3)).write_text("1\t0/5000000\tno recovery target specified\n")
    assert wal_files.read_history(tmp_path, 3) == (Switch(3, 1, 5 << 24),)
    assert wal_files.read_history(tmp_path, 9) == ()


def test_listing_thousands_of_histories_parses_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    newest = 3000
    switches = [f"{t}\t0/{t << 12:08X}\tno recovery target specified\n" for t in range(1, newest)]
    for timeline in range(2, newest + 1, 2):
        line = switches[: timeline - 1] if timeline == newest else switches[:5]
        (tmp_path / history_file(timeline)).write_text("# a comment\n\n" + "".join(line))
        (tmp_path / history_file(timeline + 1)).write_text(TOMBSTONE)
    (tmp_path / history_file(newest + 2)).write_text("not understood\n")
    parsed = []
    monkeypatch.setattr(wal_files, "parse_history", lambda n, text: parsed.append(n) or parse_history(n, text))
    histories = wal_files.histories(tmp_path)
    assert {n for n, real in histories.items() if real} == {*range(2, newest + 1, 2), newest + 2}
    assert len(histories) == newest + 1
    assert parsed == []
    (tmp_path / history_file(newest + 2)).unlink()
    assert len(wal_files.newest_history(tmp_path)) == newest - 1
    assert parsed == [newest]


def test_only_archived_and_unneeded_segments_are_removed(tmp_path: Path) -> None:
    (tmp_path / "archive_status").mkdir()
    for number, mark in ((1, "done"), (2, "ready"), (3, "done"), (4, "done")):
        name = segment_name(1, number * SEGMENT_SIZE)
        (tmp_path / name).touch()
        (tmp_path / "archive_status" / f"{name}.{mark}").touch()
    (tmp_path / "archive_status" / "00000002.history.done").touch()
    assert wal_files.remove_archived(tmp_path, 4 * SEGMENT_SIZE + 5) == 2
    remaining = sorted(p.name for p in tmp_path.iterdir() if p.is_file())
    assert remaining == [segment_name(1, 2 * SEGMENT_SIZE), segment_name(1, 4 * SEGMENT_SIZE)]
    assert len(list((tmp_path / "archive_status").iterdir())) == 3


def test_unarchived_wal_survives_rewind(tmp_path: Path) -> None:
    """The source was cloned during a store outage, and pg_basebackup marked the copied WAL as archived."""
    pg_wal = tmp_path / "pg_wal"
    preserved = tmp_path / "wal"
    status = pg_wal / "archive_status"
    status.mkdir(parents=True)
    names = [segment_name(1, n * SEGMENT_SIZE) for n in range(1, 7)]
    for name in names:
        (pg_wal / name).write_text(name)
        state = "done" if name == names[0] else "ready"
        (status / f"{name}.{state}").touch()
    waiting = clone.preserve_wal(pg_wal, preserved)
    assert waiting == set(names[1:])
    # pg_rewind: the source lacks the first three, has the fourth as stored, and left the timeline in the sixth.
    for name in names[:3]:
        (pg_wal / name).unlink()
    for mark in list(status.iterdir()):
        mark.unlink()
    (status / f"{names[3]}.done").touch()
    (pg_wal / "00000002.history").write_text(f"1\t{format_lsn(6 * SEGMENT_SIZE + 100)}\tno recovery target specified\n")
    (tmp_path / "backup_label").write_text(f"START WAL LOCATION: 0/5000028 (file {names[4]})\n")
    assert clone.restore_preserved_wal(tmp_path, preserved, waiting) == tuple(names[1:3])
    assert {m.name for m in status.iterdir()} == {f"{n}.ready" for n in names[1:5]}
    assert (pg_wal / names[1]).read_text() == names[1]


def test_a_rewind_preserves_an_unmarked_segment_but_no_recycled_file(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "data")
    for number in (2, 3):
        (data.wal / segment_name(1, number * SEGMENT_SIZE)).write_bytes(wal_segment(1, 2))
    assert clone.preserve_wal(data.wal, tmp_path / "kept") == {segment_name(1, 2 * SEGMENT_SIZE)}


def test_new_clone_marks_all_wal_as_unarchived(tmp_path: Path) -> None:
    status = tmp_path / "pg_wal" / "archive_status"
    status.mkdir(parents=True)
    for name in ("000000010000000000000002.done", "00000002.history.done"):
        (status / name).touch()
    clone.mark_wal_unarchived(tmp_path)
    assert {m.name for m in status.iterdir()} == {"000000010000000000000002.ready", "00000002.history.ready"}
