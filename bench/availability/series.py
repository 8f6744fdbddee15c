"""Run a series of faults on one cluster. Each result is saved at once, and the cluster is repaired between runs."""

from __future__ import annotations

import datetime as dt
import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from bench.availability.faults import FAULTS
from bench.availability.records import Record, line, record

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from bench.availability.runs import Bench


class Recover(Protocol):
    """Repairs a cluster between runs. `healed` is whether it recovered automatically."""

    def __call__(self, *, healed: bool) -> None: ...


@dataclass(frozen=True, slots=True)
class Series:
    """Labels each record with `product`, `settings` and `revision`, and appends it to `found` and `file`."""

    bench: Bench
    recover: Recover
    product: str
    settings: str
    revision: str
    file: Path
    found: list[Record]

    def run(self, fault: str, *, place: str | None = None) -> None:
        """Run and record one fault, with the primary on the node `place` if given. Raises DevError on failure."""
        if FAULTS[fault].stalls and self.product == "matriarch":
            self.recover(healed=False)  # a new cluster, so that the run measures a first fence
        metrics = self.bench.run(FAULTS[fault], place=place)
        result = record(
            metrics,
            product=self.product,
            settings=self.settings,
            fault=fault,
            healed=self.bench.healed,
            read=self.bench.read,
            timed_out=self.bench.timed_out,
            at=dt.datetime.now(dt.UTC).isoformat(timespec="seconds"),
            revision=self.revision,
            load=os.getloadavg()[0],
        )
        self.found.append(result)
        self.file.parent.mkdir(parents=True, exist_ok=True)
        with self.file.open("a") as file:
            file.write(line(result))
        self.recover(healed=self.bench.healed)


def interleave(due: Mapping[str, int]) -> list[str]:
    """Interleave the due runs, so that background noise on the machine affects all faults equally."""
    order: list[str] = []
    for round_number in range(max(due.values(), default=0)):
        order += [fault for fault, count in due.items() if count > round_number]
    return order
