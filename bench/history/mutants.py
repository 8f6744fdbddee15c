"""Deliberate data-loss bugs, patched into a test-only PostgreSQL image.

The history tests must find lost writes with each of them (docs/internals/faults.md). A patch replaces an exact
snippet that occurs once in the package, so it follows its code from file to file and fails when that code changes.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from dev.containers import images
from dev.host import DevError


@dataclass(frozen=True, slots=True)
class Patch:
    original: str
    replacement: str


MUTANTS: Mapping[str, tuple[Patch, ...]] = {
    # A voter promises and continues to stream from the old primary.
    "no-cut": (
        Patch(
            "instance.standby.following = None\n        await instance.server.following.cut_stream()\n",
            "instance.standby.following = None\n",
        ),
    ),
    # The longest WAL wins the election, whatever its timeline.
    "lsn-only": (
        Patch("return best(positions, ", "return best({m: type(p)(0, p.lsn) for m, p in positions.items()}, "),
    ),
    # The winner is promoted without synchronous_standby_names, and does not set them later.
    "empty-names": (
        Patch(
            "names, slots=[slot_name(m.instance) for m in synchronized_voters(lease)]",
            '"", slots=[slot_name(m.instance) for m in synchronized_voters(lease)]',
        ),
        Patch(
            "named = [str(v) for v in lease.voters if v in self.gapless]\n",
            'if self.fork:\n            return ""\n'
            "        named = [str(v) for v in lease.voters if v in self.gapless]\n",
        ),
    ),
}


def patched_sources(mutant: str, package: Path) -> dict[Path, str]:
    """Return the new text of each file that the mutant changes. Nothing is written.

    Raises DevError unless each snippet occurs exactly once in the package.
    """
    sources = {path: path.read_text(encoding="utf-8") for path in package.rglob("*.py")}
    patched = {}
    for patch in MUTANTS[mutant]:
        matches = [path for path, text in sources.items() for _ in range(text.count(patch.original))]
        if len(matches) != 1:
            raise DevError(
                f"the mutant {mutant} needs {patch.original!r} once in the package, but it occurs {len(matches)} times;"
                " update the patch in bench/history/mutants.py"
            )
        (path,) = matches
        sources[path] = patched[path] = sources[path].replace(patch.original, patch.replacement)
    return patched


def build_image(mutant: str) -> images.Image:
    """Build the PostgreSQL image from a patched copy of the sources."""
    with tempfile.TemporaryDirectory(prefix="matriarch-mutant-") as folder:
        copy = images.RECIPES["postgres"].copied_to(Path(folder))
        for path, text in patched_sources(mutant, copy.package).items():
            path.write_text(text, encoding="utf-8")
        return images.build(copy)
