"""The pytest plugin of the runner: it selects the tests of one stage and records each result as it arrives.

The JUnit report is not enough for the runner, because pytest writes it only at the end and omits exception types.
"""

from __future__ import annotations

import json
from collections.abc import Generator
from dataclasses import asdict
from pathlib import Path

import pytest

from dev.host import MissingPrerequisiteError
from dev.testing.areas import CORE, area_of, load_areas
from dev.testing.results import Report
from dev.testing.retry import is_retryable
from dev.testing.stages import suite_of


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--area", help="run only the tests of this area")
    parser.addoption("--suite", help="run only the tests of this suite")
    parser.addoption("--results", type=Path, help="append each result to this file as a line of JSON")
    parser.addoption("--skip-missing", action="store_true", help="skip tests that fail for lack of a prerequisite")
    parser.addoption("--skip-all", metavar="REASON", help="skip every selected test")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.results and not hasattr(config, "workerinput"):  # xdist forwards the workers' reports
        config.pluginmanager.register(Recorder(config.option.results))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.option.area:
        return
    areas = load_areas(config.rootpath).values()
    selected: list[pytest.Item] = []
    deselected: list[pytest.Item] = []
    for item in items:
        marks = {mark.name for mark in item.iter_markers()}
        area = area_of(item.nodeid, areas, marked_core="core" in marks)
        suite = suite_of(item.nodeid.partition("::")[0], beside="beside" in marks)
        if area == CORE and not suite.in_core:
            raise pytest.UsageError(f"{item.nodeid} would never run: `make test` skips the suite {suite.name}")
        is_selected = area == config.option.area and config.option.suite in (None, suite.name)
        (selected if is_selected else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.config.option.skip_all:
        pytest.skip(item.config.option.skip_all)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    vars(report)["retryable"] = call.excinfo is not None and is_retryable(call.when, call.excinfo.value)
    missing = _missing_prerequisite(call.excinfo.value) if call.excinfo else ""
    if missing and item.config.option.skip_missing:
        report.outcome = "skipped"
        report.longrepr = (str(item.path), 0, f"needs {missing}")
    return report


def _skip_reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    if report.skipped and isinstance(report.longrepr, tuple):
        return report.longrepr[2].removeprefix("Skipped: ")
    return ""


def _missing_prerequisite(error: BaseException | None) -> str:
    """Return the prerequisite whose lack caused the error, or "". Fixtures often wrap that error in `pytest.fail`."""
    while error is not None and not isinstance(error, MissingPrerequisiteError):
        error = error.__cause__ or error.__context__
    return error.prerequisite if error else ""


def _cause(report: pytest.TestReport) -> str:
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is None or not report.failed:
        return ""
    first_line = crash.message.partition("\n")[0]
    return f"{Path(crash.path).name}:{crash.lineno}: {first_line:.300}"


class Recorder:
    """Appends results to a file, which stays valid when the run is killed."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" or not report.passed:
            retryable = getattr(report, "retryable", False)
            self._append(Report(report.nodeid, report.outcome, retryable, _skip_reason(report), _cause(report)))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self._append(Report(report.nodeid, report.outcome, missing=_skip_reason(report)))

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        # After -x or --maxfail some tests never ran. A successful retry must not make such a run look complete.
        if session.shouldfail and session.exitstatus == pytest.ExitCode.TESTS_FAILED:
            session.exitstatus = pytest.ExitCode.INTERRUPTED

    def _append(self, report: Report) -> None:
        with self._path.open("a") as file:
            file.write(json.dumps(asdict(report)) + "\n")
