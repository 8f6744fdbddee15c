"""Run the production sample under load, and check that nothing grows without a bound.

    python -m bench.soak --minutes 90

Four clients write through the pooler. A backup starts every two minutes, and three are kept. Every ten minutes there is
a password rotation, a drill and a switchover. Four minutes try each step once, but growth is only meaningful for a
multiple of 30 minutes. `verdict.py` has the bounds. Memory is the sampled PSS, so a brief peak can be missed.

Samples and steps are appended to a file as they happen. The last line of stdout is one JSON object. The exit code is 1
if a step failed, an acknowledged write is missing, or a bound or a default memory request was exceeded. The cluster
stays up for inspection, with its backups suspended.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from bench.common.background import repeating
from bench.common.commandline import AbortCatcher, caller_path, positive
from bench.common.contenders import kubernetes, machine, revision
from bench.common.load import Load
from bench.soak import peaks
from bench.soak.probes import Probes, Values
from bench.soak.verdict import Sample, check_growth, check_requests, violations
from bench.soak.workload import Workload, deploy
from dev.host import PROJECT, DevError, say

SAMPLE_SECONDS = 17  # a prime, so that the samples cover every phase of a backup
CYCLE_MINUTES = 10


class Recorder:
    """Keep the samples and the failed steps, and append them to a file."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.started = time.monotonic()
        self.samples: list[Sample] = []
        self.failed_steps: list[dict[str, Any]] = []

    @property
    def minute(self) -> float:
        return round((time.monotonic() - self.started) / 60, 3)

    def sleep_until(self, minute: float) -> None:
        time.sleep(max(0, 60 * (minute - self.minute)))

    def append(self, record: dict[str, Any]) -> None:
        with self.file.open("a") as file:
            file.write(f"{json.dumps(record)}\n")

    def step(self, action: Callable[[], object]) -> None:
        record: dict[str, Any] = {"minute": self.minute, "step": action.__name__}
        try:
            action()
        except Exception as error:  # noqa: BLE001 - the run continues, and fails at its end
            record["error"] = repr(error)
            self.failed_steps.append(record)
        record["seconds"] = round(60 * (self.minute - record["minute"]), 1)
        self.append(record)
        say(json.dumps(record))

    def sample(self, probes: Sequence[Callable[[], Values]]) -> None:
        minute = self.minute
        values = {}
        errors = {}
        for probe in probes:
            try:
                values.update({name: round(value, 1) for name, value in probe().items()})
            except Exception as error:  # noqa: BLE001 - the verdict reports a series with too few samples
                errors[probe.__name__] = repr(error)
                say(f"cannot sample {probe.__name__}: {error!r}")
        self.samples.append(Sample(minute, values))
        self.append({"minute": minute, "values": values, "errors": errors})


def soak(workload: Workload, probes: Probes, recorder: Recorder, minutes: int, results: dict[str, Any]) -> None:
    """Run the load and the steps, and add the outcome of the writes to `results`, also after an interruption."""
    with Load(workload.pooled(), recorder.file.with_suffix(".writes"), interval=0.1, timeout=10) as load:
        flowing = load.flowing()

        def check_writes() -> None:
            load.stop()
            seen = load.figures(flowing)
            results["writes"] = {
                "acknowledged": seen.acknowledged,
                "lost": len(seen.lost),
                "failed": seen.failed,
                "unknown": seen.unknown,
                "longest_gap_s": round(seen.gap.seconds, 2),
            }
            if seen.lost:
                raise DevError(f"{len(seen.lost)} acknowledged writes are missing, such as {seen.lost[0]}")

        steps: list[Callable[[], object]] = [workload.rotate, workload.drill, workload.switch_over, load.flowing]
        recorder.started = time.monotonic()
        try:
            with (
                repeating(lambda: recorder.sample(probes.all), SAMPLE_SECONDS),
                repeating(probes.peaks.sample, peaks.INTERVAL_SECONDS),
            ):
                for cycle in range(0, minutes, CYCLE_MINUTES):
                    for minute, action in enumerate(steps, cycle):
                        if max(minute, recorder.minute) < minutes:
                            recorder.sleep_until(minute)
                            recorder.step(action)
                recorder.sleep_until(minutes)
        finally:
            recorder.step(check_writes)
            recorder.step(workload.suspend_backups)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=positive, default=90, help="length of the run after set-up (default: 90)")
    parser.add_argument("--name", default="soak", help="a local Kubernetes that runs nothing else (default: soak)")
    parser.add_argument(
        "--samples", type=caller_path, default=PROJECT / "build/soak.jsonl", help="default: build/soak.jsonl"
    )
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision(), "minutes": args.minutes}
    args.samples.parent.mkdir(parents=True, exist_ok=True)
    recorder = Recorder(args.samples)
    recorder.append(results)
    with AbortCatcher("soak") as ended:
        kube_cluster = kubernetes(args.name)
        if kube_cluster.nodes is None:
            raise DevError("The soak reads processes and logs on this machine, so it needs the local Kubernetes.")
        say("deploying the production sample")
        workload = deploy(kube_cluster)
        soak(workload, Probes(workload, kube_cluster.nodes), recorder, args.minutes, results)
    checks = check_growth(recorder.samples) | check_requests(recorder.samples)
    results |= {
        "measured_and_allowed": {n: [round(c.measured, 1), round(c.allowed, 1)] for n, c in checks.items() if c},
        "violations": violations(checks),
        "failed_steps": recorder.failed_steps,
        **ended.why,
    }
    recorder.append(results)
    print(json.dumps(results))
    return ended.code or int(bool(results["violations"] or recorder.failed_steps))


if __name__ == "__main__":
    sys.exit(main())
