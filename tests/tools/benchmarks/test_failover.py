"""The failover benchmark's command line, placement and Patroni configuration."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from bench import failover
from bench.availability.faults import FAULTS, REQUIRED
from bench.availability.placement import placements
from bench.availability.records import line
from bench.common.contenders import cluster_name, replaced
from bench.common.write_gaps import Figures, Gap
from bench.failover import earlier_runs, main, parser, runs_needed, selected_faults, summaries, time_limit_reached
from bench.patroni.cluster import Patroni, is_healthy
from bench.patroni.manifests import SETTINGS, configuration
from dev.host import DevError
from tests.tools.history.sample_run import RUN


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (None, list(REQUIRED)),
        (["all"], list(REQUIRED)),
        (["pid1-kill"], ["pid1-kill"]),
        (["switchover", "pid1-kill", "switchover"], ["switchover", "pid1-kill"]),
        (["node-kill", "all"], ["node-kill", *REQUIRED]),
    ],
)
def test_fault_selection_expands_all_and_drops_duplicates(given: list[str] | None, expected: list[str]) -> None:
    assert selected_faults(given) == expected


def test_all_release_faults_are_defined() -> None:
    release_faults = (
        "postmaster-kill backend-kill agent-kill pid1-kill postmaster-freeze pod-delete pod-delete-now node-cut"
        " node-cut-one-way api-down disk-full disk-freeze switchover"
    )
    assert set(REQUIRED) == set(release_faults.split())
    assert set(REQUIRED) <= set(FAULTS)


def test_unknown_fault_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parser().parse_args(["--fault", "postmaster"])
    assert "invalid choice" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("given", "demo", "expected"),
    [(None, True, "demo"), (None, False, "failover"), ("mine", True, "mine"), ("mine", False, "mine")],
)
def test_named_kubernetes_is_preferred_then_the_running_demo(given: str | None, demo: bool, expected: str) -> None:
    assert cluster_name(given, demo_is_up=demo) == expected


@pytest.mark.parametrize(
    ("operator", "each", "expected"),
    [
        ("any", False, [(None, None)]),
        ("with", False, [("n2", True)]),
        ("both", False, [("n2", True), ("n2", False)]),
        ("any", True, [("n1", None), ("n2", None), ("n3", None)]),
        ("without", True, [("n1", False), ("n2", False), ("n3", False)]),
    ],
)
def test_placement_of_primary_and_operator(
    operator: str, each: bool, expected: list[tuple[str | None, bool | None]]
) -> None:
    assert placements(operator, "n2", ["n3", "n1", "n2"], each=each) == expected


def test_replacing_the_service_changes_only_the_uri_host() -> None:
    uri = "postgresql://app:failover-rw@failover-rw.bench.svc:5432/app"
    assert replaced(uri, "failover-pooler-rw") == ("postgresql://app:failover-rw@failover-pooler-rw.bench.svc:5432/app")


def test_peer_results_are_nested_in_matriarch_summary() -> None:
    peer = [replace(RUN, product="patroni", settings=s, outage_s=9.0) for s in ("default", "fastest")]
    (summary,) = summaries([RUN], peer)
    assert (summary["product"], summary["p50_s"]) == ("matriarch", 0.5)
    assert [(p["settings"], p["p50_s"]) for p in summary["peer"]] == [("default", 9.0), ("fastest", 9.0)]
    assert [p["product"] for p in summaries([], peer)] == ["patroni", "patroni"]


def test_table_option_prints_recorded_runs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    records_file = tmp_path / "runs.jsonl"
    records_file.write_text(line(RUN))
    assert main(["--table", "--records", str(records_file)]) == 0
    assert "| pid1-kill | **0.50** / 0.50 / 0.50 (1) |" in capsys.readouterr().out


def test_table_falls_back_to_published_results(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failover, "RECORDS", tmp_path / "build" / "failover.jsonl")
    assert main(["--table"]) == 0
    captured = capsys.readouterr()
    assert "| postmaster-kill | **" in captured.out
    assert "no local results" in captured.err
    assert main(["--table", "--records", str(tmp_path / "none.jsonl")]) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert len(captured.err.splitlines()) == 1


def test_zero_runs_are_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parser().parse_args(["--runs", "0"])
    assert "less than 1" in capsys.readouterr().err


class FailingBench:
    """A fake benchmark whose third run raises `exception`, or receives SIGTERM if that is None."""

    exception: BaseException | None = None

    def __init__(self, cluster: Any, *_: object, **__: object) -> None:
        self.cluster = cluster
        self.healed = self.read = True
        self.timed_out = False
        self.runs = 0

    def log(self, text: str) -> None:
        pass

    def run(self, *_: object, **__: object) -> Figures:
        self.runs += 1
        if self.runs == 3:
            if self.exception:
                raise self.exception
            os.kill(os.getpid(), signal.SIGTERM)
        return Figures(Gap(0.5, 5, open_end=False), 0.6, 0.02, 10, 0, 0, (), {})


@pytest.fixture
def _kubernetes(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Replace Kubernetes and the cluster with fakes."""
    cluster = SimpleNamespace(instances=lambda: ["a"], node_of=lambda _: "n", primary="a")
    contender = SimpleNamespace(prepare=lambda: None, cluster=cluster, database=None, recover=lambda **_: None)
    monkeypatch.setattr(failover, "kubernetes", lambda _: SimpleNamespace(nodes=None))
    monkeypatch.setattr(failover, "Matriarch", lambda *_, **__: contender)
    monkeypatch.setattr(failover, "Bench", FailingBench)
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


@pytest.mark.usefixtures("_kubernetes")
@pytest.mark.parametrize(
    ("exception", "code", "error"),
    [
        (DevError("no node"), 1, "no node"),
        (KeyboardInterrupt(), 130, "ended by SIGINT"),
        (None, 143, "ended by SIGTERM"),
    ],
)
def test_aborted_series_reports_completed_runs(
    exception: BaseException | None,
    code: int,
    error: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(FailingBench, "exception", exception)
    records_file = tmp_path / "runs.jsonl"
    assert main(["--fault", "pid1-kill", "--runs", "5", "--records", str(records_file)]) == code
    *table, last = capsys.readouterr().out.splitlines()
    assert table[2].split()[:2] == ["pid1-kill", "2"]
    result = json.loads(last)
    assert (result["fault"], result["runs"], result["p50_s"], result["error"]) == ("pid1-kill", 2, 0.5, error)
    assert len(records_file.read_text().splitlines()) == 2


@pytest.mark.usefixtures("_kubernetes")
def test_time_limit_before_the_first_run_is_an_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--minutes", "-1", "--json", "--records", str(tmp_path / "runs.jsonl")]) == 1
    assert json.loads(capsys.readouterr().out) == {"error": "the time limit passed before the first run"}


def test_only_peer_option_requires_peer(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only-peer"]) == 2
    assert "--peer" in capsys.readouterr().err


@pytest.mark.parametrize("settings", list(SETTINGS))
def test_patroni_settings_meet_its_documented_limits(settings: str) -> None:
    """Patroni's documentation: ttl at least 20, loop_wait 1, retry_timeout 3; loop_wait + 2 retry_timeout <= ttl."""
    dcs = configuration(settings)["bootstrap"]["dcs"]  # type: ignore[arg-type]
    assert dcs["ttl"] >= 20
    assert dcs["loop_wait"] >= 1
    assert dcs["retry_timeout"] >= 3
    assert dcs["loop_wait"] + 2 * dcs["retry_timeout"] <= dcs["ttl"]
    assert (dcs["synchronous_mode"], dcs["synchronous_mode_strict"]) == ("quorum", True)


LEADER = {"name": "patroni-0", "role": "leader", "state": "running", "timeline": 2}
STANDBYS = [{"name": f"patroni-{n}", "role": "quorum_standby", "state": "streaming", "timeline": 2} for n in (1, 2)]


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([LEADER, *STANDBYS], True),
        ([*STANDBYS, LEADER], True),
        ([LEADER, STANDBYS[0]], False),
        ([LEADER, STANDBYS[0], {**STANDBYS[1], "timeline": 1}], False),
        ([LEADER, STANDBYS[0], {**STANDBYS[1], "role": "replica"}], False),
        ([LEADER, STANDBYS[0], {**STANDBYS[1], "state": "starting"}], False),
        ([{**LEADER, "state": "crashed"}, *STANDBYS], False),
        (STANDBYS, False),
        ([], False),
    ],
)
def test_patroni_is_healthy_with_a_leader_and_two_quorum_standbys(
    members: list[dict[str, object]], expected: bool
) -> None:
    assert is_healthy(members) is expected


def test_resume_counts_only_matching_earlier_runs(tmp_path: Path) -> None:
    records_file = tmp_path / "runs.jsonl"
    others = [replace(RUN, revision="b"), replace(RUN, product="patroni"), replace(RUN, settings="pooler")]
    records_file.write_text("".join(line(run) for run in [RUN, *others, RUN, replace(RUN, fault="switchover")]))
    args = parser().parse_args(["--runs", "3", "--resume", "--records", str(records_file)])
    found = earlier_runs(args, "matriarch", "", "")
    assert [run.fault for run in found] == ["pid1-kill", "pid1-kill", "switchover"]
    assert [runs_needed(name, found, args) for name in ("pid1-kill", "switchover", "node-cut")] == [1, 2, 3]
    assert runs_needed("pid1-kill", [RUN] * 5, args) == 0
    assert earlier_runs(parser().parse_args(["--records", str(records_file)]), "matriarch", "", "") == []
    assert len(earlier_runs(args, "patroni", "", "later")) == 1  # a peer's runs count for any revision


def test_time_limit_follows_the_minutes_option() -> None:
    assert not time_limit_reached(parser().parse_args([]))
    assert time_limit_reached(parser().parse_args(["--minutes", "-1"]))
    assert not time_limit_reached(parser().parse_args(["--minutes", "1000000"]))


def test_waiting_for_patroni_switchover_tolerates_a_missing_leader() -> None:
    """A brief absence of the leader must not count as a failure, which would recreate the cluster."""
    annotations_per_poll = iter([{"leader": "patroni-0"}, {}, {"leader": "patroni-1"}])
    kubectl: Any = SimpleNamespace(get=lambda *_: {"metadata": {"annotations": next(annotations_per_poll)}})
    Patroni(kubectl, "any").wait_primary("patroni-1")
    assert next(annotations_per_poll, None) is None
