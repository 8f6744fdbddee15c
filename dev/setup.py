"""Build everything that a local cluster, the demo and the tests run: programs, images and the root file system.

    python -m dev.setup [PROGRAM...]     default: the programs that a cluster needs

Independent steps run in parallel, and results that are in the cache are reused. Run `dev/setup.sh packages venv` first.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterable
from functools import partial

from dev.clusters import cluster
from dev.containers import images, rootfs
from dev.host import DevError, MissingPrerequisiteError, need_linux, run_parallel, say
from dev.kubebox import seed
from dev.kubebox.cluster import need_machine
from dev.machine.privileges import is_privileged
from dev.toolchain import programs

_ONLY_FOR_NODES = ("coredns", "pause")


def prepare(
    names: Iterable[str] = programs.DEFAULT,
    *,
    with_rootfs: bool = False,
    extra_image: Callable[[], images.Image] | None = None,
) -> None:
    """Build the named programs and both images. Raises DevError, once the other steps have ended, if one fails.

    `extra_image` returns a further image for kubebox's nodes.
    """
    kubebox = cluster.selected() == "kubebox"
    if kubebox:
        need_machine()  # before minutes of building
    builds: list[Callable[[], images.Image]] = [partial(images.build, recipe) for recipe in images.RECIPES.values()]
    after_runtime: list[Callable[[], object]] = [*builds]
    if kubebox:
        after_runtime.append(partial(_make_seed, [extra_image, *builds] if extra_image else builds))
    if with_rootfs:
        after_runtime.append(rootfs.ensure)

    def build_images() -> None:
        # The operator's image waits for this one, so that it finds their shared stages in the layer cache.
        images.runtime(images.RECIPES["postgres"])
        run_parallel(*after_runtime)

    run_parallel(partial(at_low_priority, partial(programs.ensure_all, names)), build_images)


def at_low_priority(step: Callable[[], object]) -> None:
    """Run a step of `run_parallel` on the CPU time that the image build leaves, whose first stages use one core."""
    if sys.platform == "linux":  # There, a priority belongs to one thread and to what that thread starts.
        os.nice(19)
    step()


def _make_seed(builds: Iterable[Callable[[], images.Image]]) -> None:
    """Unpack each image as soon as it is built. Nodes that start later share this copy instead of importing it."""
    seed.ensure(images.dependencies(), (build().archive for build in builds))


def prepare_without_root(names: Iterable[str]) -> None:
    """Get those of the programs that this user can get. Tests that need the others, or an image, are left out."""

    def try_program(name: str) -> None:
        try:
            need_linux(name)
            programs.ensure(name)
        except MissingPrerequisiteError as e:
            say(f"leaving out {name}, which needs {e.prerequisite}")

    run_parallel(*(partial(try_program, name) for name in names if name not in _ONLY_FOR_NODES))
    programs.ensure_all([])  # writes bin/kubectl


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="*", help=f"any of: {', '.join(programs.PROGRAMS)}")
    args = parser.parse_args()
    unknown = [name for name in args.program if name not in programs.PROGRAMS]
    if unknown:
        parser.error(f"unknown program {', '.join(unknown)}; choose from {', '.join(programs.PROGRAMS)}")
    try:
        if is_privileged():
            prepare(args.program or programs.DEFAULT, with_rootfs=True)
        else:
            prepare_without_root(args.program or programs.DEFAULT)
    except DevError as e:
        sys.exit(f"setup: {e}")


if __name__ == "__main__":
    main()
