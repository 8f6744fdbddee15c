"""The arguments of `matriarch recover`, which are checked before Kubernetes is contacted."""

from __future__ import annotations

from pathlib import Path

import pytest
from typer.testing import CliRunner

from matriarch.api.cluster.topology import MODES
from matriarch.cli.main import build_app
from matriarch.cli.recover import runner
from matriarch.cli.recover.diagnose import BEFORE_ISOLATION, REJECT_CLIENTS, TOPOLOGIES, client_access
from matriarch.decide.recover.steps import Action


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, object]]:
    calls: list[dict[str, object]] = []
    monkeypatch.setattr(runner, "run_procedure", lambda *arguments: calls.append(arguments[2]))
    return calls


def exit_code(*arguments: str) -> int:
    return (
        CliRunner()
        .invoke(build_app(), ["recover", "orders", "--scenario", *arguments], catch_exceptions=False)
        .exit_code
    )


@pytest.mark.parametrize(
    "arguments",
    [
        ("flood",),
        ("ransomware", "--before", "2026-03-01 14:05"),
        ("ransomware", "--before", "yesterday"),
        ("ransomware", "--before", "0001-01-01 00:00+05"),
        ("ransomware", "--in-place"),
        ("ransomware", "--before", "2026-03-01 14:05Z", "--as-of", "14:10"),
        ("corruption", "--as-of", "2026-03-01 14:05Z"),
        ("hardware", "--before", "2026-03-01 14:05Z"),
        ("corruption", "--in-place", "--as", "copy"),
        ("site", "--restore-file", "missing.yaml"),
    ],
)
def test_bad_arguments(arguments: tuple[str, ...], started: list[object]) -> None:
    assert (exit_code(*arguments), started) == (2, [])


@pytest.mark.parametrize("text", ["", "a: [", "- 1", "kind: Restore", "kind: Restore\nspec: {source: {backup: {}}}"])
def test_bad_restore_file(text: str, tmp_path: Path, started: list[object]) -> None:
    (tmp_path / "restore.yaml").write_text(text)
    assert (exit_code("site", "--restore-file", str(tmp_path / "restore.yaml")), started) == (2, [])


def test_times_are_read_as_typed(tmp_path: Path, started: list[dict[str, object]]) -> None:
    file = tmp_path / "restore.yaml"
    file.write_text("kind: Secret\n---\nkind: Restore\nspec: {source: {store: {asOf: 2026-03-01T14:05:00Z}}}")
    assert exit_code("Ransomware", "--before", "2026-03-01 15:05:00+01", "--restore-file", str(file)) == 0
    assert started[0]["--before"] == "2026-03-01T14:05:00+00:00"
    assert started[0]["--restore-file"] == {"source": {"store": {"asOf": "2026-03-01T14:05:00Z"}}}


def test_a_plan_that_is_continued_keeps_its_state_of_the_bucket(started: list[dict[str, object]]) -> None:
    assert exit_code("ransomware", "--before", "2026-03-01 14:05Z", "--as-of", "2026-03-01 15:10+01") == 0
    assert started[0]["--as-of"] == "2026-03-01T14:10:00+00:00"


def test_the_journal_keeps_the_released_key(started: list[dict[str, object]]) -> None:
    assert exit_code("corruption", "--backup", "nightly") == 0
    assert {key: value for key, value in started[0].items() if value} == {"--from": "nightly"}


def test_a_second_isolation_remembers_the_original_access() -> None:
    saved = {BEFORE_ISOLATION: '{"pgHba": null, "superuserAccess": true}'}
    cluster = {"metadata": {"annotations": saved}, "spec": {"pgHba": REJECT_CLIENTS}}
    assert client_access(cluster) == {"pgHba": None, "superuserAccess": True}
    assert client_access(cluster | {"spec": {}}) == {"pgHba": None, "superuserAccess": None}


def test_every_action_and_topology_is_known() -> None:
    assert set(runner.HANDLERS) == set(Action)
    assert TOPOLOGIES == MODES
