"""A running history: its machine, the record of the truth, and what the laws may demand by now."""

from __future__ import annotations

import contextlib
import enum
import json
import math
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from tests.histories.databases import TABLE
from tests.histories.machine import Machine
from tests.histories.record import Change, Record
from tests.histories.statements import Statement
from tests.support.project import reason_of

ROUND = 50  # seconds; longer than the default interval of either engine


class Law(enum.IntEnum):
    COMMANDS_WORK = 0  # not a law of the model: without damage, an ordinary command succeeds
    STATED_IS_RESTORABLE = 1
    ONE_CHOICE = 2
    WINDOW_STAYS = 3
    KNOWN_DAMAGE_COUNTS = 4
    PROTECTION_REPAIRS_ITSELF = 5
    LOOKING_IS_HARMLESS = 6


@dataclass(frozen=True, slots=True)
class Violation:
    law: Law
    kind: str  # has no times or names, so that equal faults can be counted
    detail: str
    step: int

    def __str__(self) -> str:
        return f"law {self.law.value}, {self.kind}: {self.detail}"


class DatabaseLost(Exception):  # noqa: N818 - a violation has been reported; this only ends the history
    pass


@dataclass(slots=True)
class Damage:
    """Damage to the stores. The product cannot know of changed bytes until something reads them."""

    injected: int = 0
    unmet: int = 0  # at most this many objects are damaged without the product's knowledge
    stored_at: float = math.inf  # when the object that was damaged last had been written
    is_newly_met: bool = False  # Law 4 is due.
    is_unrepaired: bool = False
    must_be_reported: bool = False

    def add(self) -> None:
        self.injected += 1
        self.unmet += 1
        self.is_unrepaired = True

    def meet(self, count: int = 1) -> None:
        self.unmet -= count
        self.is_newly_met = self.is_unrepaired = self.must_be_reported = True


class World:
    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.record = Record()
        self.damage = Damage()
        self.random = random.Random(0)  # The list of events alone replays a history.
        self.step = 0
        self.violations: list[Violation] = []
        self.statement = Statement()  # as last read
        self.marks: list[float] = []  # times next to commits, where a wrong restore shows
        self.suspects: list[float] = []  # times that the next check tries, if they are stated
        self.tried_starts: set[float] = set()
        self.implied: dict[str, float] = {}  # by its cause, a time that is promised without being printed
        self.window_since = -math.inf  # Earlier times may be lost, by damage or at the user's request.
        self.is_disturbed = True  # Law 5 is due.
        self._serial = 0

    def now(self) -> float:
        return self.machine.clock.now()

    def report(self, law: Law, kind: str, detail: str = "") -> None:
        self.violations.append(Violation(law, kind, " ".join(detail.split())[:900], self.step))
        self.machine.log(f"VIOLATION of {self.violations[-1]}")

    def next_serial(self) -> int:
        self._serial += 1
        return self._serial

    def mark(self) -> float:
        time.sleep(0.01)
        self.marks.append(round(self.now(), 3))
        time.sleep(0.01)
        return self.marks[-1]

    @contextlib.contextmanager
    def changing(self) -> Iterator[None]:
        """Record the block's one commit."""
        self.mark()
        earliest = self.now()
        yield
        self.record.changes.append(Change(earliest, self.now(), self.machine.database.state()))
        self.mark()

    def write(self) -> float:
        """Give the database a state that it never had, and return a time after the commit."""
        serial = self.next_serial()
        with self.changing():
            self.machine.database.sql(
                f"BEGIN; INSERT INTO {TABLE} (id, note) VALUES ({serial}, '{'x' * (serial * 379 % 3000)}');"
                f"UPDATE app_items SET note = 'changed by {serial}' WHERE id % 17 = {serial % 17};"
                f"DELETE FROM {TABLE} WHERE id = {serial - 40}; COMMIT;"
            )
        return self.marks[-1]

    def run(self, *arguments: object, as_json: bool = True) -> Any:
        """Run a command that only damage may stop. Return its result, or None if it failed."""
        result = self.machine.project.attempt(*arguments, *(("-o", "json") if as_json else ()))
        if result.returncode == 0:
            return json.loads(result.stdout) if as_json else result.stdout
        if not self.damage.injected or "Traceback" in result.stderr:
            kind = f"{arguments[0]} fails with {reason_of(result.stderr) or result.returncode}"
            self.report(Law.COMMANDS_WORK, kind, result.stderr + result.stdout)
        return None
