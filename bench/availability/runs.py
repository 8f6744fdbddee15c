"""One run of the failover bench: load that flows, a fault at the primary, and a look for every acknowledged write."""

from __future__ import annotations

import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from bench.availability.faults import Fault, Nodes, Victim, struck
from bench.availability.placement import place_primary
from bench.common.client import INTERVAL
from bench.common.load import Load
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Callable

    from bench.common.contender import Contender
    from bench.common.write_gaps import Figures
    from dev.clients.product import Database

LIMIT = 120.0
"""Seconds after which a fault that is still there is healed although writes have not come back."""
WHOLE = 300.0
"""Seconds for the cluster to be whole again without a hand."""
SETTLE = 3.0
"""Seconds before a status is believed: right after a fault it may still speak of the time before."""


@dataclass(slots=True)
class Bench:
    """Runs faults against one cluster, one after the other. `through` is how its clients reach it, if not as usual.
    `idle`: seconds that they write nothing before each fault; they go on right after it. `slower`: by how many times
    less often they write. `whole_within`: seconds after writes came back."""

    cluster: Contender
    nodes: Nodes | None
    logs: Path
    quiet: bool = False
    through: Callable[[], Database] | None = None
    idle: float = 0.0
    slower: int = 1
    whole_within: float = WHOLE
    results: dict[str, list[Figures]] = field(default_factory=dict)
    healed: bool = True
    read: bool = True

    def run(self, fault: Fault, *, place: str | None = None) -> Figures:
        """One fault on the present primary, or on the primary after it was moved to the node `place`.

        Afterwards `healed` says whether the cluster was whole again without a hand; where it was not, `read` says
        whether it could be asked at least which writes it has.
        """
        self.prepare(place)
        primary = self.cluster.primary
        victim = Victim(self.cluster, primary, self.nodes, self.through)
        where = "the clients' pooler" if fault.needs_pooler else f"{primary} on {victim.node}"
        log = self.logs / f"{fault.name}-{len(self.results.get(fault.name, []))}.log"
        with Load((self.through or self.cluster.database)(), log, interval=INTERVAL * self.slower) as load:
            load.flowing(more=400 // self.slower)
            if self.idle:
                load.rest()
                time.sleep(self.idle)
            with struck(fault, victim) as blow:
                if self.idle:
                    load.go_on()
                    blow = time.monotonic_ns()  # noqa: PLW2901 - nobody waited before
                self._flows(load, LIMIT)
            self.healed = self._flows(load, LIMIT) and self._whole(fault.settle)
            load.stop()
            seen = self._seen(load, blow)
        self.results.setdefault(fault.name, []).append(seen)
        self.say(f"{fault.name} at {where}: {_sentence(seen)}")
        return seen

    def prepare(self, place: str | None) -> None:
        """Until the cluster is whole, with its primary on the node `place` if that is given. Raises DevError."""
        self.cluster.wait_ready(timeout=self.whole_within)
        if place:
            place_primary(self.cluster, place)

    def _flows(self, load: Load, timeout: float) -> bool:
        try:
            load.flowing(more=200 // self.slower, timeout=timeout)
        except DevError as e:
            self.say(f"writes did not come back within {timeout:.0f} s: {e}")
            return False
        return True

    def _seen(self, load: Load, blow: int) -> Figures:
        self.read = True
        try:
            return load.figures(blow, rested=bool(self.idle))
        except DevError as e:
            self.say(str(e))  # it looked whole, and nobody gets in to count
            self.read = self.healed = False
            return load.times(blow, rested=bool(self.idle))

    def _whole(self, settle: float) -> bool:
        time.sleep(max(SETTLE, settle))
        try:
            self.cluster.wait_ready(timeout=self.whole_within)
        except DevError as e:
            self.say(f"the cluster is not whole again: {e}")
            return False
        return True

    def say(self, text: str) -> None:
        if not self.quiet:
            print(text, file=sys.stderr, flush=True)


def _sentence(seen: Figures) -> str:
    gap = f"{seen.gap.seconds:.2f} s without a write" + (", and they never came back" if seen.gap.open_end else "")
    counts = f"{seen.acknowledged:,} acknowledged, {seen.unknown} unknown, {len(seen.lost)} lost"
    return f"{gap} (slowest client {seen.slowest_client:.2f} s; before the fault {seen.gap_before:.2f} s); {counts}"
