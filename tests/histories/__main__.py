"""Search for histories that break a law of recovery, or replay one. See README.md."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

from dev.host import PROJECT, on_termination
from tests.compat import release
from tests.histories.generate import all_kinds, generate, kind_of
from tests.histories.history import ENGINES, History
from tests.histories.play import Result, play, shrink

RELEASES = {known.name: known for known in vars(release).values() if isinstance(known, release.Release)}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.histories", description=__doc__)
    chosen = parser.add_mutually_exclusive_group(required=True)
    chosen.add_argument("--engine", choices=ENGINES)
    chosen.add_argument("--replay", type=History.parse, nargs="+", metavar="HISTORY", help="as a violation prints it")
    parser.add_argument("--seeds", default="1", metavar="FIRST[-LAST]")
    parser.add_argument("--steps", type=int, default=50, help="for each seed")
    parser.add_argument("--release", choices=RELEASES, help="run that release instead of the present sources")
    parser.add_argument("--keep-going", action="store_true", help="continue a history after a violation")
    parser.add_argument("--shrink", action="store_true", help="shorten each replay, which plays it many times")
    parser.add_argument("--jobs", type=int, default=1, help="histories to play side by side")
    parser.add_argument("--logs", type=Path, default=PROJECT / "build" / "histories")
    return parser.parse_args()


def search(name: str, history: History, options: argparse.Namespace, checkout: release.Checkout) -> Result:
    """Play one history, and print the first violation of each kind."""
    result = play(history, checkout, lambda _: not options.keep_going)
    log = options.logs / f"{history.engine}-{name.replace(' ', '-')}.log"
    log.write_text(result.log)
    lines = [f"{name}: {len(result.history.events)} steps, {result.days:.0f} days, {result.seconds:.0f} s; see {log}"]
    first = {(violation.law, violation.kind): violation for violation in reversed(result.violations)}
    for violation in sorted(first.values(), key=lambda violation: violation.step):
        replay = result.replay_of(violation)
        if options.shrink:
            replay = shrink(replay, violation, checkout)
        lines += [f"  step {violation.step}: {violation}", f"    --replay '{replay}'"]
    print("\n".join(lines), flush=True)
    return result


def summarize(results: list[Result], engine: str | None) -> None:
    steps = sum(len(result.history.events) for result in results)
    seconds = sum(result.seconds for result in results) / max(steps, 1)
    cpu_seconds = sum(result.cpu_seconds for result in results) / max(steps, 1)
    periods = max(result.days / result.history.retention_days for result in results)
    print(f"\n{steps} steps. One took {seconds:.1f} s, and {cpu_seconds:.1f} s of CPU.")
    print(f"The longest history passed {periods:.1f} retention periods.")
    kinds = Counter((violation.law.value, violation.kind) for result in results for violation in result.violations)
    for (law, kind), count in sorted(kinds.items()):
        print(f"{count:5}  law {law}, {kind}")
    if engine is not None:
        covered = Counter(kind_of(event) for result in results for event in result.history.events)
        print("Covered:", ", ".join(f"{kind} ({count})" for kind, count in sorted(covered.items())))
        print("Not covered:", ", ".join(sorted(all_kinds(engine) - covered.keys())) or "nothing")


def main() -> int:
    options = parse_options()
    on_termination(sys.exit)  # so that the servers are stopped
    options.logs.mkdir(parents=True, exist_ok=True)
    if options.replay:
        histories = {f"replay {number}": history for number, history in enumerate(options.replay, 1)}
    else:
        first, _, last = options.seeds.partition("-")
        seeds = range(int(first), int(last or first) + 1)
        histories = {f"seed {seed}": generate(options.engine, seed, options.steps) for seed in seeds}
    with tempfile.TemporaryDirectory() as sources, ProcessPoolExecutor(options.jobs) as pool:
        checkout = release.Checkout(RELEASES[options.release].check_out(Path(sources)) if options.release else PROJECT)
        each = pool.map if options.jobs > 1 else map
        results = list(each(partial(search, options=options, checkout=checkout), histories, histories.values()))
    summarize(results, options.engine)
    return int(any(result.violations for result in results))


if __name__ == "__main__":
    sys.exit(main())
