"""Run a check before botocore repeats a request that creates an object.

botocore retries within one call, up to a read timeout later. By then, another writer may have taken the key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

EVENTS = ("request-created.s3.PutObject", "request-created.s3.CompleteMultipartUpload")

_check: ContextVar[Callable[[], None] | None] = ContextVar("check", default=None)


@contextmanager
def checked_by(check: Callable[[], None]) -> Iterator[None]:
    """Call `check` before each retry in this thread. Its exception ends the client's call."""
    token = _check.set(check)
    try:
        yield
    finally:
        _check.reset(token)


def on_request_created(request: Any, **_: object) -> None:
    check = _check.get()
    if check is not None and request.context["retries"]["attempt"] > 1:
        check()
