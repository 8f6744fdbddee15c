"""The demo's output shows failures, and uses escape codes only on a terminal."""

from __future__ import annotations

import io
import threading
import time

import pytest

from dev.clients.kubectl import wait
from dev.demo import display
from dev.demo.display import Display
from dev.host import run_parallel, say


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_log_gets_plain_lines_with_times_and_results() -> None:
    out = io.StringIO()
    shown = Display(2, out)
    with shown.step("First") as step:
        step.result = "what came out\nand more of it"
    with shown.step("Second"):
        pass
    shown.summary()
    text = out.getvalue()
    assert "\x1b" not in text
    assert "\r" not in text
    assert "[ 1/2] First ..." in text
    assert "        and more of it" in text
    assert "what came out" in text.split("Second ...")[1]


def test_failed_step_is_shown_and_its_error_propagates() -> None:
    out = io.StringIO()
    shown = Display(1, out)

    def failing_step() -> None:
        with shown.step("Broken") as step:
            step.result = "not to be shown"
            raise RuntimeError

    with pytest.raises(RuntimeError):
        failing_step()
    assert "failed" in out.getvalue()
    assert "not to be shown" not in out.getvalue()
    assert shown.finished == []


def test_long_step_prints_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(display, "FIRST_PROGRESS_DELAY", 0.01)
    monkeypatch.setattr(display, "PROGRESS_INTERVAL", 0.01)
    out = io.StringIO()
    with Display(1, out).step("Long") as step:
        step.note = "2 of 3 ready"
        for _ in range(500):
            if "2 of 3 ready" in out.getvalue():
                break
            time.sleep(0.01)
    assert "2 of 3 ready" in out.getvalue()


@pytest.mark.parametrize(("no_color", "coloured"), [("", True), ("1", False)])
def test_colour_is_used_only_on_a_terminal_without_no_color(
    monkeypatch: pytest.MonkeyPatch, no_color: str, coloured: bool
) -> None:
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setenv("TERM", "xterm")
    assert ("\x1b[" in Display(1, Terminal()).paint("ok", "32")) is coloured
    assert "\x1b[" not in Display(1, io.StringIO()).paint("ok", "32")


def test_progress_names_only_the_work_under_way() -> None:
    notes = []
    both_started = threading.Barrier(2, timeout=10)

    def short() -> None:
        say("fetching")
        both_started.wait()
        notes.append(step.note)

    def long() -> None:
        say("building")
        both_started.wait()
        notes.append(wait("the short step's end", lambda: "fetching" not in step.note and step.note, timeout=10))

    with Display(1, io.StringIO()).step("Both") as step:
        say("preparing")
        run_parallel(short, long)
        notes.append(step.note)
    assert [sorted(note.split("; ")) for note in notes] == [["building", "fetching"], ["building"], [""]]
