"""Ask Docker Compose for a file's complete content, with its includes, `extends` and the other files of COMPOSE_FILE.

`config` only reads files, and needs no Docker engine.
"""

from __future__ import annotations

import functools
import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from matriarch.settings.sources.documents import as_mapping

_PROGRAMS = (("docker", "compose"), ("docker-compose",))
_TIMEOUT = 10  # seconds


def with_overrides(path: Path) -> list[Path]:
    overrides = (path.with_suffix(".override.yml"), path.with_suffix(".override.yaml"))
    return [path, *(file for file in overrides if file.is_file())]


def files_of_stack(path: Path, variables: Mapping[str, str]) -> list[Path]:
    """Return the files that Compose merges when it runs this one."""
    separator = variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
    listed = [path.parent / name for name in variables.get("COMPOSE_FILE", "").split(separator) if name]
    return listed if path in listed else with_overrides(path)


def ask_compose(path: Path, variables: Mapping[str, str]) -> dict[str, Any] | None:
    """Return one equivalent Compose document, or None if Compose is not installed or rejects the files."""
    files = tuple(file.absolute() for file in files_of_stack(path, variables))
    try:
        return _run_config(files, tuple(file.read_bytes() for file in files), frozenset(variables.items()))
    except OSError:
        return None


@functools.lru_cache(maxsize=32)
def _run_config(files: tuple[Path, ...], *_cache_key: object) -> dict[str, Any] | None:
    """Cached, because `init` looks at a file again for every URL that might name one of its services."""
    options = [f"--file={file}" for file in files]
    for program in _PROGRAMS:
        if shutil.which(program[0]) is None:
            continue
        try:
            result = subprocess.run(
                [*program, *options, "--profile=*", "config", "--format=json"],
                cwd=files[0].parent,
                stdin=subprocess.DEVNULL,
                capture_output=True,  # Its errors may quote a password.
                timeout=_TIMEOUT,
                check=True,
            )
            return as_mapping(json.loads(result.stdout))
        except (subprocess.SubprocessError, ValueError):
            continue
    return None
