"""Check that a busy or slow cluster keeps its primary.

    python -m bench.stability
    python -m bench.stability --case cpu-500m --runs 1 --seconds 15
    python -m bench.stability --peer patroni

A run holds if its fault took effect, the epoch stayed, and no session or acknowledged write was lost. The cases
`kill-under-load` and `overload` allow one new epoch. For Patroni, timelines count as epochs.

Clusters have three instances and default failover settings, on the local Kubernetes of bench.failover. The host needs
pgbench. Results are appended to runs.jsonl in the output folder, beside the logs of failed runs. The exit code is 0
only if every run held.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path

from bench.common.commandline import AbortCatcher, caller_path, positive
from bench.common.contenders import Matriarch, Peer, kubernetes, revision
from bench.history.evidence import PodLogs, save_evidence
from bench.patroni.cluster import load_image
from bench.stability.cases import CASES
from bench.stability.result import Result, table
from bench.stability.trial import Case, run_trial
from dev.clusters.cluster import Nodes
from dev.host import PROJECT, DevError, need_tools, say


def _case_help(case: Case) -> str:
    cpu_limit = case.cpu_limit or "none"
    note = "" if case.by_default else ", only on request"
    return f"  {case.name:<17} {case.about} ({case.seconds} s, CPU limit {cpu_limit}{note})"


def _parser() -> argparse.ArgumentParser:
    cases = [_case_help(case) for case in CASES.values()]
    parser = argparse.ArgumentParser(
        prog="python -m bench.stability",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="cases:\n" + "\n".join(cases),
    )
    parser.add_argument("--case", action="append", choices=list(CASES), metavar="NAME", help="may be repeated")
    parser.add_argument("--runs", type=positive, default=3, help="runs of each case (default: 3)")
    parser.add_argument("--seconds", type=positive, help="shorten longer cases to this; the bulk load shrinks too")
    parser.add_argument("--peer", choices=["patroni"], help="measure this product instead, with its default settings")
    parser.add_argument(
        "--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: as bench.failover)"
    )
    parser.add_argument(
        "--output", type=caller_path, default=PROJECT / "build" / "stability", help="folder for results"
    )
    return parser


def _run(case: Case, product: Matriarch | Peer, nodes: Nodes, args: argparse.Namespace) -> Result:
    started = time.strftime("%Y%m%dT%H%M%S")
    seconds = min(case.seconds, args.seconds or case.seconds)
    folder: Path = args.output / f"{started}-{case.name}"
    with PodLogs(nodes.cluster.folder, product.namespace, folder / "podlogs"):
        result = run_trial(case, product.cluster, nodes, folder, seconds)
    say(f"{case.name} {result.describe()}")
    context = {"product": args.peer or "matriarch", "revision": revision(), "at": started, "seconds": seconds}
    with (args.output / "runs.jsonl").open("a") as file:
        print(json.dumps({**context, "held": result.held, **asdict(result)}), file=file)
    if result.held and not result.new_epochs:
        shutil.rmtree(folder)
    else:
        save_evidence(product.cluster, folder)
        say(f"the logs are in {folder}")
    return result


def _measure(cases: Sequence[Case], args: argparse.Namespace) -> Iterator[Result]:
    need_tools("pgbench")
    kube_cluster = kubernetes(args.name)
    if kube_cluster.nodes is None:
        raise DevError("these faults need the local Kubernetes; set CLUSTER=kubebox")
    product = (
        Peer(kube_cluster, "stability-patroni", "default", load_image(kube_cluster))
        if args.peer
        else Matriarch(kube_cluster, "stability", "stability", store=any(case.name == "slow-api" for case in cases))
    )
    reusable = False
    try:
        for case in cases:
            limits = {"cpu": case.cpu_limit, "memory": "1Gi"} if case.cpu_limit else {}
            for number in range(1, args.runs + 1):
                if not reusable or product.limits != limits:
                    product.limits = limits
                    product.renew()
                say(f"{case.name}, run {number} of {args.runs}: {case.about}")
                result = _run(case, product, kube_cluster.nodes, args)
                # A fence lengthens the wait before the next one, which would make later runs easier.
                reusable = result.held and not result.new_epochs
                yield result
    finally:
        product.remove()


def main(arguments: Sequence[str] | None = None) -> int:
    parser = _parser()
    args = parser.parse_args(arguments)
    supported = {name: case for name, case in CASES.items() if not (args.peer and case.needs_operator)}
    if unsupported := set(args.case or ()) - set(supported):
        parser.error(f"--peer does not support {', '.join(sorted(unsupported))}")
    if args.case:
        cases = [case for name, case in supported.items() if name in args.case]
    else:
        cases = [case for case in supported.values() if case.by_default]
    results: list[Result] = []
    with AbortCatcher("stability") as ended:
        results.extend(_measure(cases, args))
    print(table(results))
    return ended.code or int(not all(result.held for result in results))


if __name__ == "__main__":
    sys.exit(main())
