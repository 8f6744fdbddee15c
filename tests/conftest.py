"""Hypothesis profiles and pytest plugins for all tests."""

from __future__ import annotations

import ast
import contextlib
import gc
import os
import signal
from typing import TYPE_CHECKING

import pytest
from hypothesis import HealthCheck, settings

from dev.host import on_termination

if TYPE_CHECKING:
    from xdist.workermanage import WorkerController

# Test machines are shared and noisy, so a single slow example is not a failure.
settings.register_profile("matriarch", deadline=None, suppress_health_check=[HealthCheck.too_slow])
# dev/testing selects this profile, so that a new random example cannot fail an unrelated change.
settings.register_profile("fixed", settings.get_profile("matriarch"), derandomize=True, database=None, max_examples=30)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "matriarch"))

MAX_FAILURE_CHARACTERS = 12_000  # taken from the end of the report, which is the most useful part
WORKER_EXIT_SECONDS = 50.0  # less than STOP_GRACE_SECONDS in dev/testing/runner.py


class ImmediateFailureReporter:
    """Print each failure immediately, because a run that is killed prints no summary."""

    def __init__(self, terminal: pytest.TerminalReporter) -> None:
        self._terminal = terminal

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._terminal.ensure_newline()
            self._terminal.section(f"{report.nodeid} ({report.when})", sep="-")
            self._terminal.write_line(report.longreprtext[-MAX_FAILURE_CHARACTERS:])


class GracefulTermination:
    """Treat a plain `kill` like Ctrl-C, so that fixtures are torn down and their servers are not leaked.

    The signal also reaches xdist's workers, which own the fixtures. This plugin waits for them, because xdist would
    kill them after ten seconds.
    """

    def __init__(self) -> None:
        self._workers: list[WorkerController] = []
        self._ended = False
        self._listen()

    def _listen(self) -> None:
        on_termination(self._end)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._listen()  # the code under test may have replaced the handler

    def _end(self, _: int) -> None:
        self._ended = True
        if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:  # as in a shell's background job
            signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.raise_signal(signal.SIGINT)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodeready(self, node: WorkerController) -> None:
        self._workers.append(node)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self) -> None:
        for worker in self._workers if self._ended else ():
            with contextlib.suppress(EOFError, worker.channel.RemoteError, worker.channel.TimeoutError):
                worker.channel.waitclose(WORKER_EXIT_SECONDS)


@contextlib.contextmanager
def _garbage_collection_paused():
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the garbage collector from scanning the collected modules and tests, which live until the run ends."""
    with _garbage_collection_paused():
        result = yield
    gc.collect()
    gc.freeze()
    return result


@pytest.hookimpl(trylast=True)  # after the terminal reporter is registered
def pytest_configure(config: pytest.Config) -> None:
    # In Python 3.11.7, ast.parse raises SystemError if a finalizer formats a traceback meanwhile, because that parses
    # too (CPython issue 106905). pytest and Hypothesis also call it, so a helper for our own calls is not enough.
    ast.parse = _garbage_collection_paused()(ast.parse)
    config.pluginmanager.register(GracefulTermination(), "ended-by-a-signal")
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if isinstance(terminal, pytest.TerminalReporter):
        config.pluginmanager.register(ImmediateFailureReporter(terminal), "failures-at-once")


@pytest.fixture(autouse=True, scope="session")
def own_user_folders(tmp_path_factory: pytest.TempPathFactory) -> None:
    """The last results, keys and default stores of commands must not reach the user's home directory or a later run."""
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))
    os.environ["XDG_DATA_HOME"] = str(tmp_path_factory.mktemp("data"))
