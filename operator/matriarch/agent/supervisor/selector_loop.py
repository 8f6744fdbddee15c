"""The plain selector loop on which the supervisor and the heartbeat process run.

They do not use asyncio, because they must stay small, start fast and wake at precise times.
"""

from __future__ import annotations

import contextlib
import selectors
import signal
import socket
from collections.abc import Callable, Iterable

from matriarch.agent.clock import SECOND, boottime

MAX_WAIT = SECOND // 5
"""The longest wait before the boot-time clock is read again. The selector's own clock stops during a suspend."""


def poll_once(selector: selectors.BaseSelector, wake_at: int | None, *, longest: int = MAX_WAIT) -> None:
    """Wait until a descriptor is ready or the boot-time clock reaches `wake_at`, and run the ready handlers.

    The data of each registration is its handler, which is called without arguments. If `wake_at` is None, there is no
    timeout.
    """
    timeout = None if wake_at is None else max(0, min(wake_at - boottime(), longest)) / SECOND
    for key, _ in selector.select(timeout):
        now_registered = selector.get_map().get(key.fd)
        if now_registered is None or now_registered.fileobj is not key.fileobj:
            continue  # an earlier handler in this iteration closed it
        handler: Callable[[], None] = now_registered.data
        handler()


def on_signals(selector: selectors.BaseSelector, handlers: Iterable[tuple[signal.Signals, Callable[[], None]]]) -> None:
    """Run signal handlers from the selector loop, so that they never interrupt another handler."""
    table = dict(handlers)
    pending: set[int] = set()
    reader, writer = socket.socketpair()
    reader.settimeout(0)
    writer.settimeout(0)
    signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
    for number in table:
        signal.signal(number, lambda number, _frame: pending.add(number))

    def deliver() -> None:
        with contextlib.suppress(BlockingIOError):
            reader.recv(4096)  # only a wake-up; the signals are in `pending`, where a flood cannot lose any
        for number in sorted(pending):
            pending.discard(number)
            table[signal.Signals(number)]()

    selector.register(reader, selectors.EVENT_READ, deliver)
    _KEPT.append(writer)


_KEPT: list[socket.socket] = []  # the wakeup descriptor must outlive every signal
