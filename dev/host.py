"""Host utilities for the development tools: directories, prerequisites, subprocesses, locks and progress.

All of `dev/` depends on this module, and it imports nothing from the project. State lives in two directories outside
the tree, so that clones share it: a rebuildable cache, and the state of running clusters.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import platform
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from multiprocessing.pool import ThreadPool
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent
# A user who cannot write to the system's folders keeps both in the home folder.
_HOME = None if os.access("/var/cache", os.W_OK) and os.access("/var/lib", os.W_OK) else Path.home()
CACHE = Path(os.environ.get("MATRIARCH_CACHE") or (_HOME / ".cache/matriarch" if _HOME else "/var/cache/matriarch"))
STATE = Path(
    os.environ.get("MATRIARCH_STATE") or (_HOME / ".local/state/matriarch" if _HOME else "/var/lib/matriarch-dev")
)
_EXCERPT_LENGTH = 2000  # characters kept from each end of a failed command's output

# Tool -> Debian package that has it.
PACKAGES = {
    "buildah": "buildah",
    "containerd": "containerd",
    "conntrack": "conntrack",
    "ctr": "containerd",
    "debootstrap": "debootstrap",
    "ip": "iproute2",
    "iptables": "iptables",
    "losetup": "mount",
    "mkfs.xfs": "xfsprogs",
    "mmdebstrap": "mmdebstrap",
    "mount": "mount",
    "nft": "nftables",
    "nsenter": "util-linux",
    "pgbench": "postgresql",
    "runc": "runc",
    "sysctl": "procps",
    "tc": "iproute2",
    "unshare": "util-linux",
    "xfs_growfs": "xfsprogs",
}


class DevError(Exception):
    """A failure of a development tool. The message gives the cause and the next step."""


class MissingPrerequisiteError(DevError):
    """The work needs Linux, privileges or a program. `make test` can leave out the tests that raise this."""

    def __init__(self, message: str, prerequisite: str) -> None:
        super().__init__(message)
        self.prerequisite = prerequisite


def run(
    *argv: object,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    timeout: float | None = 600,
) -> str:
    """Return the standard output of a command. If it fails, raise DevError with the start and end of its output."""
    words = [str(a) for a in argv]
    try:
        result = subprocess.run(
            words, input=stdin, text=True, capture_output=True, env=env, cwd=cwd, timeout=timeout, check=False
        )
    except FileNotFoundError as e:
        raise DevError(f"{words[0]} is not installed{_apt_line([words[0]])}") from e
    except subprocess.TimeoutExpired as e:
        raise DevError(f"`{' '.join(words)}` has not ended after {timeout:.0f} s") from e
    if result.returncode:
        output = result.stderr.strip() or result.stdout.strip()
        if len(output) > 2 * _EXCERPT_LENGTH:  # Go prints the cause before its stack trace, and Python after it.
            output = f"{output[:_EXCERPT_LENGTH]}\n[...]\n{output[-_EXCERPT_LENGTH:]}"
        raise DevError(f"`{' '.join(words)}` ended with {result.returncode}: {output}")
    return result.stdout


def succeeds(*argv: object, timeout: float | None = None) -> bool:
    """Return whether a command exits with 0 within `timeout` seconds. Its output is discarded."""
    words = [str(a) for a in argv]
    try:
        return subprocess.run(words, capture_output=True, timeout=timeout, check=False).returncode == 0
    except (FileNotFoundError, subprocess.TimeoutExpired):
        return False


def _apt_line(tools: Sequence[str]) -> str:
    packages = sorted({PACKAGES[t] for t in tools if t in PACKAGES})
    return f"; run `make setup`, or `apt-get install {' '.join(packages)}`" if packages else ""


def need_linux(purpose: str) -> None:
    """Raise MissingPrerequisiteError on any other system."""
    if platform.system() != "Linux":
        raise MissingPrerequisiteError(f"{purpose} needs Linux, and this is {platform.system()}", "Linux")


def need_tools(*tools: str) -> None:
    """Raise DevError, with an install command, if any of these programs is missing."""
    missing = [t for t in tools if shutil.which(t) is None]
    if missing:
        raise DevError(f"missing on PATH: {', '.join(missing)}{_apt_line(missing)}")


def unmount_below(folder: Path) -> None:
    """Unmount everything below a folder, the innermost first."""
    mounts = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    for path in sorted((_unescaped(m) for m in mounts), reverse=True):
        if Path(path).is_relative_to(folder):
            run("umount", "--lazy", path)


def _unescaped(path: str) -> str:
    return path.encode().decode("unicode_escape") if "\\" in path else path


@contextlib.contextmanager
def lock(path: Path, timeout: float = 1800.0) -> Iterator[None]:
    """Hold an exclusive file lock against other processes and clones. The file is created if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    deadline = time.monotonic() + timeout
    announced = False
    with path.open("a") as f:
        while True:
            try:
                fcntl.flock(f, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    raise DevError(
                        f"another process has held {path} for {timeout:.0f} s; end it, then try again"
                    ) from None
                if not announced:
                    say(f"waiting for the lock {path}")
                    announced = True
                time.sleep(0.2)
        yield


def run_parallel(*steps: Callable[[], object]) -> None:
    """Run the steps in threads and wait for all of them. If any failed, raise the first error."""

    def run_step(step: Callable[[], object]) -> None:
        try:
            step()
        finally:
            _set_activity("")

    _set_activity("")  # this thread only waits from now on
    # Unlike ThreadPoolExecutor, this pool does not keep the process alive after Ctrl-C.
    with ThreadPool(max(len(steps), 1)) as pool:
        pool.map(run_step, steps, chunksize=1)


def on_termination(handler: Callable[[int], object]) -> None:
    """Call `handler` with the signal number on the first SIGTERM or SIGHUP.

    Later signals are ignored, so that they cannot interrupt the cleanup.
    """
    handled = False

    def end(number: int, _frame: object) -> None:
        nonlocal handled
        if handled:
            return
        handled = True
        for stream in (1, 2):
            try:
                os.write(stream, b"")
            except OSError:  # the terminal has closed, so every later write would fail
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
        handler(number)

    signal.signal(signal.SIGTERM, end)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # respect nohup(1)
        signal.signal(signal.SIGHUP, end)


_started = time.monotonic()


_listener: Callable[[str], None] | None = None
_activities: dict[int, str] = {}  # the latest progress message of each working thread
_activities_lock = threading.Lock()


def listen(listener: Callable[[str], None] | None) -> None:
    """Send progress to `listener` instead of printing it, or print it again if that is None.

    The listener gets all work that is under way. A message lasts until its thread reports another or its step ends.
    """
    global _listener  # noqa: PLW0603 - a process has one display
    with _activities_lock:
        _listener = listener
        _activities.clear()


def _set_activity(text: str) -> None:
    with _activities_lock:
        if _listener:
            _activities[threading.get_ident()] = text
            _listener("; ".join(filter(None, _activities.values())))


def say(text: str) -> None:
    """Report the work that begins now, with the seconds since this process started."""
    if _listener:
        _set_activity(text)
        return
    # A single write, so that lines of parallel steps do not mix.
    print(f"[{time.monotonic() - _started:6.1f} s] {text}\n", end="", file=sys.stderr, flush=True)
