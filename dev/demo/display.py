"""The demo's output: each step with its duration, progress for slow steps, and a final summary.

On a terminal, a running step updates one line in place. In a log or a pipe it prints a line every few seconds. Colour
is used only on a terminal, and only without NO_COLOR.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TextIO

from dev.host import listen

FIRST_PROGRESS_DELAY = 2.0  # seconds before the first progress line
PROGRESS_INTERVAL = 5.0  # seconds between progress lines without a terminal
SPINNER = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"
SPINNER_INTERVAL = 0.1

CLEAR_LINE = "\r\x1b[2K"
BOLD = "1"
DIM = "2"
GREEN = "32"
BOLD_RED = "31;1"


@dataclass(frozen=True, slots=True)
class Finished:
    """A line of the summary."""

    title: str
    seconds: float
    result: str


class Step:
    """A running step. Set `note` to its current activity and `result` to its outcome."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.note = ""
        self.result = ""

    def tick(self, _waited: float) -> None:
        """A no-op progress callback for waits. The display shows progress by itself."""


class Display:
    """Prints to one stream; one step at a time."""

    def __init__(self, total: int, stream: TextIO | None = None) -> None:
        self._stream = stream or sys.stdout
        self._total = total
        self.live = self._stream.isatty() and os.environ.get("TERM") != "dumb"
        self._colour = self.live and not os.environ.get("NO_COLOR")
        self.finished: list[Finished] = []
        self._started = time.monotonic()

    @property
    def seconds(self) -> float:
        """The time since the display was created."""
        return time.monotonic() - self._started

    def paint(self, text: str, code: str) -> str:
        """Apply an ANSI style to `text`, if colour is enabled."""
        return f"\x1b[{code}m{text}\x1b[0m" if self._colour else text

    def say(self, text: str = "") -> None:
        """Print a line."""
        print(text, file=self._stream, flush=True)

    @contextmanager
    def step(self, title: str) -> Iterator[Step]:
        """Show a step while the block runs. An exception marks it as failed and propagates."""
        step = Step(title)
        started = time.monotonic()
        number = f"[{len(self.finished) + 1:>2}/{self._total}]"
        if not self.live:
            self.say(f"{number} {title} ...")
        done = threading.Event()
        progress = threading.Thread(target=self._show_progress, args=(step, number, started, done), daemon=True)
        progress.start()
        failed = True
        listen(lambda text: setattr(step, "note", text))
        try:
            yield step
            failed = False
        finally:
            listen(None)
            done.set()
            progress.join()
            seconds = time.monotonic() - started
            mark = self.paint("failed", BOLD_RED) if failed else self.paint("ok", GREEN)
            start = CLEAR_LINE if self.live else ""
            self.say(f"{start}{number} {title:<58} {mark} {seconds:6.1f} s")
            if step.result and not failed:
                for line in step.result.splitlines():
                    self.say(f"        {line}")
            if not failed:
                self.finished.append(Finished(title, seconds, step.result.splitlines()[0] if step.result else ""))

    def _show_progress(self, step: Step, number: str, started: float, done: threading.Event) -> None:
        frame = 0
        while not done.wait(self._delay_before(frame)):
            seconds = time.monotonic() - started
            note = f": {step.note}" if step.note else ""
            if self.live:
                line = f"{number} {SPINNER[frame % len(SPINNER)]} {step.title}{note}"[:100]
                elapsed = self.paint(f"{seconds:.0f} s", DIM)
                self._stream.write(f"{CLEAR_LINE}{line} {elapsed}")
                self._stream.flush()
            else:
                self.say(f"        {seconds:5.0f} s{note or ': at work'}")
            frame += 1

    def _delay_before(self, frame: int) -> float:
        if self.live:
            return SPINNER_INTERVAL
        return FIRST_PROGRESS_DELAY if frame == 0 else PROGRESS_INTERVAL

    def summary(self) -> None:
        """Print all steps with their durations and results."""
        self.say()
        width = max(len(f.title) for f in self.finished)
        for finished in self.finished:
            self.say(f"  {finished.title:<{width}}  {finished.seconds:6.1f} s  {finished.result}")
        self.say(f"  {self.paint('all together', BOLD):<{width}}  {self.seconds:6.1f} s")
