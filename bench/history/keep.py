"""What is kept of a piece that went wrong: all that tells why, also from pods that are gone by then."""

from __future__ import annotations

import contextlib
import os
import shutil
import threading
from datetime import UTC, datetime
from pathlib import Path

from bench.common.contender import Contender
from bench.history.lawful import Replayed, replayed
from dev.clients.dump import dump
from dev.clusters.install import NAMESPACE
from dev.host import DevError


class PodLogs:
    """Holds on to the logs of a namespace's containers while a piece runs.

    The kubelet deletes the log of a container that was replaced twice, and all of a deleted pod. A second name for the
    same file keeps it.
    """

    def __init__(self, state: Path, namespace: str, folder: Path) -> None:
        self._state = state
        self._namespace = namespace
        self._folder = folder
        self._since = datetime.now(UTC)
        self._seen: set[int] = set()
        self._looking = threading.Lock()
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

    def replayed(self) -> Replayed:
        """What the agents' transitions say, from the beginning to now."""
        self._look()
        return replayed(self._folder, self._since)

    def _run(self) -> None:
        while not self._stop.wait(1.0):
            self._look()

    def _look(self) -> None:
        with self._looking:
            for path in self._state.glob(f"*/podlogs/{self._namespace}_*/*/*.log"):
                with contextlib.suppress(OSError):
                    self._take(path)

    def _take(self, path: Path) -> None:
        number = path.stat().st_ino
        if number in self._seen:
            return
        self._seen.add(number)
        pod = path.parent.parent.name.removeprefix(f"{self._namespace}_")
        target = self._folder / f"{pod}-{path.stem}-{number}.log"
        try:
            os.link(path, target)
        except OSError:  # another file system: what is there now, at least
            shutil.copyfile(path, target)


def evidence(cluster: Contender, folder: Path) -> None:
    """The resources, the Lease, events, and logs of now, beside the history that is in the folder already."""
    try:
        dump(cluster.kubectl, [cluster.namespace, NAMESPACE], folder)
    except DevError as e:
        (folder / "dump-failed.txt").write_text(f"{e}\n")
