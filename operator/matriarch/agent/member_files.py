"""State that a member keeps across restarts, in `/var/lib/matriarch/member/`.

The files lie beside PGDATA, never inside it: pg_rewind and a base backup copy or wipe PGDATA, and a voter that forgets
its promise can acknowledge writes of two epochs. Every write is a temporary file, fsync, rename and fsync of the
directory, so a crash leaves the old content or the new. An unreadable file is never treated as a missing one.

Methods named `keep_*` copy objects of the API server to the volume in the background. An agent that starts during an
API outage relies on these copies, so a failed write is retried until it succeeds or a newer value replaces it. All
other methods block on the disk, and the agent calls them in a thread with a timeout.
"""

from __future__ import annotations

import json
import logging
import os
import secrets
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from matriarch.agent.volume.ballast import Ballast
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.files import fsync
from matriarch.postgres.member_address import ADDRESS_FILE

log = logging.getLogger(__name__)

FIRST_PAUSE, MAX_PAUSE = 1.0, 30.0  # seconds


class BackgroundFileWriter:
    """Write the newest version of a file in a background thread, and retry on failure.

    `write` must replace the file durably. Only one thread calls it, and superseded versions are skipped.
    """

    def __init__(self, what: str, write: Callable[[dict[str, Any]], None]) -> None:
        self._what = what
        self._write = write
        self._wanted: dict[str, Any] | None = None
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None

    def keep(self, content: dict[str, Any]) -> None:
        """Schedule `content` to be written, and return immediately."""
        with self._changed:
            self._wanted = content
            self._changed.notify()
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name=f"copy of {self._what}", daemon=True)
                self._thread.start()

    def _run(self) -> None:
        pause = FIRST_PAUSE
        while True:
            with self._changed:
                while self._wanted is None:
                    self._changed.wait()
                content = self._wanted
            try:
                self._write(content)
            except (MatriarchError, OSError) as error:
                log.error("cannot write the local copy of %s: %s", self._what, error)
                with self._changed:
                    if self._wanted is content:
                        self._changed.wait(pause)
                pause = min(2 * pause, MAX_PAUSE)
                continue
            pause = FIRST_PAUSE
            with self._changed:
                if self._wanted is content:
                    self._wanted = None


FOLDER = Path("/var/lib/matriarch/member")

PROMISE = "promise.json"
FENCED = "fenced.json"
INCARNATION = "incarnation.json"
LEASE = "lease.json"
CONFIG = "config.json"
DOCTOR = "doctor.json"
SETTINGS = "settings.json"


@dataclass(frozen=True, slots=True)
class Incarnation:
    """The identity of a volume's data, renewed by each initdb, clone or restore. `claim_uid` is the PVC's UID."""

    id: str
    claim_uid: str


class MemberFiles:
    """The member's files in `folder`. The directory is created if it is missing, but its parent must exist."""

    def __init__(self, folder: Path = FOLDER, reserve: Ballast | None = None) -> None:
        self.folder = folder
        self._reserve = reserve
        self._epochs = threading.Lock()
        self._lease_copy = BackgroundFileWriter("the Lease", self.write_lease)
        self._config_copy = BackgroundFileWriter("the configuration", self.write_config)
        self._settings_copy = BackgroundFileWriter("PostgreSQL's settings", self.write_settings)
        self._address_copy = BackgroundFileWriter("the Pod's address", self.write_address)
        if not folder.is_dir():
            folder.mkdir(mode=0o700)
            fsync(folder.parent)

    def promise(self) -> int:
        """Return the highest epoch promised, or 0."""
        return self._read_epoch(PROMISE)

    def write_promise(self, epoch: int) -> None:
        """Record a promise durably. Repeating an epoch is allowed, and a lower epoch raises Refused."""
        self._write_epoch(PROMISE, epoch, "promised")

    def fenced(self) -> int:
        """Return the highest epoch in which this member fenced itself, or 0."""
        return self._read_epoch(FENCED)

    def write_fenced(self, epoch: int) -> None:
        """Record a fence durably. Repeating an epoch is allowed, and a lower epoch raises Refused."""
        self._write_epoch(FENCED, epoch, "fenced")

    def incarnation(self) -> Incarnation | None:
        """Return the stored incarnation, whichever PVC it was written for, or None if there is none."""
        content = self._read(INCARNATION)
        if content is None:
            return None
        match content:
            case {"id": str(id_), "claim_uid": str(claim_uid)} if id_:
                return Incarnation(id_, claim_uid)
        raise self._corrupt(INCARNATION, 'expected the keys "id" and "claim_uid"')

    def ensure_incarnation(self, claim_uid: str) -> Incarnation:
        """Return this volume's incarnation. Create a new one if there is none or it was written for another PVC.

        A volume created from a snapshot carries the ID of its source, so only the PVC's UID tells the two apart.
        """
        known = self.incarnation()
        if known is not None and known.claim_uid == claim_uid:
            return known
        return self.renew_incarnation(claim_uid)

    def renew_incarnation(self, claim_uid: str) -> Incarnation:
        """Create a new incarnation durably. Call this before the volume's data is wiped, cloned or restored."""
        if not claim_uid:
            raise Refused("The PVC's UID is empty, so a copied volume could not be detected: set MATRIARCH_CLAIM_UID.")
        # Only 48 bits, because "instance-incarnation" must fit the 63 characters of application_name.
        incarnation = Incarnation(secrets.token_hex(6), claim_uid)
        self._write(INCARNATION, {"id": incarnation.id, "claim_uid": incarnation.claim_uid})
        return incarnation

    def lease(self) -> dict[str, Any] | None:
        """Return the stored copy of the newest Lease seen, or None if there is none."""
        return self._read(LEASE)

    def keep_lease(self, lease: dict[str, Any]) -> None:
        """Store a copy of the Lease in the background. The caller must ensure that it is the newest."""
        self._lease_copy.keep(lease)

    def keep_config(self, config: dict[str, Any]) -> None:
        """Store a copy of the configuration in the background."""
        self._config_copy.keep(config)

    def keep_settings(self, settings: dict[str, Any]) -> None:
        """Store PostgreSQL's last working settings in the background."""
        self._settings_copy.keep(settings)

    def keep_address(self, address: str) -> None:
        """Store the Pod's IP address in the background, for backup Jobs that mount this volume."""
        self._address_copy.keep({"address": address})

    def write_address(self, content: dict[str, Any]) -> None:
        """Write the Pod's address if it has changed."""
        self._write_changed(ADDRESS_FILE, content)

    def write_lease(self, lease: dict[str, Any]) -> None:
        """Write the copy of the Lease if it has changed. The caller must ensure that it is the newest."""
        self._write_changed(LEASE, lease)

    def config(self) -> dict[str, Any] | None:
        """Return the stored copy of the newest ClusterConfig seen, or None if there is none."""
        return self._read(CONFIG)

    def write_config(self, config: dict[str, Any]) -> None:
        """Write the copy of the configuration if it has changed."""
        self._write_changed(CONFIG, config)

    def repair_history(self) -> dict[str, Any] | None:
        """Return the history of replica repairs, or None. An unreadable file counts as missing: it holds no promise."""
        try:
            return self._read(DOCTOR)
        except Corrupt:
            return None

    def write_repair_history(self, history: dict[str, Any]) -> None:
        """Write the repair history durably, so that a restarted agent does not repeat repairs that did not help."""
        self._write_changed(DOCTOR, history)

    def settings(self) -> dict[str, Any] | None:
        """Return the settings with which PostgreSQL last accepted connections, or None if missing or unreadable.

        See `agent/volume/last_good_config.py`.
        """
        try:
            return self._read(SETTINGS)
        except Corrupt:
            return None

    def write_settings(self, settings: dict[str, Any]) -> None:
        """Write PostgreSQL's last working settings if they have changed."""
        self._write_changed(SETTINGS, settings)

    def _read_epoch(self, name: str) -> int:
        content = self._read(name)
        if content is None:
            return 0
        match content:
            case {"epoch": int(epoch)} if epoch >= 0 and not isinstance(epoch, bool):
                return epoch
        raise self._corrupt(name, 'expected the key "epoch" with a non-negative integer')

    def _write_epoch(self, name: str, epoch: int, verb: str) -> None:
        # Serialize the writes. One whose caller timed out continues in its thread, and must not overwrite a later one.
        with self._epochs:
            known = self._read_epoch(name)
            if epoch < known:
                raise Refused(f"Epoch {epoch} cannot be {verb}: epoch {known} already is, and epochs never decrease.")
            if epoch > known:
                self._write(name, {"epoch": epoch})

    def _read(self, name: str) -> dict[str, Any] | None:
        try:
            raw = (self.folder / name).read_bytes()
        except FileNotFoundError:
            return None
        try:
            content = json.loads(raw)
        except ValueError as error:
            raise self._corrupt(name, str(error)) from error
        if not isinstance(content, dict):
            raise self._corrupt(name, "it is not a JSON object")
        return content

    def _write_changed(self, name: str, content: dict[str, Any]) -> None:
        try:
            same = self._read(name) == content
        except Corrupt:
            same = False  # the file is only a copy of what the API server has, so replacing it loses nothing
        if not same:
            self._write(name, content)

    def _write(self, name: str, content: dict[str, Any]) -> None:
        if self._reserve is not None:
            self._reserve.retry_if_full(lambda: self._write_once(name, content))
        else:
            self._write_once(name, content)

    def _write_once(self, name: str, content: dict[str, Any]) -> None:
        temporary = self.folder / f".{name}.new"
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(json.dumps(content, sort_keys=True).encode() + b"\n")
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(self.folder / name)
        fsync(self.folder)

    def _corrupt(self, name: str, reason: str) -> Corrupt:
        return Corrupt(
            f"{self.folder / name} cannot be read ({reason}), and this instance cannot run safely without its "
            "recorded state: delete its Pod and PersistentVolumeClaim to re-clone it."
        )
