"""The results of bench/backup.py: the direction of each ratio, and what a run measures."""

from __future__ import annotations

import contextlib
import json
import signal
import sys
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from bench import backup
from bench.backup import MATRIARCH, PGBACKREST_GZIP, PGBACKREST_ZSTD, logical_figures, physical_figures
from bench.backups import incremental_peers
from bench.backups.delta_restore import ratios
from bench.common.timed import Run, median_run, timed
from dev.host import DevError


def run(seconds: float, stored: int = 100) -> Run:
    return Run("x", seconds, seconds, 1 << 20, stored)


def test_speed_ratio_above_one_and_size_ratio_below_one_favour_matriarch() -> None:
    found = physical_figures(
        {
            MATRIARCH: (run(2, 90), run(4)),
            PGBACKREST_GZIP: (run(8, 80), run(1)),
            PGBACKREST_ZSTD: (run(3, 100), run(2)),
        }
    )
    assert found == {
        "physical_vs_pgbackrest": 4.0,
        "physical_vs_pgbackrest_zstd": 1.5,
        "restore_vs_pgbackrest": 0.5,
        "physical_size_ratio": 0.9,
    }
    assert logical_figures(run(6, 50), run(4, 0), run(9, 100)) == {
        "logical_vs_pgdump_alone": 1.5,
        "logical_vs_pipeline": 1.5,
        "logical_size_ratio": 0.5,
    }


def test_delta_restore_ratios() -> None:
    runs = {"full": run(8), "reuse": run(2), "their full": run(9), "their delta": run(3)}
    assert ratios("newest", runs) == {
        "reuse_vs_full_newest": 4.0,
        "their_delta_vs_full_newest": 3.0,
        "reuse_vs_pgbackrest_delta_newest": 1.5,
    }


def test_incremental_backup_ratios() -> None:
    full = {"ours": run(8, 100), "their-gz": run(9, 200), "their-zst": run(9, 100)}
    increments = {"ours": run(2, 5), "their-gz": run(8, 180), "their-zst": run(1, 10)}
    assert incremental_peers.figures(full, increments) == {
        "full_vs_pgbackrest_blocks": 1.12,
        "incremental_vs_pgbackrest": 4.0,
        "incremental_vs_pgbackrest_zstd": 0.5,
        "incremental_size_ratio": 0.5,
        "incremental_size_vs_full": 0.05,
        "pgbackrest_incremental_size_vs_full": 0.9,
        "pgbackrest_zstd_incremental_size_vs_full": 0.1,
    }
    with pytest.raises(DevError, match="as much as a full backup"):
        incremental_peers.figures(full, {**increments, "ours": run(2, 90)})


def test_implausibly_small_backup_is_rejected() -> None:
    with pytest.raises(DevError, match="too few to hold"):
        logical_figures(run(1, 20), run(1), run(1, 100))


def test_rounds_combine_to_median_time_and_peak_memory() -> None:
    runs = [Run("x", s, c, p, 7) for s, c, p in ((9.0, 1.0, 5), (2.0, 8.0, 30), (3.0, 2.0, 4))]
    assert median_run(runs) == Run("x", 3.0, 2.0, 30, 7)


class Bed:
    """Fakes the servers and programs. Matriarch is twice as fast as pgBackRest."""

    level = 1

    def __init__(self, *_: object) -> None:
        pass

    def our_physical(self) -> tuple[Run, Run]:
        return run(2), run(2)

    def pgbackrest(self, *_: object) -> tuple[Run, Run]:
        return run(4), run(4)

    def our_logical(self) -> Run:
        return run(1, 1)

    def pg_dump(self) -> Run:
        return run(1, 0)

    def pipeline(self) -> Run:
        return run(1, 100)


@pytest.mark.parametrize("how", [DevError("no barman here"), SystemExit("barman failed with 3")])
def test_failing_peer_does_not_discard_other_results(
    how: BaseException, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(_: object) -> Run:
        raise how

    @contextlib.contextmanager
    def empty_context(*_: object, **__: object) -> Iterator[Any]:
        yield None

    monkeypatch.setattr(backup, "need_privileges", lambda _: None)
    monkeypatch.setattr(backup, "s3", SimpleNamespace(temporary=empty_context))
    monkeypatch.setattr(backup, "server", empty_context)
    monkeypatch.setattr(backup, "files_in", lambda _: 1 << 20)
    monkeypatch.setattr(backup, "BackupEnvironment", Bed)
    monkeypatch.setattr(backup, "barman", SimpleNamespace(physical=fails))
    rates = [("theirs_segments_per_s", 7.0)]
    monkeypatch.setattr(backup, "wal_peers", SimpleNamespace(measure=lambda *_: rates))
    before = signal.getsignal(signal.SIGTERM)
    try:
        assert backup.main(["--parts", "physical", "barman", "walpeers", "logical"]) == 1
    finally:
        signal.signal(signal.SIGTERM, before)
    *table, last = capsys.readouterr().out.splitlines()
    assert len([row for row in table if row.startswith("| x |")]) == 9
    result = json.loads(last)
    assert (result["physical_vs_pgbackrest"], result["failed"]["barman"]) == (2.0, str(how))
    assert result["theirs_segments_per_s"] == 7.0, "later parts must still run"
    assert result["logical_vs_pgdump_alone"] is None
    assert "all the data" in result["failed"]["logical"]


@pytest.mark.parametrize(("parts", "gigabytes"), [(["incremental"], 0.5), (["physical", "barman", "incremental"], 2.0)])
def test_incremental_rates_use_the_size_of_their_own_server(
    parts: list[str], gigabytes: float, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    @contextlib.contextmanager
    def empty_context(*_: object, **__: object) -> Iterator[Any]:
        yield None

    def increments(*_: object) -> Iterator[tuple[int, list[Run], dict[str, float]]]:
        yield 500_000_000, [Run("increment", 1.0, 1.0, 0)], {"incremental_vs_pgbackrest": 3.0}
        yield 500_000_000, [Run("chain", 1.0, 1.0, 0)], {"incremental_restore_vs_pgbackrest": 2.0}

    monkeypatch.setattr(backup, "need_privileges", lambda _: None)
    monkeypatch.setattr(backup, "s3", SimpleNamespace(temporary=empty_context))
    monkeypatch.setattr(backup, "server", empty_context)
    monkeypatch.setattr(backup, "warm", lambda *_: None)
    monkeypatch.setattr(backup, "files_in", lambda _: 2_000_000_000)
    monkeypatch.setattr(backup, "BackupEnvironment", Bed)
    monkeypatch.setattr(backup, "barman", SimpleNamespace(physical=lambda _: (run(20), run(6))))
    monkeypatch.setattr(backup, "incremental_peers", SimpleNamespace(measure=increments))
    before = signal.getsignal(signal.SIGTERM)
    try:
        assert backup.main(["--parts", *parts]) == 0
    finally:
        signal.signal(signal.SIGTERM, before)
    *table, last = capsys.readouterr().out.splitlines()
    assert [row.split("|")[3].strip() for row in table if row.startswith(("| increment |", "| chain |"))] == ["500"] * 2
    result = json.loads(last)
    assert (result["incremental_vs_pgbackrest"], result["incremental_restore_vs_pgbackrest"]) == (3.0, 2.0)
    assert result["gigabytes"] == gigabytes
    if "barman" in parts:
        assert (result["physical_vs_barman"], result["restore_vs_barman"]) == (10.0, 3.0)


def test_peak_memory_excludes_the_parent_process(capsys: pytest.CaptureFixture[str]) -> None:
    ballast = bytearray(b"x") * (100 << 20)
    small = timed("small", ["true"], {})
    assert small.peak < 40 << 20 < len(ballast)
    big = timed("big", [sys.executable, "-I", "-S", "-c", "b = bytearray(b'x') * (60 << 20)"])
    assert big.peak > 60 << 20
    assert "big: " in capsys.readouterr().err


def test_failing_program_aborts_the_measurement() -> None:
    with pytest.raises(SystemExit, match="failed with 3"):
        timed("x", ["sh", "-c", "exit 3"])
