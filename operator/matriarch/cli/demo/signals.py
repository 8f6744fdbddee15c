"""Turn the first stop signal into KeyboardInterrupt, at a point where the demo can clean up."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator

_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def interrupt_once() -> None:
    for number in _STOP_SIGNALS:
        signal.signal(number, _interrupt)


def ignore() -> None:
    for number in _STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


@contextlib.contextmanager
def deferred() -> Iterator[None]:
    """Delay stop signals until the block has created a resource and registered its clean-up.

    This replaces the handlers, because a child process would inherit a signal mask.
    """
    received: list[int] = []
    handlers = {number: signal.signal(number, lambda caught, _: received.append(caught)) for number in _STOP_SIGNALS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])


def _interrupt(*_: object) -> None:
    ignore()  # A second signal must not stop the clean-up.
    raise KeyboardInterrupt
