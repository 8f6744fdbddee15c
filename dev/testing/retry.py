"""Decide which failed tests get a second attempt.

A race that loses an acknowledged write may show once in a hundred runs, so a retry must never hide a failed check.
The rule therefore lists the few errors that say nothing about data, and treats every other failure as final.
"""

from __future__ import annotations

import subprocess

from dev.clients.kubectl import KubectlError
from dev.clients.product import NotReadyError

MAX_RETRIED_TESTS = 5
"""More failures than this in one stage are not caused by a busy machine."""

# Of all waits only that for a ready cluster is listed. Others may be checks of data, such as a wait for rows to arrive.
_SETUP_ERRORS = (NotReadyError, KubectlError, subprocess.TimeoutExpired, TimeoutError, ConnectionError)


def is_retryable(phase: str, error: BaseException) -> bool:
    """Return whether an error in this pytest phase (setup, call or teardown) allows a second attempt."""
    if phase == "setup":
        allowed = isinstance(error, _SETUP_ERRORS)
    else:
        # Teardown is never retried, because fixtures such as `protocol_check` check the failover protocol there.
        allowed = phase == "call" and isinstance(error, NotReadyError)
    # A timeout in a `finally` block replaces the failure that led there, so that failure must be retryable too.
    return allowed and (error.__context__ is None or is_retryable(phase, error.__context__))
