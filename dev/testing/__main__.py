"""Run the project's checks and tests. The last line of output is `N passed, N failed, N skipped`.

    check                           static checks and product unit tests; needs no cluster and no root
    check-map                       only check tests/areas.toml
    test                            static checks, then the core tests
    area NAME... [-- PYTEST_ARGS]   the named areas
    long                            `test`, then every area
    recent                          after `test`: test folders until the deadline, those of recent commits first

TEST_DEADLINE (seconds since the epoch) stops the run at that time. KEEP=1 leaves the tests' Kubernetes running.
Tests that this machine cannot run are left out, counted and explained. If CLUSTER is set, they fail the run instead.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import math
import os
import shutil
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace

from dev.clusters import cluster
from dev.clusters.install import helm_command
from dev.host import DevError, on_termination
from dev.machine import privileges
from dev.testing import ci, stages
from dev.testing.areas import CORE, MAP_FILE, Area, find_problems, list_files, load_areas, select_areas
from dev.testing.imports import read_importers
from dev.testing.results import Summary
from dev.testing.runner import Runner, take_down_kubernetes

CORE_SUMMARY = "core-summary.json"
"""In the reports folder. `test` writes it and `recent` adds it to its own results."""


def check_map() -> None:
    problems = find_problems(list(load_areas().values()), list_files())
    if problems:
        raise DevError("\n".join([*problems, f"Update {MAP_FILE}."]))


def run_check(runner: Runner, core: Area) -> Summary:
    lint = [stages.helm_lint_stage()] if shutil.which(helm_command()) else []
    unit = stages.area_stages(core, list_files(), suites=[stages.UNIT])
    return runner.run_all([*stages.static_stages(), *lint, *unit])


def run_test(runner: Runner, areas: Sequence[Area]) -> Summary:
    """Run the static checks and, if they pass, the areas."""
    summary = runner.run_all(stages.static_stages())
    if summary.failed:
        return summary
    return summary + run_areas(runner, areas, checks=[stages.helm_lint_stage()])


def run_areas(
    runner: Runner, areas: Sequence[Area], pytest_args: Sequence[str] = (), checks: Sequence[stages.Stage] = ()
) -> Summary:
    """Run the set-up and the `checks` that need it and, if they pass, the areas."""
    summary = runner.run(stages.setup_stage(areas))
    if not summary.failed:
        summary += runner.run_all(checks)
    if summary.failed:
        return summary
    files = list_files()
    for area in areas:
        started = time.monotonic()
        result = runner.run_all(stages.area_stages(area, files, pytest_args))
        if result == Summary():
            result = Summary(failed=[f"{area.name} (no test was selected)"])
        print(f"=== {area.name}: {(time.monotonic() - started) / 60:.1f} min, estimated {area.minutes:g}", flush=True)
        summary += result
    return summary


def run_recent(runner: Runner, areas: Sequence[Area]) -> Summary:
    saved = runner.reports / CORE_SUMMARY
    if not saved.exists():
        raise DevError(f"{saved} is missing; run `make test` first")
    files = list_files(runner.project)
    changes = ci.recent_changes(runner.project)
    importers = read_importers(runner.project, files)
    parts = ci.order_parts(areas, files, changes, importers, ci.rotation_seed(runner.project))

    def run_part(part: ci.Part) -> Summary:
        setup = runner.run(stages.setup_stage([part.area]))
        return setup if setup.failed else runner.run_all(stages.area_stages(part.area, part.files))

    return Summary(**json.loads(saved.read_text())) + ci.run_until_deadline(parts, run_part, runner.deadline)


@contextlib.contextmanager
def clean_kubernetes() -> Iterator[None]:
    """Take the tests' Kubernetes down before the block, in case an interrupted run left it, and again after it."""
    if os.environ.get("KEEP"):
        yield
        return
    take_down_kubernetes()
    try:
        yield
    finally:
        take_down_kubernetes()


def run_command(command: str, names: Sequence[str], pytest_args: Sequence[str]) -> Summary:
    runner = Runner(float(os.environ.get("TEST_DEADLINE") or math.inf))
    areas = load_areas()
    if command == "check":
        return run_check(replace(runner, partial=True), areas[CORE])
    must_be_complete = bool(os.environ.get("CLUSTER"))
    if must_be_complete:
        cluster.selected()  # refuses a misspelled name
        privileges.need_privileges("with CLUSTER set, no test may be left out, so the run")
    elif reason := privileges.obstacle():
        print(f"Tests that need {privileges.PREREQUISITE} will be left out: {reason}.", flush=True)
    runner = replace(runner, partial=not must_be_complete)
    # End-to-end tests connect to the addresses of Services, which kind does not route to the host.
    os.environ["CLUSTER"] = os.environ.get("CLUSTER") or "kubebox"
    selected = select_areas(areas, {"area": names, "test": [CORE]}.get(command, list(areas)))
    with clean_kubernetes():
        if command == "area":
            return run_areas(runner, selected, pytest_args)
        if command == "recent":
            return run_recent(runner, selected)
        summary = run_test(runner, selected)
    summary = replace(summary, failed=summary.failed + summary.left_out, left_out=[])  # these must run in full
    if command == "test":
        if must_be_complete:
            summary = summary.with_skips_as_failures()
        runner.reports.mkdir(parents=True, exist_ok=True)
        (runner.reports / CORE_SUMMARY).write_text(json.dumps(asdict(summary)))
    return summary


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m dev.testing", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("command", choices=("check", "check-map", "test", "area", "long", "recent"))
    parser.add_argument("names", nargs="*", metavar="NAME")
    split = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    args = parser.parse_args(sys.argv[1:split])
    pytest_args = sys.argv[split + 1 :]
    if args.command != "area" and (args.names or pytest_args):
        parser.error("only `area` takes names and pytest arguments")
    on_termination(lambda number: sys.exit(128 + number))  # so that the `finally` blocks clean up
    started = time.monotonic()
    try:
        if args.command == "check-map":
            check_map()
            return
        summary = run_command(args.command, args.names, pytest_args)
    except DevError as e:
        sys.exit(str(e))
    print(f"finished in {(time.monotonic() - started) / 60:.1f} min\n{summary.format()}", flush=True)
    sys.exit(1 if summary.failed else 0)


if __name__ == "__main__":
    main()
