"""Turn PgBouncer's output into this process's log records, because PgBouncer cannot write JSON."""

from __future__ import annotations

import contextlib
import logging
import os
import re
import threading
from collections.abc import Iterator

log = logging.getLogger("pgbouncer")

_LINE = re.compile(r"\S+ \S+ \S+ \[\d+\] ([A-Z]+) (.*)")
_LEVELS = {
    "FATAL": logging.CRITICAL,
    "ERROR": logging.ERROR,
    "WARNING": logging.WARNING,
    "DEBUG": logging.DEBUG,
    "NOISE": logging.DEBUG,
}


def parse_line(line: str) -> tuple[int, str]:
    """Return the level and the message."""
    match = _LINE.match(line)
    return (_LEVELS.get(match[1], logging.INFO), match[2]) if match else (logging.INFO, line.rstrip())


@contextlib.contextmanager
def logged_output() -> Iterator[int]:
    """Yield a descriptor for PgBouncer's stderr. If this process falls behind, PgBouncer drops lines."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    thread = threading.Thread(target=_relay, args=(reader,), daemon=True)
    thread.start()
    try:
        yield writer
    finally:
        os.close(writer)
        thread.join(1.0)  # The last lines explain an exit.


def _relay(descriptor: int) -> None:
    with open(descriptor, encoding="utf-8", errors="replace") as lines:
        for line in lines:
            level, message = parse_line(line)
            log.log(level, "%s", message)
