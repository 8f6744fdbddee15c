"""Run clients under injected faults, and check the recorded histories.

    python -m bench.history --seed 7 --hours 4        random faults, alone and in pairs; resumes an earlier run
    python -m bench.history --fault node-cut          each named fault alone, once (may be given several times)
    python -m bench.history --mutant no-cut           patch a bug into the agents, and expect lost writes
    python -m bench.history --report                  print the results so far

The same seed gives the same fault schedule. Each piece (a history with a few rounds of faults) appends its result to
the state file. After an interruption, the next run removes leftover faults and continues with the next piece. All
evidence of a failed piece is kept. The run uses its own DatabaseCluster on kubebox, and starts kubebox if necessary.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from bench.common.commandline import AbortCatcher, caller_path, positive
from bench.history import directed, schedule
from bench.history.faults import FAULTS
from bench.history.piece import Piece, PieceResult, log_progress
from bench.history.report import summary, table
from bench.history.testbed import ClusterUnderTest
from dev.host import PROJECT, DevError

INITIAL_ESTIMATE_SECONDS = 240.0  # seconds that a piece takes, until one was measured


def _faults_help() -> str:
    lines = ["faults:"]
    for fault in FAULTS.values():
        note = "" if fault.by_default else " (only with --with)"
        lines.append(f"  {fault.name:<20} {fault.about}{note}")
    return "\n".join(lines)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m bench.history",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog=_faults_help(),
    )
    parser.add_argument("--seed", type=int, help="seed of the fault schedule (default: random, and printed)")
    parser.add_argument("--hours", type=float, default=0.0, help="total duration of all runs with this seed")
    parser.add_argument(
        "--pieces", type=positive, help="total number of pieces, instead of --hours; 1 if neither is given"
    )
    parser.add_argument("--minutes", type=float, help="time limit of this run; a piece starts only if it fits")
    parser.add_argument("--rounds", type=positive, default=3, help="rounds of faults per piece")
    parser.add_argument(
        "--pairs", type=float, default=0.5, help="how many of the rounds are two faults at once, 0 to 1"
    )
    parser.add_argument(
        "--fault", action="append", choices=list(FAULTS), metavar="FAULT", help="inject only these faults, once each"
    )
    parser.add_argument(
        "--with", action="append", dest="also", choices=list(FAULTS), metavar="FAULT", default=[], help="add a fault"
    )
    parser.add_argument(
        "--without", action="append", choices=list(FAULTS), metavar="FAULT", default=[], help="leave a fault out"
    )
    parser.add_argument(
        "--mutant", choices=list(directed.BY_MUTANT), help="inject a bug; the run must then lose writes"
    )
    parser.add_argument("--control", choices=list(directed.BY_MUTANT), help="the same schedule without the bug")
    parser.add_argument("--state", type=caller_path, default=PROJECT / "build" / "histories", help="folder of results")
    parser.add_argument("--name", default=os.environ.get("NAME") or "faults", help="the local Kubernetes")
    parser.add_argument("--cluster", default="history", help="the DatabaseCluster; its namespace has the same name")
    parser.add_argument("--report", action="store_true", help="print the table of the state folder, run nothing")
    return parser


class Run:
    """The pieces of one seed, and their state file."""

    def __init__(self, args: argparse.Namespace, seed: int) -> None:
        self.args = args
        self.seed = seed
        self.file: Path = args.state / (f"{seed}-named.jsonl" if args.fault else f"{seed}.jsonl")
        self.results = read(self.file)

    def piece(self, testbed: ClusterUnderTest, rounds: Sequence[schedule.Round]) -> PieceResult:
        """Run the next piece, and save its result before returning."""
        index = len(self.results)
        round_names = "; ".join(planned.name for planned in rounds)
        log_progress(f"piece {self.seed}/{index}: {round_names}")
        folder = self.args.state / f"piece-{self.seed}-{index}"
        rng = random.Random(f"{self.seed}/{index}/places")
        result = Piece(testbed.cluster, testbed.nodes, folder, rng, testbed.archive).run(self.seed, index, rounds)
        self.results.append(json.loads(json.dumps(asdict(result))))
        with self.file.open("a") as file:
            file.write(json.dumps(asdict(result)) + "\n")
        outcome = "good" if result.good else "WRONG"
        log_progress(f"piece {self.seed}/{index}: {outcome} after {result.seconds:.0f} s {result.notes}")
        if result.stuck:
            testbed.renew()
        return result

    def all_done(self) -> bool:
        if self.args.hours:
            return sum(float(r["seconds"]) for r in self.results) >= float(self.args.hours) * 3600
        return len(self.results) >= int(self.args.pieces or 1)

    def fits(self, deadline: float | None) -> bool:
        longest = max((r["seconds"] for r in self.results), default=INITIAL_ESTIMATE_SECONDS)
        return deadline is None or time.monotonic() + longest < deadline


def read(file: Path) -> list[dict[str, Any]]:
    """The results in a state file; a torn last line is left out."""
    if not file.exists():
        return []
    return [json.loads(line) for line in file.read_text().splitlines(keepends=True) if line.endswith("\n")]


def _run_random_faults(run: Run, testbed: ClusterUnderTest, deadline: float | None) -> None:
    args = run.args
    print(f"seed {run.seed}, {len(run.results)} pieces done before; state in {run.file}", flush=True)
    before = len(run.results)
    chosen = {n: f for n, f in FAULTS.items() if (f.by_default or n in args.also) and n not in args.without}
    while not run.all_done() and run.fits(deadline):
        plan = schedule.piece(run.seed, len(run.results), chosen, rounds=args.rounds, pairs=args.pairs)
        run.piece(testbed, plan)
    if not run.all_done() and len(run.results) == before:
        raise DevError("no piece fits into the time that was left after the set-up: give it more --minutes")
    if not run.all_done():
        log_progress("time limit reached; run with the same seed to continue")


def _run_named_faults(run: Run, testbed: ClusterUnderTest, deadline: float | None) -> None:
    args = run.args
    print(f"seed {run.seed}; state in {run.file}", flush=True)
    rng = random.Random(run.seed)
    rounds = [schedule.single(FAULTS[name], rng) for name in args.fault]
    for first in range(0, len(rounds), args.rounds):
        if not run.fits(deadline):
            log_progress("time limit reached; skipping the rest")
            break
        run.piece(testbed, rounds[first : first + args.rounds])


def _report(folder: Path) -> int:
    results = [r for file in sorted(folder.glob("*.jsonl")) for r in read(file)]
    print(f"{table(results)}\n\n{summary(results)}")
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Return 0 if all checks passed or the mutant was detected, and 2 if the run was aborted."""
    args = _parser().parse_args(arguments)
    if args.report:
        return _report(args.state)
    deadline = time.monotonic() + args.minutes * 60 if args.minutes else None
    args.state.mkdir(parents=True, exist_ok=True)
    run = Run(args, args.seed if args.seed is not None else random.randrange(1 << 31))
    with AbortCatcher("history", failed=2) as ended:
        testbed = ClusterUnderTest.up(args.name, args.cluster)
        if args.mutant or args.control:
            return directed.main(testbed, args.mutant, args.control, args.state)
        testbed.archiving()
        testbed.ready()
        if args.fault:
            _run_named_faults(run, testbed, deadline)
        else:
            _run_random_faults(run, testbed, deadline)
    if args.mutant or args.control:
        return ended.code
    if run.results or not ended.code:
        print(f"\n{table(run.results)}\n\n{summary(run.results)}")
    return ended.code or int(any(r["lost"] or r["violations"] or r["stuck"] for r in run.results))


if __name__ == "__main__":
    sys.exit(main())
