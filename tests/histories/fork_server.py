"""Run the command in a fork of this process for each request, because imports are most of a short command's cost.

    python fork_server.py MODULE:FUNCTION FOLDER

A request is a line of JSON. The reply is the exit code, or `null` after a timeout, and the output is in FOLDER. Each
fork lists its modules there too, and this process imports them for the next one. So it needs no module's name, and
runs any release.
"""

import atexit
import contextlib
import functools
import gc
import importlib
import json
import os
import pkgutil
import select
import signal
import sys
from pathlib import Path

import botocore.loaders
import botocore.session


def become_command(entry_point: str, arguments: list[str], folder: Path) -> None:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    for number, name in ((1, "stdout"), (2, "stderr")):
        os.dup2(os.open(folder / name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC), number)
    atexit.register(lambda: (folder / "modules").write_text("\n".join(sys.modules)))
    sys.argv = ["matriarch", *arguments]
    sys.exit(pkgutil.resolve_name(entry_point)())


def await_exit(pid: int, timeout: float) -> int | None:
    process = os.pidfd_open(pid)
    has_ended, _, _ = select.select([process], [], [], timeout)
    os.close(process)
    if not has_ended:
        os.kill(pid, signal.SIGKILL)
    _, status = os.waitpid(pid, 0)
    return os.waitstatus_to_exitcode(status) if has_ended else None


def preload_s3_model() -> None:
    """Parse botocore's files here, and not in each fork."""
    loader = botocore.loaders.JSONFileLoader
    loader.load_file = staticmethod(functools.cache(loader().load_file))
    keys = {"aws_access_key_id": "unused", "aws_secret_access_key": "unused"}
    botocore.session.Session().create_client("s3", "us-east-1", endpoint_url="http://127.0.0.1:1", **keys)


def main(entry_point: str, folder: Path) -> None:
    preload_s3_model()
    (folder / "modules").touch()
    for line in sys.stdin:
        request = json.loads(line)
        if (pid := os.fork()) == 0:
            become_command(entry_point, request["arguments"], folder)
        print(json.dumps(await_exit(pid, request["timeout"])), flush=True)
        for name in (folder / "modules").read_text().split():
            with contextlib.suppress(ImportError):  # Some are made at run time.
                importlib.import_module(name)
        gc.freeze()  # A collection in a fork would copy every page.


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
