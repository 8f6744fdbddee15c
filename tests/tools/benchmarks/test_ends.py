"""Benches that something ends early print what they measured until then, and say what it was."""

from __future__ import annotations

import contextlib
import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from bench.availability import false_failovers
from bench.availability.false_failovers import Reign
from bench.backups import incremental
from bench.cluster import creation, throughput
from bench.common.timed import Run
from bench.common.write_gaps import Figures, Gap
from bench.history import __main__ as history
from dev.host import DevError


@pytest.fixture(autouse=True)
def _handler() -> Iterator[None]:
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


def last(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    told: dict[str, Any] = json.loads(capsys.readouterr().out.splitlines()[-1])
    return told


def test_throughput_keeps_the_pairs(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    def run(_: object, pairs: list[tuple[float, float]]) -> None:
        pairs += [(90.0, 100.0), (80.0, 100.0)]
        raise DevError("pgbench said no tps")

    monkeypatch.setattr(throughput, "run", run)
    assert throughput.main([]) == 1
    told = last(capsys)
    assert (told["pairs"], told["median_ratio"], told["error"]) == (2, 0.85, "pgbench said no tps")


def test_throughput_without_a_pair(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    def none(_: object) -> None:
        raise DevError("no Kubernetes")

    monkeypatch.setattr(throughput, "kubernetes", none)
    assert throughput.main([]) == 1
    told = last(capsys)
    assert (told["pairs"], told["error"]) == (0, "no Kubernetes")


class Writer:
    """In place of the outside client."""

    def __init__(self, *_: object) -> None:
        self.stopped = False

    def __enter__(self) -> Writer:
        return self

    def __exit__(self, *_: object) -> None:
        assert self.stopped

    def flowing(self) -> int:
        return 5

    def stop(self) -> None:
        self.stopped = True
        raise DevError("the load ended with 1")

    def times(self, begun: int) -> Figures:
        assert self.stopped
        return Figures(Gap(1.5, begun, open_end=False), 1.5, 0.0, 700, 1, 2, (), {"x": 1})


def test_a_steady_run_that_is_killed_tells_what_it_saw(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def watch(_: object, __: object, beside: false_failovers.Beside, seen: list[Reign], **___: object) -> None:
        seen.append(Reign("b", 8))
        beside.tps.append(99.6)
        os.kill(os.getpid(), signal.SIGTERM)

    cluster = SimpleNamespace(
        instances=lambda: ["a", "b"],
        primary="a",
        node_of=lambda _: "n",
        database=lambda: None,
        kubectl=SimpleNamespace(),
    )
    cluster.kubectl.apply = cluster.kubectl.delete = lambda *_, **__: None
    ours = SimpleNamespace(prepare=lambda: None, cluster=cluster, images={"postgres": "i"})
    monkeypatch.setattr(false_failovers, "kubernetes", lambda _: None)
    monkeypatch.setattr(false_failovers, "Backed", lambda *_: ours)
    monkeypatch.setattr(false_failovers, "wait", lambda *_, **__: None)
    monkeypatch.setattr(false_failovers, "Pgbench", lambda *_: SimpleNamespace(prepare=lambda _: None))
    monkeypatch.setattr(false_failovers, "Load", Writer)
    monkeypatch.setattr(false_failovers, "reign", lambda _: Reign("a", 7))
    monkeypatch.setattr(false_failovers, "watch", watch)
    monkeypatch.setattr(false_failovers.Beside, "transactions", lambda _: None)
    monkeypatch.setattr(false_failovers.Beside, "back_up", lambda _: None)
    assert false_failovers.main(["--burn", "0"]) == 143
    told = last(capsys)
    assert (told["failovers"], told["holders"], told["pgbench_tps"]) == (1, ["a", "b"], [100])
    assert (told["longest_gap_s"], told["acknowledged"], told["error"]) == (1.5, 700, "ended by SIGTERM")
    assert told["minutes"] < 1
    assert "lost" not in told  # nobody looked


def test_incremental_keeps_what_the_backups_took(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def measure(_: object, __: Path, known: incremental.Measured) -> None:
        known.size = 10**9
        known.runs += [Run("full", 4.0, 1.0, 0, 100), Run("incremental", 1.0, 1.0, 0, 5)]
        known.figures.update(incremental.backup_figures(*known.runs, *known.runs))
        raise SystemExit("the restored chain lacks base/5/16384")

    monkeypatch.setattr(incremental, "need_privileges", lambda _: None)
    monkeypatch.setattr(incremental, "measure", measure)
    assert incremental.main(["--json"]) == 1
    told = last(capsys)
    assert (told["size_vs_full"], told["time_vs_full"]) == (0.05, 0.25)
    assert told["error"] == "the restored chain lacks base/5/16384"


def test_what_summaries_cost_is_counted_for_the_wal_between() -> None:
    assert incremental.summary_figures((1.0, 10**9, 5000), (4.0, 3 * 10**9, 9000)) == {
        "wal_gb": 2.0,
        "summarizer_cpu_s_per_gb_of_wal": 1.5,
        "summary_kb_per_gb_of_wal": 2.0,
    }


def test_creation_keeps_the_clusters_that_came_up(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = iter([creation.Creation(20.0, 21.0)])
    installed = []

    def measure(*_: object) -> creation.Creation:
        assert installed == [{"operator": "operator:1", "postgres": "postgres:1"}]
        with contextlib.suppress(StopIteration):
            return next(seen)
        raise DevError("not ready")

    images = {"operator": "operator:1", "postgres": "postgres:1"}
    ground = SimpleNamespace(kubeconfig="", load_images=lambda: images)
    monkeypatch.setattr(creation, "kubernetes", lambda _: ground)
    helm = SimpleNamespace(install=installed.append)
    monkeypatch.setattr(creation, "install", SimpleNamespace(Helm=lambda _: helm, values=lambda given: given))
    monkeypatch.setattr(creation, "Kubectl", lambda _: None)
    monkeypatch.setattr(creation, "measure", measure)
    assert creation.main([]) == 1
    assert capsys.readouterr().out.splitlines()[-1].startswith("| 3 | 1 | 20.0 |")


@pytest.mark.parametrize(("how", "code"), [(DevError("no node"), 2), (KeyboardInterrupt(), 130)])
def test_histories_print_the_table_of_the_pieces_that_are_done(
    how: BaseException, code: int, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def pieces(run: history.Run, *_: object) -> None:
        run.results.append({"seconds": 60.0, "rounds": [], "lost": 0, "violations": [], "stuck": ""})
        raise how

    ground = SimpleNamespace(archiving=lambda: None, ready=lambda: None)
    monkeypatch.setattr(history, "Ground", SimpleNamespace(up=lambda *_: ground))
    monkeypatch.setattr(history, "_random", pieces)
    assert history.main(["--seed", "7", "--state", str(tmp_path)]) == code
    assert "1 pieces in 0.02 h" in capsys.readouterr().out
