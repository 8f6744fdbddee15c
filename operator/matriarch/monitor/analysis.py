"""Make reports, inspections and forecasts in a short-lived child process.

An analysis imports and reads much more than sampling does, and only the end of a process returns all of that memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import os
import signal
import sys
import time
from typing import Any, cast, get_args

import msgspec

from matriarch.common.cache import Cached
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.insights.history import HistoryStore
from matriarch.monitor.engine import open_engine
from matriarch.monitor.settings import Settings
from matriarch.reports.activity import QUERY_RANGES
from matriarch.reports.insights import Topic

TOPICS: tuple[str, ...] = get_args(Topic)
QUERY_LISTS = {f"queries-{name}": seconds for name, seconds in QUERY_RANGES.items()}
SUBJECTS = ("report", "forecast", *TOPICS, *QUERY_LISTS)
MAX_AGE = 10.0  # seconds
TIMEOUT = 60  # seconds


class Analyses:
    """Runs one child at a time, and caches its result."""

    def __init__(self, settings: Settings) -> None:
        self._command = [sys.executable, "-m", "matriarch.monitor", *settings.arguments, "--analyze"]
        self._running = asyncio.Lock()
        self._results = {
            topic: Cached(functools.partial(self.run, topic), MAX_AGE) for topic in ("report", *TOPICS, *QUERY_LISTS)
        }

    async def document(self, subject: str) -> Any:
        """Return the report or a query list, with query text, or an inspection. Raises Refused or Unavailable."""
        return read_outcome(await self._results[subject].get())

    async def run(self, subject: str) -> bytes:
        """Return a new outcome, for `read_outcome`."""
        async with self._running:
            child = await asyncio.create_subprocess_exec(*self._command, subject, stdout=asyncio.subprocess.PIPE)
            try:
                output, _ = await asyncio.wait_for(child.communicate(), TIMEOUT)
            except TimeoutError:
                return _failure(Unavailable(f"The analysis took more than {TIMEOUT} s.", reason="Timeout"))
            finally:
                with contextlib.suppress(ProcessLookupError):
                    child.kill()
        if child.returncode:
            message = f"The analysis ended with status {child.returncode}. See the Pod's log for the cause."
            return _failure(Unavailable(message, reason="AnalysisFailed"))
        return output


def read_outcome(output: bytes) -> Any:
    """Return the child's document, or raise its error."""
    outcome = json.loads(output)
    if "document" not in outcome:
        raise (Refused if outcome["refused"] else Unavailable)(outcome["message"], reason=outcome["reason"])
    return outcome["document"]


def run_analysis(settings: Settings, subject: str) -> None:
    """Do the child's work: write the outcome to standard output."""
    signal.alarm(TIMEOUT + 1)  # in case the monitor is killed meanwhile
    try:
        output = json.dumps({"document": msgspec.to_builtins(_analyze(settings, subject))}).encode()
    except MatriarchError as error:
        output = _failure(error)
    except OSError as error:
        output = _failure(Unavailable(f"The database cannot be read: {error}."))
    sys.stdout.buffer.write(output)


def _analyze(settings: Settings, subject: str) -> object:
    if subject == "forecast":
        os.environ["OPENBLAS_NUM_THREADS"] = "1"  # Otherwise numpy starts a thread for every CPU of the node.
        from matriarch.insights.forecast.report import build_forecasts

        return build_forecasts(HistoryStore(settings.history_path), settings.config.instance, time.time())
    engine = open_engine(settings)
    source = engine.source
    with engine.analyzing():
        if subject in QUERY_LISTS:
            return asyncio.run(source.queries(QUERY_LISTS[subject]))
        return asyncio.run(source.report() if subject == "report" else source.inspect(cast(Topic, subject)))


def _failure(error: MatriarchError) -> bytes:
    reason = getattr(error, "reason", "Unavailable")
    return json.dumps({"refused": isinstance(error, Refused), "reason": reason, "message": str(error)}).encode()
