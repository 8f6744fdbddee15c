"""An aborted benchmark prints its partial results and the cause."""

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
from bench.availability.false_failovers import Leadership
from bench.backups import incremental
from bench.cluster import creation, throughput
from bench.common.timed import Run
from bench.common.write_gaps import Figures, Gap
from bench.history import __main__ as history
from dev.host import DevError


@pytest.fixture(autouse=True)
def _restore_sigterm_handler() -> Iterator[None]:
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


def last_json_line(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    result: dict[str, Any] = json.loads(capsys.readouterr().out.splitlines()[-1])
    return result


def test_aborted_throughput_run_reports_completed_pairs(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(_: object, pairs: list[tuple[float, float]]) -> None:
        pairs += [(90.0, 100.0), (80.0, 100.0)]
        raise DevError("pgbench reported no tps")

    monkeypatch.setattr(throughput, "run", run)
    assert throughput.main([]) == 1
    result = last_json_line(capsys)
    assert (result["pairs"], result["median_ratio"], result["error"]) == (2, 0.85, "pgbench reported no tps")


def test_throughput_run_without_pairs_reports_the_error(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: object) -> None:
        raise DevError("no Kubernetes")

    monkeypatch.setattr(throughput, "kubernetes", fail)
    assert throughput.main([]) == 1
    result = last_json_line(capsys)
    assert (result["pairs"], result["error"]) == (0, "no Kubernetes")


class Writer:
    """Fakes the external write client."""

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
        return Figures(
            gap=Gap(1.5, begun, open_end=False),
            slowest_client=1.5,
            gap_before=0.0,
            acknowledged=700,
            failed=1,
            unknown=2,
            lost=(),
            errors={"x": 1},
        )


def test_terminated_false_failover_run_reports_partial_results(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def watch(
        _: object, __: object, background: false_failovers.BackgroundLoad, seen: list[Leadership], **___: object
    ) -> None:
        seen.append(Leadership("b", 8))
        background.tps.append(99.6)
        os.kill(os.getpid(), signal.SIGTERM)

    cluster = SimpleNamespace(
        instances=lambda: ["a", "b"],
        primary="a",
        node_of=lambda _: "n",
        database=lambda: None,
        kubectl=SimpleNamespace(),
    )
    cluster.kubectl.apply = cluster.kubectl.delete = lambda *_, **__: None
    matriarch = SimpleNamespace(prepare=lambda: None, cluster=cluster, images={"postgres": "i"})
    monkeypatch.setattr(false_failovers, "kubernetes", lambda _: None)
    monkeypatch.setattr(false_failovers, "ClusterWithStore", lambda *_: matriarch)
    monkeypatch.setattr(false_failovers, "wait", lambda *_, **__: None)
    monkeypatch.setattr(false_failovers, "Pgbench", lambda *_: SimpleNamespace(prepare=lambda _: None))
    monkeypatch.setattr(false_failovers, "Load", Writer)
    monkeypatch.setattr(false_failovers, "read_leadership", lambda _: Leadership("a", 7))
    monkeypatch.setattr(false_failovers, "watch", watch)
    monkeypatch.setattr(false_failovers.BackgroundLoad, "transactions", lambda _: None)
    monkeypatch.setattr(false_failovers.BackgroundLoad, "back_up", lambda _: None)
    assert false_failovers.main(["--burn", "0"]) == 143
    result = last_json_line(capsys)
    assert (result["failovers"], result["holders"], result["pgbench_tps"]) == (1, ["a", "b"], [100])
    assert (result["longest_gap_s"], result["acknowledged"], result["error"]) == (1.5, 700, "ended by SIGTERM")
    assert result["minutes"] < 1
    assert "lost" not in result  # the database was not checked


def test_failed_restore_keeps_incremental_backup_results(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def measure(_: object, __: Path, results: incremental.Measured) -> None:
        results.size = 10**9
        results.runs += [Run("full", 4.0, 1.0, 0, 100), Run("incremental", 1.0, 1.0, 0, 5)]
        results.figures.update(incremental.backup_figures(*results.runs, *results.runs))
        raise SystemExit("the restored chain lacks base/5/16384")

    monkeypatch.setattr(incremental, "need_privileges", lambda _: None)
    monkeypatch.setattr(incremental, "measure", measure)
    assert incremental.main(["--json"]) == 1
    result = last_json_line(capsys)
    assert (result["size_vs_full"], result["time_vs_full"]) == (0.05, 0.25)
    assert result["error"] == "the restored chain lacks base/5/16384"


def test_summarizer_cost_is_relative_to_wal_between_samples() -> None:
    assert incremental.summary_figures((1.0, 10**9, 5000), (4.0, 3 * 10**9, 9000)) == {
        "wal_gb": 2.0,
        "summarizer_cpu_s_per_gb_of_wal": 1.5,
        "summary_kb_per_gb_of_wal": 2.0,
    }


def test_aborted_creation_run_reports_completed_clusters(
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
    kube_cluster = SimpleNamespace(kubeconfig="", load_images=lambda: images)
    monkeypatch.setattr(creation, "kubernetes", lambda _: kube_cluster)
    helm = SimpleNamespace(install=installed.append)
    monkeypatch.setattr(creation, "install", SimpleNamespace(Helm=lambda _: helm, values=lambda given: given))
    monkeypatch.setattr(creation, "Kubectl", lambda _: None)
    monkeypatch.setattr(creation, "measure", measure)
    assert creation.main([]) == 1
    assert capsys.readouterr().out.splitlines()[-1].startswith("| 3 | 1 | 20.0 |")


@pytest.mark.parametrize(("error", "code"), [(DevError("no node"), 2), (KeyboardInterrupt(), 130)])
def test_aborted_history_run_reports_completed_pieces(
    error: BaseException, code: int, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def pieces(run: history.Run, *_: object) -> None:
        run.results.append({"seconds": 60.0, "rounds": [], "lost": 0, "violations": [], "stuck": ""})
        raise error

    kube_cluster = SimpleNamespace(archiving=lambda: None, ready=lambda: None)
    monkeypatch.setattr(history, "ClusterUnderTest", SimpleNamespace(up=lambda *_: kube_cluster))
    monkeypatch.setattr(history, "_run_random_faults", pieces)
    assert history.main(["--seed", "7", "--state", str(tmp_path)]) == code
    assert "1 pieces in 0.02 h" in capsys.readouterr().out
