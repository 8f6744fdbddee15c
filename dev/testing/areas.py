"""Read the map of test areas (tests/areas.toml), find the area of a test, and check that the map is complete."""

from __future__ import annotations

import functools
import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dev.host import PROJECT, DevError

MAP_FILE = "tests/areas.toml"
CORE = "core"
"""The area that `make test` runs."""
MAPPED_FOLDERS = ("operator", "dev", "bench", "model", "images", "helm", "crds", "manifests", "requirements", "tests")
_WILDCARDS = {"**": ".*", "*": "[^/]*"}


@dataclass(frozen=True, slots=True)
class Area:
    """One entry of the map. The map's header explains the fields."""

    name: str
    minutes: float
    tests: Sequence[str] = ()
    cases: Sequence[str] = ()
    sources: Sequence[str] = ()
    programs: Sequence[str] = ()
    ci: bool = True

    def has_tests_in(self, path: str) -> bool:
        """Return whether the map assigns this test file, or some of its cases, to the area."""
        return matches(path, (*self.tests, *(_file_of(case) for case in self.cases)))

    def is_touched_by(self, path: str) -> bool:
        """Return whether a change to this file is a reason to run the area."""
        return self.has_tests_in(path) or (not is_test_file(path) and matches(path, self.sources))


def load_areas(project: Path = PROJECT) -> dict[str, Area]:
    """Return the areas by name, in the order of the map."""
    entries = tomllib.loads((project / MAP_FILE).read_text())
    return {name: Area(name, **fields) for name, fields in entries.items()}


def select_areas(areas: Mapping[str, Area], names: Sequence[str]) -> list[Area]:
    """Return the named areas. Raises DevError with the list of areas if a name is unknown or none is given."""
    unknown = [name for name in names if name not in areas]
    if unknown or not names:
        problem = f"unknown area: {', '.join(unknown)}" if unknown else "no area given"
        listing = "\n".join(f"  {area.name:<24} about {area.minutes:g} min" for area in areas.values())
        raise DevError(f'{problem}. Run `make test-area AREA="NAME ..."` with any of:\n{listing}')
    return [areas[name] for name in dict.fromkeys(names)]


def area_of(test_id: str, areas: Iterable[Area], *, marked_core: bool) -> str | None:
    """Return the one area that runs a test: by its case pattern, else by the `core` mark, else by its file."""
    by_file = None
    for area in areas:
        if matches(test_id, area.cases):
            return area.name
        if matches(_file_of(test_id), area.tests):
            by_file = area.name
    return CORE if marked_core else by_file


def find_problems(areas: Sequence[Area], files: Sequence[str]) -> list[str]:
    """Return what is wrong with the map, given the project's files."""
    problems = []
    tests = [path for path in files if is_test_file(path)]
    sources = [path for path in files if not is_test_file(path)]
    for path in tests:
        owners = [area.name for area in areas if matches(path, area.tests)]
        if len(owners) != 1:
            problems.append(f"{path}: a test file needs exactly one area, and has {', '.join(owners) or 'none'}")
    source_globs = [glob for area in areas for glob in area.sources]
    problems += [
        f"{path}: no area lists this source file"
        for path in sources
        if path.partition("/")[0] in MAPPED_FOLDERS and not matches(path, source_globs)
    ]
    for area in areas:
        unused = _unused_globs((*area.tests, *area.cases), tests) + _unused_globs(area.sources, sources)
        problems += [f"{glob}: this glob of the area {area.name} matches no file" for glob in unused]
    return problems


def _unused_globs(globs: Sequence[str], files: Sequence[str]) -> list[str]:
    return [glob for glob in globs if not any(matches(path, [_file_of(glob)]) for path in files)]


def list_files(project: Path = PROJECT) -> list[str]:
    """Return the files that the map may name, relative to the project. It works without git."""
    paths = list(project.glob("*"))
    for folder in (*MAPPED_FOLDERS, "docs"):
        paths += (project / folder).rglob("*")
    relative = (path.relative_to(project) for path in paths if path.is_file())
    return sorted(path.as_posix() for path in relative if not _is_hidden_or_cached(path))


def _is_hidden_or_cached(path: Path) -> bool:
    return any(part.startswith((".", "__pycache__")) for part in path.parts)


def folder_of(path: str) -> str:
    return path.rpartition("/")[0]


def is_test_file(path: str) -> bool:
    return matches(path, ["tests/test_*.py", "tests/**/test_*.py"])


def matches(path: str, globs: Iterable[str]) -> bool:
    """Return whether any glob matches. `*` stays within one folder; `**` also crosses folders."""
    return any(_compile(glob).fullmatch(path) for glob in globs)


@functools.cache
def _compile(glob: str) -> re.Pattern[str]:
    return re.compile("".join(_WILDCARDS.get(part) or re.escape(part) for part in re.split(r"(\*\*?)", glob)))


def _file_of(test_id: str) -> str:
    return test_id.partition("::")[0]
