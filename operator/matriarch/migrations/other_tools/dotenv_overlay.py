"""Show a command its dotenv files with other values, without changing the files.

`source .env` and dotenv's `override` replace the variables that Matriarch exports. On Linux, the command therefore runs
in a mount namespace of its own, where edited copies cover these files. Where the system permits no such namespace, as
on macOS or in most containers, the command sees the real files.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from matriarch.common.scratch_folder import scratch_folder

_ASSIGNMENT = re.compile(r"^([ \t]*(?:export[ \t]+)?(\w+)[ \t]*=)[^\r\n]*", re.MULTILINE)
_TIMEOUT = 30  # seconds


@contextlib.asynccontextmanager
async def overlaid(
    words: Sequence[str], files: Sequence[Path], values: Mapping[str, str]
) -> AsyncIterator[Sequence[str]]:
    """Yield a command that runs `words`, for which those of the variables that the files define have these values."""

    def assign(line: re.Match[str]) -> str:
        return line[1] + shlex.quote(values[line[2]]) if line[2] in values else line[0]

    with scratch_folder() as folder:
        mounts = []
        for number, file in enumerate(files):
            text = os.fsdecode(file.read_bytes()).removeprefix("\ufeff") if file.is_file() else ""
            if (edited := _ASSIGNMENT.sub(assign, text)) != text:
                copy = folder / str(number)
                copy.write_bytes(os.fsencode(edited))
                mounts.append(shlex.join(["mount", "--bind", str(copy), str(file)]))
        launcher = _launcher(mounts)
        # The caller explains a missing program.
        is_found = os.sep in words[0] or shutil.which(words[0]) is not None
        is_permitted = await asyncio.to_thread(_succeeds, [*launcher, "true"]) if mounts and is_found else False
        yield [*launcher, *words] if is_permitted else words


def _launcher(mounts: Sequence[str]) -> list[str]:
    # In a user namespace, root would lose its access to the files of other users.
    user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    return ["unshare", "--mount", *user, "sh", "-c", " && ".join([*mounts, 'exec "$@"']), "sh"]


def _succeeds(words: Sequence[str]) -> bool:
    try:
        return subprocess.run(words, capture_output=True, timeout=_TIMEOUT, check=False).returncode == 0
    except (OSError, subprocess.TimeoutExpired):
        return False
