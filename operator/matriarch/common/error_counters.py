"""Read the counts of errors and failed connections that the library matriarch_log keeps beside the Unix socket."""

from __future__ import annotations

import array
from dataclasses import dataclass
from pathlib import Path

from matriarch.common.exposition import Metrics

FILE_NAME = "matriarch_log.counters"
FAILURE_REASONS = ("authentication", "too_many_connections", "not_ready", "unknown_database", "other")
ERROR_CLASSES = ("08", "0A", "22", "23", "25", "28", "40", "42", "53", "54", "55", "57", "58", "P0", "XX")
"""The SQLSTATE classes that have a series of their own. Applications can raise any class, so the rest is `other`."""


@dataclass(frozen=True, slots=True)
class ErrorCounts:
    connection_failures: dict[str, int]
    errors: dict[str, int]

    def add_to(self, metrics: Metrics) -> None:
        for reason, count in self.connection_failures.items():
            metrics.add(
                "matriarch_connection_failures_total", "Rejected client connections.", count, {"reason": reason}
            )
        for name, count in self.errors.items():
            metrics.add("matriarch_query_errors_total", "Errors of clients, by SQLSTATE class.", count, {"class": name})


def read_error_counts(socket_directory: str) -> ErrorCounts | None:
    """Return None if PostgreSQL has not yet run with the library."""
    try:
        counters = array.array("Q", (Path(socket_directory) / FILE_NAME).read_bytes())
    except (OSError, ValueError):
        return None
    failures = counters[: len(FAILURE_REASONS)]
    by_class = counters[len(FAILURE_REASONS) :]
    if len(by_class) != 1 << 12:
        return None
    errors = {name: by_class[(ord(name[0]) - ord("0")) + ((ord(name[1]) - ord("0")) << 6)] for name in ERROR_CLASSES}
    errors["other"] = sum(by_class) - sum(errors.values())
    return ErrorCounts(dict(zip(FAILURE_REASONS, failures, strict=True)), errors)
