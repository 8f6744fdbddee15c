"""The generator, the record and the clock, on which every verdict of a history depends."""

from __future__ import annotations

import inspect
import json
import subprocess
import sys
import time

import pytest

from tests.histories.generate import all_kinds, generate, kind_of
from tests.histories.history import ENGINES, History
from tests.histories.play import events_of
from tests.histories.record import NO_DATABASE, Change, Record
from tests.support.clock import DAY, Clock

SLEEPER = """
import asyncio, json, os, sys, threading, time
for sleep in (time.sleep, threading.Event().wait, lambda seconds: asyncio.run(asyncio.sleep(seconds))):
    sleep(3600)
print(json.dumps(time.time() - os.stat(sys.argv[1]).st_mtime))
"""


@pytest.mark.parametrize("engine", ENGINES)
def test_seeds_cover_every_event_with_arguments_that_it_takes(engine):
    generated = {event for seed in range(1, 41) for event in generate(engine, seed, 100).events}
    assert set(map(kind_of, generated)) == all_kinds(engine)
    for name, *arguments in map(str.split, generated):
        inspect.signature(getattr(events_of(engine), name)).bind("world", *arguments)


def test_a_seed_and_its_printed_form_give_the_same_history():
    history = generate("sqlite", 7, 30)
    assert History.parse(str(history)) == history
    assert generate("sqlite", 7, 60).events[:30] == history.events


@pytest.mark.parametrize(
    ("first", "last", "expected"),
    [(5, 5, ""), (10.5, 10.5, "a"), (15, 15, "a"), (20.5, 20.5, "ab"), (22, 99, "b"), (15, 99, "ab")],
)
def test_during_a_commit_the_database_may_have_either_state(first, last, expected):
    record = Record()
    record.changes += [Change(10, 11, {"t": "a"}), Change(20, 21, {"t": "b"})]
    held = record.held(first, last)
    assert "".join(state["t"] for state in held if state) == expected
    assert (NO_DATABASE in held) == (first <= 11)


def test_jumps_end_waits_and_age_files(tmp_path):
    clock = Clock(tmp_path)
    clock.jump(100 * DAY)
    time.sleep(0.05)  # The kernel's file times lag by a tick.
    file = tmp_path / "written"
    file.touch()
    clock.jump(DAY)
    command = [sys.executable, "-c", SLEEPER, file]
    with subprocess.Popen(command, env=clock.environment, stdout=subprocess.PIPE) as sleeper:
        while not has_ended(sleeper) and clock.offset < 130 * DAY:
            clock.jump(1200)
        sleeper.kill()
        age = json.load(sleeper.stdout)
    assert DAY + 3 * 3600 <= age <= clock.offset - 100 * DAY + 600


def has_ended(process):
    try:
        return process.wait(0.1) is not None
    except subprocess.TimeoutExpired:
        return False
