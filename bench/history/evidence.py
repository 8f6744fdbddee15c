"""Collect the evidence for a failed piece, including the logs of deleted Pods."""

from __future__ import annotations

import contextlib
import glob
import os
import shutil
import threading
from datetime import UTC, datetime
from pathlib import Path

from bench.common.contender import Contender
from bench.history.replay import ReplayResult, replay_logs
from dev.clients.dump import dump
from dev.clusters.install import NAMESPACE
from dev.host import DevError


class PodLogs:
    """Holds on to the logs of a namespace's containers while a piece runs.

    The kubelet deletes a container's log after two restarts, and all logs of a deleted Pod. Hard links preserve them.
    """

    def __init__(self, state: Path, namespace: str, folder: Path) -> None:
        self._state = state
        self._namespace = namespace
        self._folder = folder
        self._since = datetime.now(UTC)
        self._seen: set[int] = set()
        self._scan_lock = threading.Lock()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> PodLogs:
        shutil.rmtree(self._folder, ignore_errors=True)
        self._folder.mkdir(parents=True)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(timeout=10)

    def replayed(self) -> ReplayResult:
        """Check the transitions logged since this object was created against the protocol."""
        self._scan()
        return replay_logs(self._folder, self._since)

    def _run(self) -> None:
        while not self._stop.wait(1.0):
            self._scan()

    def _scan(self) -> None:
        with self._scan_lock:
            # Unlike Path.glob, this tolerates a Pod's folder being deleted during the scan.
            for name in glob.glob(f"*/podlogs/{self._namespace}_*/*/*.log", root_dir=self._state):  # noqa: PTH207
                with contextlib.suppress(OSError):
                    self._preserve(self._state / name)

    def _preserve(self, path: Path) -> None:
        inode = path.stat().st_ino
        if inode in self._seen:
            return
        self._seen.add(inode)
        pod = path.parent.parent.name.removeprefix(f"{self._namespace}_")
        target = self._folder / f"{pod}-{path.stem}-{inode}.log"
        try:
            os.link(path, target)
        except OSError:  # different file system: copy the current content instead
            shutil.copyfile(path, target)


def save_evidence(cluster: Contender, folder: Path) -> None:
    """Save the current resources, Lease, events and logs next to the history in `folder`."""
    try:
        dump(cluster.kubectl, [cluster.namespace, NAMESPACE], folder)
    except DevError as e:
        (folder / "dump-failed.txt").write_text(f"{e}\n")
