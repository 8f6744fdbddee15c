"""A run of all stages can't look good when it was not."""

from __future__ import annotations

import signal
import sys
import threading
import time
from typing import TYPE_CHECKING

import pytest

from dev import cluster, stages
from dev.host import DevError
from dev.kubebox.processes import Processes
from dev.stages import Counts, Stage

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(autouse=True)
def reports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(stages, "REPORTS", tmp_path)
    return tmp_path


def _python(code: str, *, tests: str = "", limit: float = 60) -> Stage:
    return Stage("one", (sys.executable, "-c", code), tests=tests, limit=limit)


def test_counts_of_a_report() -> None:
    report = '<testsuites><testsuite tests="10" failures="2" errors="1" skipped="3"/></testsuites>'
    assert stages.counts_in(report) == Counts(passed=4, failed=3, skipped=3)


@pytest.mark.parametrize(
    ("stage", "expected"),
    [
        (_python("pass"), Counts(passed=1)),
        (_python("raise SystemExit(1)"), Counts(failed=1)),
        (_python("import time; time.sleep(60)", limit=0.5), Counts(failed=1)),
        (_python("raise SystemExit(5)", tests="tests/x"), Counts(failed=1)),  # pytest found no test
        (_python("import os; os.kill(os.getpid(), 9)", tests="tests/x"), Counts(failed=1)),
    ],
)
def test_a_stage_that_did_not_end_well_has_failed(stage: Stage, expected: Counts) -> None:
    assert stages.run(stage) == expected


def test_a_run_that_dies_after_good_tests_has_failed(reports: Path) -> None:
    report = '<testsuites><testsuite tests="2" failures="0" errors="0" skipped="0"/></testsuites>'
    code = f"open({str(reports / 'one.xml')!r}, 'w').write({report!r}); raise SystemExit(3)"
    assert stages.run(_python(code, tests="tests/x")) == Counts(passed=2, failed=1)


def test_the_last_line_is_the_sum(capsys: pytest.CaptureFixture[str]) -> None:
    total = stages.run_all([_python("pass"), _python("raise SystemExit(1)"), _python("pass")])
    assert total == Counts(passed=2, failed=1)
    assert capsys.readouterr().out.splitlines()[-1] == "2 passed, 1 failed, 0 skipped"


TESTS = """
from pathlib import Path
import os, pytest

def times(name):
    with (Path(__file__).parent / name).open("a+") as file:
        file.write("x")
        file.seek(0)
        return len(file.read())

def test_good():
    assert times("good") == 1, "run once more for nothing"

@pytest.mark.parametrize("number", range(SOME))
def test_unsteady(number):
    assert times(f"unsteady{number}") > 1

def test_bad():
    assert not BAD

def test_deadly():
    if DEADLY:
        os._exit(3)
"""


@pytest.mark.parametrize(
    ("some", "bad", "deadly", "again", "expected"),
    [
        (2, False, False, True, Counts(passed=5)),
        (2, False, False, False, Counts(passed=3, failed=2)),
        (1, True, False, True, Counts(passed=2, failed=2)),
        (6, False, False, True, Counts(passed=3, failed=6)),  # that is no bad moment
        (1, False, True, True, Counts(failed=1)),  # what came after it was never run
    ],
)
def test_a_few_that_fail_get_a_second_attempt(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], some: int, bad: bool, deadly: bool, again: bool, expected: Counts
) -> None:
    file = tmp_path / "test_it.py"
    file.write_text(TESTS.replace("SOME", str(some)).replace("BAD", str(bad)).replace("DEADLY", str(deadly)))
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    words = (sys.executable, "-m", "pytest", "-q", str(file), f"--junitxml={tmp_path / 'one.xml'}")
    assert stages.run_all([Stage("one", words, tests=str(file), again=again)]) == expected
    told = "failed at first and not once more: " in capfd.readouterr().out
    assert told is (again and not expected.failed)


SERVER = """
from pathlib import Path
import sys, time, pytest
from dev.kubebox.processes import Processes

@pytest.fixture(scope="session")
def server():
    programs = Processes(Path(__file__).parent)
    programs.start("server", ["sleep", "600"])
    yield
    programs.stop("server")

def test_that_takes_long(server):
    (Path(__file__).parent / "begun").touch()
    time.sleep(600)
"""


@pytest.fixture
def interruptible() -> Iterator[None]:
    """What a script starts in its background ignores Ctrl-C, and so would these tests."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.parametrize("before", [(), ("sh", "-c", 'trap "" INT; exec "$@"', "sh")], ids=["", "background"])
@pytest.mark.parametrize("how", [(), ("-n", "1")], ids=["alone", "worker"])
@pytest.mark.usefixtures("interruptible")
def test_no_server_outlives_a_stage_that_is_ended(
    tmp_path: Path, how: tuple[str, ...], before: tuple[str, ...]
) -> None:
    (tmp_path / "test_it.py").write_text(SERVER)
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    words = (*before, sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", str(tmp_path), *how)
    begun = tmp_path / "begun"

    def interrupt() -> None:
        while not begun.exists():
            time.sleep(0.1)
        signal.raise_signal(signal.SIGINT)

    threading.Thread(target=interrupt, daemon=True).start()
    with pytest.raises(KeyboardInterrupt):
        stages.run(Stage("one", words, tests=str(tmp_path)))
    servers = Processes(tmp_path)
    try:
        assert servers.names() == ["server"]
        assert servers.pid("server") is None
    finally:
        servers.stop("server")


@pytest.mark.parametrize(
    ("environment", "engine", "expected"),
    [
        ({}, False, "kubebox"),
        ({}, True, "kind"),
        ({"CLUSTER": "existing"}, True, "existing"),
        ({"CLUSTER": "kubebox"}, True, "kubebox"),
        ({"CLUSTER": "kind"}, False, "kind"),
    ],
)
def test_the_cluster_that_is_chosen(environment: dict[str, str], engine: bool, expected: str) -> None:
    assert cluster.chosen(environment, engine=engine) == expected


def test_an_unknown_choice_is_refused() -> None:
    with pytest.raises(DevError, match="CLUSTER is `minikube`; it can be existing, kind or kubebox"):
        cluster.chosen({"CLUSTER": "minikube"}, engine=False)
