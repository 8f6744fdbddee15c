"""Test that store calls are retried until a permanent error, the time limit or a stop request."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository.stores.base import ObjectExists
from matriarch.repository.stores.remote import with_retries


class RecordingStopFlag(StopFlag):
    """A stop flag that records pauses instead of sleeping."""

    def __init__(self) -> None:
        super().__init__()
        self.pauses: list[float] = []

    def sleep(self, seconds: float) -> None:
        self.check()
        self.pauses.append(seconds)


def explain(error: Exception) -> MatriarchError:
    if isinstance(error, PermissionError):
        return Refused("no", reason=Reason.CREDENTIALS_REFUSED)
    return Unavailable("away", reason=Reason.STORE_UNAVAILABLE)


def failing(*errors: Exception) -> Callable[[], str]:
    remaining = list(errors)

    def once() -> str:
        if remaining:
            raise remaining.pop(0)
        return "done"

    return once


def test_backoff_doubles_up_to_a_limit() -> None:
    stop = RecordingStopFlag()
    found = with_retries(failing(*[OSError()] * 7), explain, settled=(ObjectExists,), limit=99, stop=stop)
    assert (found, stop.pauses) == ("done", [0.5, 1, 2, 4, 8, 10, 10])


@pytest.mark.parametrize(
    ("error", "limit", "expected"),
    [
        (OSError(), 0, Unavailable),
        (PermissionError(), 99, Refused),
        (ObjectExists("k"), 99, ObjectExists),
    ],
)
def test_no_retry_after_time_limit_or_permanent_error(
    error: Exception, limit: float, expected: type[Exception]
) -> None:
    stop = RecordingStopFlag()
    with pytest.raises(expected):
        with_retries(failing(error), explain, settled=(ObjectExists,), limit=limit, stop=stop)
    assert stop.pauses == []


def test_stop_request_cancels_retries() -> None:
    stop = RecordingStopFlag()
    stop.set()
    with pytest.raises(Unavailable) as error:
        with_retries(failing(OSError()), explain, settled=(), limit=99, stop=stop)
    assert error.value.reason == Reason.CANCELLED
