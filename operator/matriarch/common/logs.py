"""Write logs as one JSON object per line, for both people and log collectors."""

from __future__ import annotations

import logging
import os
import sys
import threading
from typing import TextIO

from matriarch.common.log_lines import format_line


class JsonLines(logging.Formatter):
    """Formats a record as time, level, logger and message, with any traceback in a separate field."""

    def format(self, record: logging.LogRecord) -> str:
        trace = self.formatException(record.exc_info) if record.exc_info else ""
        return format_line(record.created, record.levelname.lower(), record.name, record.getMessage(), trace)


def configure_logging(*, stream: TextIO | None = None, handler: logging.Handler | None = None) -> None:
    """Send all logs, warnings and uncaught exceptions to `handler` or `stream`, by default to standard output.

    MATRIARCH_LOG_LEVEL sets the level. Kopf and other libraries are limited to warnings and errors.
    """
    handler = handler or logging.StreamHandler(stream or sys.stdout)
    handler.setFormatter(JsonLines())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(logging.getLevelNamesMapping().get(os.environ.get("MATRIARCH_LOG_LEVEL", "").upper(), logging.INFO))
    for noisy in ("kopf", "asyncio", "aiohttp"):
        logging.getLogger(noisy).setLevel(logging.WARNING)
    # This logger warns that Kopf does not handle signals.
    logging.getLogger("kopf._core.reactor.running").setLevel(logging.ERROR)
    logging.captureWarnings(capture=True)
    sys.excepthook = lambda _, error, __: root.critical("uncaught exception", exc_info=error)
    threading.excepthook = lambda failure: root.error("uncaught exception in a thread", exc_info=failure.exc_value)
