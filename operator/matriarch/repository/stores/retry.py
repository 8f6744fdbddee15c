"""Retry store calls with exponential backoff."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from matriarch.common.backoff import backoffs
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Unavailable

T = TypeVar("T")

_FIRST, _LONGEST = 0.5, 10.0  # seconds between attempts


def with_retries(
    once: Callable[[], T],
    explain: Callable[[Exception], MatriarchError],
    *,
    settled: tuple[type[Exception], ...],
    limit: float,
    stop: StopFlag,
) -> T:
    """Call `once` until it succeeds, and return its result.

    `settled` errors are raised unchanged. `explain` converts all others: Unavailable is retried for up to `limit`
    seconds, and the rest are raised immediately. `stop` interrupts the wait.
    """
    began, pauses = time.monotonic(), backoffs(_FIRST, _LONGEST)
    while True:
        try:
            return once()
        except settled:
            raise
        except Exception as error:
            explained, pause = explain(error), next(pauses)
            if not isinstance(explained, Unavailable) or time.monotonic() - began + pause > limit:
                raise explained from error
        stop.sleep(pause)
