"""Check that a built image starts: `python -m dev.start_check postgres IMAGE`.

The operator must import and report the version of these sources. Each PostgreSQL of an image must initialize, start
with Matriarch's libraries, answer, and create every extension. `images/start-check.sh` does that inside the image.
"""

from __future__ import annotations

import argparse
import sys

from dev.containers import images
from dev.host import PROJECT, DevError, run, succeeds
from matriarch import __version__

SCRIPT = PROJECT / "images" / "start-check.sh"
MAJOR_VERSIONS = {"operator": (), "postgres": ("17",), "postgres-18": ("17", "18")}
# The servers of the command's image are those of its parent. It must also run one through the command.
_COMMAND_SCRIPT = """
set -eu
matriarch --version | grep -F "$1"
cd "$(mktemp -d)"
echo 'CREATE TABLE item (id integer)' > 1_item.sql
matriarch migrate check --empty postgresql --tool sql --migrations . < /dev/null
"""


def check(kind: str, image: str, version: str = __version__) -> str:
    """Return the versions that a local image reports. Raises DevError if it does not start."""
    if kind == "cli":
        return run_script(image, _COMMAND_SCRIPT, version)
    return run_script(image, SCRIPT.read_text(), version, *MAJOR_VERSIONS[kind])


def outdated(image: str) -> list[str]:
    """Return one line for each server or extension of a local image that is below its minimum safe version."""
    report = run_script(image, "if [ -d /usr/lib/postgresql ]; then check-versions; fi")
    return [line.removeprefix("WARNING: ") for line in report.splitlines()]


def run_script(image: str, script: str, *arguments: str, user: str = "") -> str:
    """Run a shell script in a local image, and return its output."""
    arguments = ("-s", *arguments)
    as_user = ("--user", user) if user else ()
    if images.engine() == "docker":
        as_in_a_pod = ("--read-only", "--tmpfs", "/tmp", "--tmpfs", "/backups", "--cap-drop", "ALL")
        docker = ("docker", "run", "--rm", "--interactive", "--pull", "never", "--network", "none", *as_in_a_pod)
        return run(*docker, *as_user, "--entrypoint", "sh", image, *arguments, stdin=script)
    container = run("buildah", "from", "--pull-never", image).strip()
    try:
        return run("buildah", "run", "--isolation", "chroot", *as_user, container, "--", "sh", *arguments, stdin=script)
    finally:
        succeeds("buildah", "rm", container)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=[*MAJOR_VERSIONS, "cli"])
    parser.add_argument("image", help="the image's name in Docker or buildah")
    options = parser.parse_args()
    try:
        print(check(options.kind, options.image), end="")
    except DevError as error:
        sys.exit(f"{options.image} does not start: {error}")
