"""Logging for the agent and the pooler, whose event loops must not wait for the node's disk."""

from __future__ import annotations

import logging

from matriarch.agent.console import Console
from matriarch.common.logs import configure_logging

WAIT_MILLISECONDS = 20
"""How long a line waits for a full pipe, which PostgreSQL can fill for a moment. After a lost line, none waits."""


class ConsoleHandler(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self._console = Console("", wait_milliseconds=WAIT_MILLISECONDS)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            trace = logging.Formatter().formatException(record.exc_info) if record.exc_info else ""
            self._console.log(record.getMessage(), record.levelname.lower(), logger=record.name, trace=trace)
        except Exception:  # noqa: BLE001 - a bad format string must not fail the caller
            self.handleError(record)


def configure_console_logging() -> None:
    configure_logging(handler=ConsoleHandler())
