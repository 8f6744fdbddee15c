"""Build a local stand-in for the image `litestream/litestream`, for clusters that cannot reach a registry.

    python -m dev.litestream      prints the image's name and archive

Like the official image, it is a Debian base with the static program at /usr/local/bin/litestream as its entry point.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
from pathlib import Path

from dev.containers import images
from dev.host import CACHE, DevError, lock, say
from dev.toolchain import programs

_CONTAINERFILE = """\
ARG BASE
FROM ${BASE} AS image
COPY litestream /usr/local/bin/litestream
ENTRYPOINT ["/usr/local/bin/litestream"]
"""


def build_image() -> images.Image:
    """Return the image, building the program and the image if they are not in the cache."""
    program = programs.ensure("litestream")
    parts = {"base": images.base_image(), "program": program.name, "Containerfile": _CONTAINERFILE}
    tag = images.digest((name, text.encode()) for name, text in parts.items())
    image = images.archived(f"localhost/matriarch/litestream:{tag}")
    with lock(CACHE / "build-litestream.lock"), tempfile.TemporaryDirectory(prefix="matriarch-build-") as folder:
        if not image.archive.exists():
            say(f"building {image.name}")
            context = Path(folder)
            (context / "Containerfile").write_text(_CONTAINERFILE)
            shutil.copy2(program, context / "litestream")
            images._build(context / "Containerfile", context, "image", image.name, "litestream")  # noqa: SLF001
            images.export(image)
    return image


def main() -> None:
    try:
        image = build_image()
    except DevError as e:
        sys.exit(f"litestream: {e}")
    print(image.name, image.archive)
