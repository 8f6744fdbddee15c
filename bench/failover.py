"""Measure the write outage after each kind of fault, and check that no acknowledged write is lost.

    python3 bench/failover.py --fault postmaster-kill --runs 10
    python3 bench/failover.py --production --fault postmaster-kill --fault pod-delete --fault switchover --runs 5
    python3 bench/failover.py --fault all --runs 10 --peer patroni --peer-settings both
    python3 bench/failover.py --peer cloudnative-pg --peer-manifest cnpg-1.30.0.yaml --peer-image IMAGE --footprint 60
    python3 bench/failover.py --table

Runs from a fresh clone. It sets up the project's environment, a local Kubernetes (the demo's, if running), the operator
from this tree and a three-instance cluster. Four external clients each insert a row every 10 ms through the write
Service. They use the Secret's `uri` unchanged, with timeouts of 1 s to connect and 2 s per statement. The outage is the
longest gap between consecutive acknowledgements over all clients, from the fault until recovery. Every acknowledged ID
is then looked up in the database. A fifth client writes through a new connection every 200 ms, and its outage is
reported separately; `--idle` and `--peer-clusters` omit it. A fault is undone after 120 s without a write.

`--production` alternates between that bare cluster and manifests/samples/cluster-production.yaml, which has a WAL
archive, a recent backup and recycled WAL files. Its clients use `pooler-uri`.

CloudNativePG is installed from its release manifest and an image in the local container engine, and removed afterwards.
Its agent is PID 1, so `agent-kill` is skipped for it.

Progress goes to stderr. The last line of stdout is a JSON object for the last fault, in which `peer` has the peer's
results, or with `--production` the bare cluster's, and `error` explains an aborted run.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a script, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parent.parent)
    from bench.environment import enter

    enter("bench.failover")

import argparse
import contextlib
import json
import os
import tempfile
import time
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from bench.availability import parallel_series
from bench.availability.faults import FAULTS, REQUIRED
from bench.availability.footprint import measure_footprint
from bench.availability.placement import OPERATOR, place_operator, placements
from bench.availability.production import ProductionSample
from bench.availability.records import Record, by_fault, markdown, parse, readable, summary
from bench.availability.runs import Bench
from bench.availability.series import Series, interleave
from bench.cloudnative_pg import installation
from bench.common.commandline import AbortCatcher, caller_path, positive
from bench.common.contenders import CLOUDNATIVE_PG, PATRONI, Matriarch, Peer, kubernetes, revision
from bench.patroni.cluster import load_image
from dev.clusters import install
from dev.host import PROJECT, DevError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dev.clusters.cluster import KubeCluster

RECORDS = PROJECT / "build" / "failover.jsonl"
PUBLISHED = PROJECT / "bench" / "results" / "failover.jsonl"
OPERATOR_NAMESPACES = {"matriarch": install.NAMESPACE, CLOUDNATIVE_PG: installation.NAMESPACE}
STARTED = time.monotonic()


def parser() -> argparse.ArgumentParser:
    cli = argparse.ArgumentParser(
        prog="bench/failover.py",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="faults:\n" + "\n".join(f"  {f.name:<18} {f.about}" for f in FAULTS.values()),
    )
    cli.add_argument("--fault", action="append", choices=[*FAULTS, "all"], help="may be given several times")
    cli.add_argument("--runs", type=positive, default=10, help="runs per fault and placement (default: 10)")
    cli.add_argument("--json", action="store_true", help="print only JSON on stdout")
    cli.add_argument("--each-node", action="store_true", help="with the primary on each node in turn")
    cli.add_argument("--operator", choices=OPERATOR, default="any", help="whether it runs on the faulty node")
    cli.add_argument("--pooler", action="store_true", help="the clients go through the cluster's pooler")
    cli.add_argument("--archive", action="store_true", help="the cluster archives its WAL, to an S3 server beside it")
    cli.add_argument("--production", action="store_true", help="the production sample, paired with a bare cluster")
    cli.add_argument(
        "--idle",
        type=float,
        default=0.0,
        metavar="SECONDS",
        help="pause the clients for this long before a fault",
    )
    cli.add_argument(
        "--footprint",
        type=positive,
        metavar="SECONDS",
        help="first measure memory, idle CPU and image sizes for this long; saved beside --records",
    )
    cli.add_argument("--peer", choices=[PATRONI, CLOUDNATIVE_PG], help="measure it after Matriarch, on the same nodes")
    cli.add_argument("--peer-manifest", type=caller_path, metavar="FILE", help="CloudNativePG's release manifest")
    cli.add_argument("--peer-image", metavar="IMAGE", help="its operator's image, in the local container engine")
    cli.add_argument("--peer-settings", choices=["default", "fastest", "both"], default="default")
    cli.add_argument("--only-peer", action="store_true", help="skip Matriarch")
    cli.add_argument(
        "--peer-clusters",
        type=positive,
        default=1,
        metavar="N",
        help="parallel clusters per peer configuration; a peer's run mostly waits for timeouts",
    )
    cli.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo if it is up)")
    cli.add_argument("--namespace", default="bench")
    cli.add_argument("--cluster", default="failover", help="a DatabaseCluster; created if missing")
    cli.add_argument("--records", type=caller_path, default=RECORDS, help="every run is added to this file")
    cli.add_argument("--resume", action="store_true", help="count recorded runs of the same revision")
    cli.add_argument("--minutes", type=float, help="start no run after this time; continue with --resume")
    cli.add_argument("--table", action="store_true", help="only print the table of all runs in --records")
    return cli


def selected_faults(requested: Sequence[str] | None) -> list[str]:
    """Return the selected faults in order, without duplicates. The default is the set required for a release."""
    names: list[str] = []
    for name in requested or ["all"]:
        if name == "all":
            names.extend(REQUIRED)
        else:
            names.append(name)
    return list(dict.fromkeys(names))


def runs_needed(fault: str, recorded: Sequence[Record], args: argparse.Namespace) -> int:
    """Return how many runs of a fault are still needed in addition to `recorded`."""
    requested_runs: int = args.runs
    return max(0, requested_runs - sum(run.fault == fault for run in recorded))


def earlier_runs(args: argparse.Namespace, product: str, settings: str, source_revision: str) -> list[Record]:
    """With `--resume`, return the recorded runs of this revision. A peer's runs count for any revision."""
    if not args.resume or not args.records.exists():
        return []
    with args.records.open() as lines:
        return [
            run
            for run in parse(lines)
            if (run.product, run.settings) == (product, settings)
            and (run.revision == source_revision or product != "matriarch")
        ]


def resume_series(series: Series, args: argparse.Namespace) -> dict[str, int]:
    """Add earlier runs to the series' results, and return the remaining number of runs for each fault."""
    before = earlier_runs(args, series.product, series.settings, series.revision)
    series.found.extend(before)
    skipped = {"agent-kill"} if series.product == CLOUDNATIVE_PG else set()
    return {fault: runs_needed(fault, before, args) for fault in selected_faults(args.fault) if fault not in skipped}


def report_footprint(series: Series, args: argparse.Namespace) -> None:
    """Measure, print and save the idle footprint. With `--resume`, a saved one is not measured again."""
    contender = f"{series.product} {series.settings}".strip()
    path = args.records.with_suffix(".footprint.jsonl")
    saved = path.read_text().splitlines() if args.resume and path.exists() else []
    if any(json.loads(line)["contender"] == contender for line in saved):
        return
    series.bench.log(f"{contender}: measuring the idle footprint for {args.footprint} s")
    namespace = OPERATOR_NAMESPACES.get(series.product)
    footprint = measure_footprint(contender, series.bench.cluster, namespace, args.footprint)
    line = json.dumps(asdict(footprint))
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(f"{line}\n")
    print(line if args.json else f"{footprint}\n", flush=True)


def measure(series: Series, args: argparse.Namespace) -> None:
    """Run every selected fault the requested number of times in every placement."""
    cluster = series.bench.cluster
    log = series.bench.log
    series.bench.new_connections = not args.idle
    if args.footprint:
        report_footprint(series, args)
    nodes = [cluster.node_of(name) for name in cluster.instances()]
    places = placements(args.operator, cluster.node_of(cluster.primary), nodes, each=args.each_node)
    plan = interleave(resume_series(series, args))
    for number, fault in enumerate(plan, start=1):
        for node, with_operator in places:
            if time_limit_reached(args):
                log("time limit reached")
                return
            log(f"{series.product} {series.settings} {fault}, run {number} of {len(plan)}".replace("  ", " "))
            if node and with_operator is not None:
                place_operator(cluster.kubectl, node, there=with_operator)
            series.run(fault, place=node)


def time_limit_reached(args: argparse.Namespace) -> bool:
    """Return whether the time limit has passed."""
    return args.minutes is not None and time.monotonic() - STARTED > 60 * args.minutes


def measure_matriarch(kube_cluster: KubeCluster, args: argparse.Namespace, logs: Path, records: list[Record]) -> None:
    """Measure Matriarch, appending each result to `records`."""
    contender = Matriarch(kube_cluster, args.namespace, args.cluster, pooler=args.pooler, archive=args.archive)
    contender.prepare()
    bench = Bench(contender.cluster, kube_cluster.nodes, logs, through=contender.database, idle=args.idle)
    chosen = {"pooler": args.pooler, "archive": args.archive, "idle": args.idle}
    settings = " ".join(name for name, is_on in chosen.items() if is_on)
    measure(Series(bench, contender.recover, "matriarch", settings, revision(), args.records, records), args)


def measure_production(
    kube_cluster: KubeCluster, args: argparse.Namespace, logs: Path, records: list[Record], bare_records: list[Record]
) -> None:
    """Inject each fault into a bare cluster and then into the production sample, so that both meet the same noise."""
    bare = Matriarch(kube_cluster, args.namespace, args.cluster)
    bare.prepare()
    sample = ProductionSample(kube_cluster, f"{args.namespace}-production")
    sample.prepare()
    nodes = kube_cluster.nodes
    bare_bench = Bench(bare.cluster, nodes, logs / "bare", new_connections=True)
    sample_bench = Bench(sample.cluster, nodes, logs / "production", through=sample.database, new_connections=True)
    pair = (
        Series(bare_bench, bare.recover, "matriarch", "", revision(), args.records, bare_records),
        Series(sample_bench, sample.recover, "matriarch", "production", revision(), args.records, records),
    )
    try:
        for fault in interleave(dict.fromkeys(selected_faults(args.fault), args.runs)):
            if time_limit_reached(args):
                break
            for series in pair:
                for each in pair:  # A node's fault reaches both clusters.
                    each.bench.prepare(None)
                series.run(fault)
    finally:
        sample.remove()


@contextlib.contextmanager
def peer_installed(kube_cluster: KubeCluster, args: argparse.Namespace) -> Iterator[str]:
    """Provide what the peer's clusters need, and yield the image of their instances."""
    if args.peer == PATRONI:
        yield load_image(kube_cluster)
        return
    # It gets two replicas like Matriarch's operator. A single one on the primary's node could not replace that node.
    with installation.installed(kube_cluster, args.peer_manifest, args.peer_image, replicas=2):
        yield kube_cluster.load_postgres("17")


def measure_peers(
    kube_cluster: KubeCluster, image: str, args: argparse.Namespace, logs: Path, records: list[Record]
) -> None:
    """Measure the peer on temporary clusters, appending each result to `records`."""
    configurations = ("default", "fastest") if args.peer_settings == "both" else (args.peer_settings,)
    peers: list[Peer] = []
    for settings in configurations:
        for number in range(args.peer_clusters):
            namespace = f"{args.namespace}-{args.peer}-{settings}-{number}"
            peers.append(Peer(kube_cluster, namespace, settings, image, product=args.peer))
    batches = [[peer] for peer in peers] if args.peer_clusters == 1 else [peers]
    for batch in batches:
        if time_limit_reached(args):
            break
        try:
            parallel_series.run_concurrently(batch, Peer.renew)
            _measure_batch(batch, args, logs, records)
        finally:
            parallel_series.run_concurrently(batch, Peer.remove)


def _measure_batch(batch: Sequence[Peer], args: argparse.Namespace, logs: Path, records: list[Record]) -> None:
    alone = len(batch) == 1
    local = batch[0].kube_cluster.nodes
    nodes = local if alone or local is None else parallel_series.SharedNodes(local, len(batch))

    def create_series(peer: Peer) -> Series:
        bench = Bench(peer.cluster, nodes, logs / peer.namespace, idle=args.idle)
        label: str = peer.settings
        if args.idle:
            label += " idle"
        if not alone:
            bench.slower = parallel_series.SLOWER
            bench.recovery_timeout = parallel_series.RECOVERY_TIMEOUT
            # Label parallel runs separately, because CPU contention prolongs outages that no timeout dominates.
            label += " together"
        return Series(bench, peer.recover, args.peer, label, revision(), args.records, records)

    group = [create_series(peer) for peer in batch]
    if alone:
        measure(group[0], args)
    else:
        # Series with equal settings share their earlier runs, so only one of them loads these.
        by_settings = {series.settings: series for series in group}
        due = {settings: resume_series(series, args) for settings, series in by_settings.items()}
        parallel_series.measure(group, due, lambda: time_limit_reached(args))


def summaries(matriarch_runs: Sequence[Record], peer_runs: Sequence[Record]) -> list[dict[str, Any]]:
    """Return one summary per fault with the peer's nested in it, or only the peer's if Matriarch was skipped."""
    objects = []
    for fault in by_fault([*matriarch_runs, *peer_runs]):
        fault_runs = [run for run in matriarch_runs if run.fault == fault]
        peer_runs_by_settings: dict[str, list[Record]] = {}
        for run in peer_runs:
            if run.fault == fault:
                peer_runs_by_settings.setdefault(run.settings, []).append(run)
        peer_summaries = [summary(fault, runs) for runs in peer_runs_by_settings.values()]
        if fault_runs:
            result = summary(fault, fault_runs)
            if peer_summaries:
                result["peer"] = peer_summaries
            objects.append(result)
        else:
            objects += peer_summaries
    return objects


def print_table(records: Path) -> int:
    """Print the table of recorded runs, or of the published runs if there are no local ones."""
    if records == RECORDS and not records.exists():
        print(f"no local results; showing the published runs from {PUBLISHED}", file=sys.stderr)
        records = PUBLISHED
    try:
        with records.open() as lines:
            print(markdown(parse(lines), list(FAULTS)))
    except OSError as e:
        print(f"failover: cannot read the results: {e}", file=sys.stderr)
        return 1
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Return 1 if a Matriarch run lost a write or did not recover, or if nothing could be run."""
    args = parser().parse_args(arguments)
    if args.only_peer and not args.peer:
        print("--only-peer needs --peer", file=sys.stderr)
        return 2
    if any(bool(option) != (args.peer == CLOUDNATIVE_PG) for option in (args.peer_manifest, args.peer_image)):
        print("--peer cloudnative-pg, --peer-manifest and --peer-image need each other", file=sys.stderr)
        return 2
    if args.peer_clusters > 1 and (args.footprint or args.each_node or args.operator != "any"):
        print("--footprint, --each-node and --operator need one cluster: leave --peer-clusters out", file=sys.stderr)
        return 2
    if any(FAULTS[name].needs_pooler for name in selected_faults(args.fault)):
        if args.peer or args.each_node or args.operator != "any":
            print("a pooler's fault chooses its own node, and the peer has no pooler", file=sys.stderr)
            return 2
        args.pooler = True
    variations = (args.peer, args.pooler, args.archive, args.idle, args.footprint, args.each_node, args.resume)
    if args.production and (any(variations) or args.operator != "any"):
        print("--production compares two fixed set-ups: choose only faults of the primary, and runs", file=sys.stderr)
        return 2
    if args.table:
        return print_table(args.records)
    matriarch_runs: list[Record] = []
    peer_runs: list[Record] = []
    with AbortCatcher("failover") as ended:
        if args.peer_manifest:
            installation.read_manifest(args.peer_manifest)  # refuse a wrong file before the long runs
        kube_cluster = kubernetes(args.name)
        logs = Path(tempfile.mkdtemp(prefix="failover-"))
        if args.production:
            measure_production(kube_cluster, args, logs, matriarch_runs, peer_runs)
        elif not args.only_peer:
            measure_matriarch(kube_cluster, args, logs / "matriarch", matriarch_runs)
        if args.peer:
            with peer_installed(kube_cluster, args) as image:
                measure_peers(kube_cluster, image, args, logs / args.peer, peer_runs)
        if not matriarch_runs and not peer_runs:
            raise DevError("the time limit passed before the first run")
    if not args.json:
        all_runs = [*matriarch_runs, *peer_runs]
        for contender in dict.fromkeys(run.contender for run in all_runs):
            runs = [run for run in all_runs if run.contender == contender]
            print(f"{contender}\n{readable(runs)}\n")
    # The faults are interleaved, so an abort affects the results of all of them.
    for result in summaries(matriarch_runs, peer_runs) or [{}]:
        print(json.dumps({**result, **ended.why}))
    own_runs = [run for run in (*matriarch_runs, *peer_runs) if run.product == "matriarch"]
    return ended.code or int(any(run.lost or not run.back or not run.healed for run in own_runs))


if __name__ == "__main__":
    sys.exit(main())
