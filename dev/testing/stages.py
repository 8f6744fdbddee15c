"""Decide which commands a run consists of.

A stage is one command. The tests of an area are split into one stage per suite, because each suite needs its own
servers and tolerates a different number of parallel workers. Outside the core they are also split by folder, so that
the large clusters of different features never run side by side. Pure: `runner.py` executes the stages.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from dev.clusters.install import helm_command
from dev.servers import s3
from dev.testing.areas import CORE, Area, folder_of, is_test_file, matches
from dev.testing.retry import MAX_RETRIED_TESTS
from dev.toolchain.programs import DEFAULT

HELM_LINT = "helm lint"
PYTHON = (sys.executable, "-m")
LINTED_FOLDERS = ("operator", "dev", "bench", "model", "tests", "docs/recovery")


@dataclass(frozen=True, slots=True)
class Stage:
    """One command. With `tests` it is a pytest run, and the runner adds these paths and its report options."""

    name: str
    command: tuple[str, ...]
    tests: tuple[str, ...] = ()
    timeout_seconds: float = 600.0
    may_be_empty: bool = False  # selecting no test is not a failure
    own_kubernetes: bool = False
    needs_root: bool = False


@dataclass(frozen=True, slots=True)
class Suite:
    """Tests that run in one pytest session."""

    name: str
    globs: tuple[str, ...]
    workers: int = 1
    only_beside: bool = False  # takes only the tests marked `beside`
    end_to_end: bool = False
    own_kubernetes: bool = False  # starts from a new Kubernetes, which no later stage may use
    in_core: bool = False  # `make test` runs it, and fails if it has no core test
    timeout_minutes: float = 45


# In the order in which they run. A test belongs to the first suite that matches it, and otherwise to COMPONENTS.
UNIT = Suite("unit", ("tests/unit/**", "tests/tools/**"), workers=2, in_core=True)
# These tests mostly wait for their servers, so three workers fit on two cores.
COMPONENTS = Suite("components", (), workers=3, in_core=True)
SUITES = (
    UNIT,
    # Fencing deadlines are measured in real time, so no other test may compete for the CPU.
    Suite("processes", ("tests/faults/test_supervisor.py", "tests/faults/test_heartbeat.py"), in_core=True),
    # Separate, because these tests leave sockets open on purpose, and that would fail a later test of another folder.
    Suite("apiserver", ("tests/apiserver/**",), workers=3, in_core=True),
    COMPONENTS,
    Suite("install", ("tests/install/**",), workers=2),
    Suite("kubernetes", ("tests/e2e/dev/test_local_kubernetes.py",), end_to_end=True, own_kubernetes=True),
    Suite("laptop", ("tests/e2e/dev/test_laptop.py",), end_to_end=True, own_kubernetes=True),
    Suite("release", ("tests/e2e/release/**", "tests/e2e/flux/**"), end_to_end=True, own_kubernetes=True),
    Suite("e2e-parallel", ("tests/e2e/**",), workers=3, only_beside=True, end_to_end=True, in_core=True),
    Suite("e2e", ("tests/e2e/**",), end_to_end=True, in_core=True),
    Suite("faults", ("tests/faults/**",), end_to_end=True, own_kubernetes=True),
    # On a new machine, this session also builds the images of the latest release.
    Suite("upgrade", ("tests/upgrade/**",), end_to_end=True, own_kubernetes=True, timeout_minutes=60),
)


def suite_of(path: str, *, beside: bool) -> Suite:
    """Return the suite of a test, given its file and whether it is marked `beside`."""
    return next((s for s in SUITES if matches(path, s.globs) and (beside or not s.only_beside)), COMPONENTS)


def static_stages() -> list[Stage]:
    """Return the checks that need nothing but the Python environment, fastest first."""
    return [
        Stage("ruff check", (*PYTHON, "ruff", "check", *LINTED_FOLDERS)),
        Stage("ruff format", (*PYTHON, "ruff", "format", "--check", *LINTED_FOLDERS)),
        Stage("area map", (*PYTHON, "dev.testing", "check-map")),
        Stage("imports", (str(Path(sys.executable).with_name("lint-imports")),)),
        Stage("generated files", (*PYTHON, "dev.generate.files", "--check")),
        Stage("mypy", (*PYTHON, "mypy", "-p", "matriarch", "-p", "dev", "-p", "bench", "-p", "model")),
    ]


def helm_lint_stage() -> Stage:
    return Stage(HELM_LINT, (helm_command(), "lint", "--strict", "helm/matriarch"))


def setup_stage(areas: Iterable[Area]) -> Stage:
    """Return the stage that builds all that the areas need, so that no test times out while a program compiles."""
    default = {*DEFAULT, s3.NAME}
    programs = sorted(default.union(*(area.programs for area in areas)))
    return Stage("set-up", (*PYTHON, "dev.setup", *programs), timeout_seconds=3000)


def area_stages(
    area: Area, files: Sequence[str], pytest_args: Sequence[str] = (), suites: Sequence[Suite] = SUITES
) -> list[Stage]:
    """Return the stages in which the area can have tests. The plugin selects the individual tests."""
    tests = [path for path in files if is_test_file(path)]
    if area.name == CORE:
        return _suite_stages(CORE, area, tests, pytest_args, suites)
    stages = []
    for folder, paths in files_by_folder(area, tests).items():
        name = area.name + folder.removeprefix("tests").replace("/", ".")
        stages += _suite_stages(name, area, paths, pytest_args, suites)
    return stages


def files_by_folder(area: Area, files: Iterable[str]) -> dict[str, list[str]]:
    """Return the area's test files by folder."""
    folders: dict[str, list[str]] = {}
    for path in files:
        if is_test_file(path) and area.has_tests_in(path):
            folders.setdefault(folder_of(path), []).append(path)
    return folders


def _suite_stages(
    name: str, area: Area, tests: Sequence[str], pytest_args: Sequence[str], suites: Sequence[Suite]
) -> list[Stage]:
    stages = []
    for suite in suites:
        any_file = area.name == CORE and suite.in_core  # only pytest can tell where the `core` marks are
        paths = tuple(
            path
            for path in tests
            if suite in (suite_of(path, beside=True), suite_of(path, beside=False))
            and (any_file or area.has_tests_in(path))
        )
        if not paths:
            continue
        command = [*PYTHON, "pytest", "-q", f"--area={area.name}", f"--suite={suite.name}"]
        if suite.workers > 1 and len(paths) > 1:  # tests of one file share their fixtures, and so their worker
            command += [f"--numprocesses={min(suite.workers, len(paths))}", "--dist=loadfile"]
        if suite.end_to_end:  # on a broken cluster every further test would wait for minutes and then fail
            command.append(f"--maxfail={MAX_RETRIED_TESTS + 1}")
        stages.append(
            Stage(
                f"{name}-{suite.name}",
                (*command, *pytest_args),
                tests=paths,
                timeout_seconds=60 * (suite.timeout_minutes if area.ci else 3 * area.minutes),
                may_be_empty=area.name != CORE or bool(pytest_args),
                own_kubernetes=suite.own_kubernetes,
                needs_root=suite.end_to_end,
            )
        )
    return stages
