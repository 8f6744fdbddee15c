"""Run Litestream beside a SQLite database, and report how far it has shipped.

Litestream is a child process. It is restarted when it exits, when its credentials change and when the database file is
replaced, and it is stopped while a restore asks for a pause.

Litestream's own `last_sync_at` advances even while it cannot read the database. The sidecar therefore requests a sync
once per interval through the control socket. Success proves that every earlier commit is in the store.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import logging
import os
import signal
import socket
import subprocess
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from matriarch.backup.sqlite.litestream import config
from matriarch.backup.sqlite.litestream.pause import is_pause_requested, permission_to_ship
from matriarch.backup.sqlite.shipping_state import MAX_ERROR_LENGTH, read_state, write_state
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.logs import configure_logging
from matriarch.decide.sqlite.shipping import ShippingState
from matriarch.jobs.shipping_spec import PROGRAM, RUN_FOLDER, SPEC_VARIABLE, ShippingSpec
from matriarch.repository.names import timestamp
from matriarch.sql.sqlite.database import open_for_writing
from matriarch.sql.sqlite.reading import read_database

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25
RETRY_SECONDS = 2.0
SYNC_TIMEOUT = 3600  # seconds; the first sync uploads the whole database
HEARTBEAT_SECONDS = 3600.0


class _TablesDroppedError(Unavailable):
    """Litestream's tables were dropped, as by a schema reset. It creates them only when it starts."""


class Sidecar:
    """Supervises one Litestream process. `folder` receives the configuration, the control socket and the state."""

    def __init__(self, spec: ShippingSpec, program: Path, folder: Path) -> None:
        self._spec = spec
        self._program = program
        self._folder = folder
        self._database = Path(spec.database)
        self._socket = folder / "control.sock"
        self._reporting = threading.Lock()
        self._next_heartbeat = time.monotonic() + HEARTBEAT_SECONDS

    def run(self, stop: threading.Event) -> None:
        """Ship until `stop` is set."""
        while not self._database.exists() and not stop.wait(POLL_SECONDS):
            pass  # the other container creates it
        while not stop.is_set():
            try:
                with permission_to_ship(self._database) as lock:
                    if lock is not None:
                        self._run_litestream(lock, stop)
            except (MatriarchError, OSError) as error:
                self._report_error(str(error))
                stop.wait(RETRY_SECONDS)
            stop.wait(POLL_SECONDS)

    def _run_litestream(self, lock: int, stop: threading.Event) -> None:
        inputs = self._read_inputs()
        _require_same_page_size(self._database)
        file = self._folder / "litestream.yml"
        file.write_text(json.dumps(config.shipping_config(self._spec, self._socket)))  # JSON is valid YAML
        self._socket.unlink(missing_ok=True)
        child = subprocess.Popen(
            [self._program, "replicate", "-no-expand-env", "-config", file],
            env=config.environment(self._spec.store),
            pass_fds=[lock],
        )
        ended = threading.Event()  # the confirmer sets it to ask for a restart
        confirmer = threading.Thread(target=self._confirm_syncs, args=[ended], daemon=True)
        confirmer.start()
        try:
            while not (stop.wait(POLL_SECONDS) or ended.is_set() or is_pause_requested(self._database)):
                if self._read_inputs() != inputs:
                    return
                if child.poll() is not None:
                    raise Unavailable(f"Litestream exited with code {child.returncode}; see the container's log.")
        finally:
            ended.set()
            _terminate(child)
            confirmer.join(RETRY_SECONDS)

    def _read_inputs(self) -> list[object]:
        """Return what Litestream reads only when it starts."""
        return [self._database.stat().st_ino, *(f.read_bytes() for f in config.credential_files(self._spec.store))]

    def _confirm_syncs(self, ended: threading.Event) -> None:
        interval = self._spec.sync_interval_milliseconds / 1000
        delay = POLL_SECONDS
        while not ended.wait(delay):
            if not self._socket.exists():
                continue
            started = datetime.now(UTC)
            try:
                request_sync(self._socket, self._database)
            except Unavailable as error:
                if not ended.is_set():
                    self._report_error(str(error))
                if isinstance(error, _TablesDroppedError):
                    ended.set()
                delay = min(interval, RETRY_SECONDS)
                continue
            with self._reporting:
                write_state(self._folder, ShippingState(shipped_until=timestamp(started)))
            self._write_heartbeat()
            delay = max(0.0, interval - (datetime.now(UTC) - started).total_seconds())

    def _write_heartbeat(self) -> None:
        """Change a row in Litestream's own table once an hour, so that an idle database still gets daily snapshots.

        Otherwise the first snapshot after a long idle time would expire all earlier ones, and with them the state
        before the write that ended the idle time.
        """
        if time.monotonic() < self._next_heartbeat:
            return
        with contextlib.suppress(MatriarchError):  # the application is writing; the next sync tries again
            with open_for_writing(self._database, busy_timeout=1.0) as db:
                db.execute("INSERT INTO _litestream_seq VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET seq = seq + 1")
            self._next_heartbeat = time.monotonic() + HEARTBEAT_SECONDS

    def _report_error(self, message: str) -> None:
        with self._reporting:
            state = read_state(self._folder)
            if state.error is None:
                log.error("shipping failed: %s", message)
            write_state(self._folder, replace(state, error=message[:MAX_ERROR_LENGTH]))


def request_sync(control_socket: Path, database: Path) -> None:
    """Wait until Litestream has uploaded every commit so far. Raises Unavailable."""
    request = json.dumps({"path": str(database), "wait": True, "timeout": SYNC_TIMEOUT})
    try:
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(SYNC_TIMEOUT + 10)
            connection.sock.connect(str(control_socket))
            connection.request("POST", "/sync", request)
            response = connection.getresponse()
            answer = json.load(response)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Unavailable(f"Litestream does not answer: {error}") from error
    if response.status != http.HTTPStatus.OK:
        message = str(answer.get("error", answer))
        raise _TablesDroppedError(message) if "no such table: _litestream" in message else Unavailable(message)


def _require_same_page_size(database: Path) -> None:
    """Raise Refused if the page size has changed. Litestream would continue, but could not restore what it ships."""
    size = str(read_database(database, lambda connection: connection.pragma("page_size")))
    record = database.with_name(f".{database.name}-litestream.page-size")
    shipped = record.read_text() if record.exists() else ""
    if not shipped:
        record.write_text(size)
    elif shipped != size:
        raise Refused(
            f"The database's page size has changed from {shipped} to {size}, and Litestream cannot continue across "
            "that change; restore a backup into a new cluster."
        )


def _terminate(child: subprocess.Popen[bytes]) -> None:
    """Stop Litestream, which first ships what is pending."""
    child.terminate()
    try:
        child.wait(config.SHUTDOWN_SECONDS + 5)
    except subprocess.TimeoutExpired:
        child.kill()
        child.wait()


def main() -> None:
    configure_logging()
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    spec = msgspec.json.decode(os.environ[SPEC_VARIABLE], type=ShippingSpec)
    Sidecar(spec, Path(PROGRAM), Path(RUN_FOLDER)).run(stop)
