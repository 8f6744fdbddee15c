"""Get the sources of a release, and run the programs of any checkout as a user would."""

from __future__ import annotations

import json
import lzma
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from dev.host import PROJECT, MissingPrerequisiteError, run, succeeds

_INHERITED = ("PATH", "LANG", "TMPDIR", "XDG_DATA_HOME")


@dataclass(frozen=True, slots=True)
class Release:
    """A released commit. Its name is its version, with a suffix for the two that print 0.3.0."""

    name: str
    commit: str

    def __str__(self) -> str:
        return self.name

    @property
    def data(self) -> Path:
        """The folder with what was recorded from this release."""
        return Path(__file__).with_name(self.name)

    def read(self, name: str) -> Any:
        return json.loads((self.data / f"{name}.json").read_text())

    def pack(self, name: str, folder: Path) -> None:
        """Archive a folder. Files of the same name go next to each other, so that copies take almost no space."""
        with tarfile.open(self.data / f"{name}.tar.xz", "w:xz", preset=9) as archive:
            for path in sorted(folder.rglob("*"), key=lambda path: (path.name if path.is_file() else "", path)):
                archive.add(path, path.relative_to(folder), recursive=False)

    def unpack(self, name: str, folder: Path, *members: str) -> Path:
        # A minimal Debian has tar, but not xz.
        with lzma.open(self.data / f"{name}.tar.xz") as compressed, tempfile.NamedTemporaryFile() as archive:
            shutil.copyfileobj(compressed, archive)
            archive.flush()
            run("tar", "-xf", archive.name, "-C", folder, *members)
        return folder

    def check_out(self, folder: Path) -> Path:
        """Write the files of the release into an empty folder. Raises DevError if the clone lacks its commit."""
        if not succeeds("git", "-C", PROJECT, "cat-file", "-e", f"{self.commit}^{{commit}}"):
            raise MissingPrerequisiteError(
                f"the commit {self.commit[:8]} of release {self} is not in {PROJECT}; "
                "use a git clone with the full history, or run `git fetch --unshallow`",
                "the full git history",
            )
        with tempfile.NamedTemporaryFile(suffix=".tar") as archive:
            run("git", "-C", PROJECT, "archive", "--output", archive.name, self.commit)
            run("tar", "-xf", archive.name, "-C", folder)
        return folder


V0_3_FIRST = Release("0.3.0-first", "2214a2df1e37a1c639751cc6188419228c8329d7")
V0_3_SECOND = Release("0.3.0-second", "f74c9749c33dda8e19241ba50329af5c47f6cb3f")
V0_4 = Release("0.4.0", "9fd55fd232ca632f35949eed49cfe817a763f370")
V0_5 = Release("0.5.0", "624e36879c63a1b3d887cda4368f970b66da788b")
V0_6 = Release("0.6.0", "92163c0a44d7022ad1680df9ac8bc91a76f78d8e")
V0_7 = Release("0.7.0", "da8c3b60d4921a258ba868f2faf7bef79e9830b6")
LATEST = V0_7
"""The release whose public names are kept, and from which the upgrade is tested."""


@dataclass(frozen=True, slots=True)
class Checkout:
    """A source tree whose programs run as subprocesses, so that the tests depend on no module name."""

    root: Path = PROJECT
    working_directory: Path | None = None

    def inside(self, folder: Path) -> Checkout:
        """Return this checkout with another working directory for `run`, such as an application's project."""
        return replace(self, working_directory=folder)

    @property
    def package(self) -> Path:
        return self.root / "operator" / "matriarch"

    def scripts(self) -> dict[str, str]:
        """Return the console scripts of pyproject.toml as `name: module:function`."""
        return tomllib.loads((self.root / "pyproject.toml").read_text())["project"]["scripts"]

    def environment(self, extra: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return an environment without the caller's kubeconfig, keys and cloud credentials."""
        return {
            **{name: os.environ[name] for name in _INHERITED if name in os.environ},
            "PYTHONPATH": str(self.package.parent),
            "HOME": "/nonexistent",
            "AWS_EC2_METADATA_DISABLED": "true",
            **(extra or {}),
        }

    def command(self, *arguments: object, script: str = "matriarch") -> list[str]:
        """Return the command line that does what the installed console script does."""
        module, function = self.scripts()[script].split(":")
        code = f"import sys; from {module} import {function}; sys.argv[0] = {script!r}; sys.exit({function}())"
        return [sys.executable, "-P", "-c", code, *map(str, arguments)]

    def module(self, name: str) -> list[str]:
        """Return the command line of a `python -m` entry point."""
        return [sys.executable, "-P", "-m", name]

    def run(self, command: list[str], env: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command to its end, whatever its exit code."""
        return subprocess.run(
            command,
            cwd=self.working_directory,
            env=self.environment(env),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    def output(self, *arguments: object, env: Mapping[str, str] | None = None) -> str:
        """Run `matriarch`, which must succeed, and return its standard output."""
        result = self.run(self.command(*arguments), env)
        assert result.returncode == 0, (
            f"matriarch {arguments} ended with {result.returncode}:\n{result.stdout}{result.stderr}"
        )
        return result.stdout

    def json(self, *arguments: object, env: Mapping[str, str] | None = None) -> Any:
        """Run `matriarch ... -o json`, which must succeed, and return the parsed output."""
        return json.loads(self.output(*arguments, "-o", "json", env=env))
