"""Entry point of a SQLite cluster's Pod. Controllers write this module's name into Pods.

The process creates the database, watches it, and serves the newest report and the readiness probe over HTTP.
"""

from __future__ import annotations

import argparse
import json
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from dataclasses import replace
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from matriarch.backup.sqlite.pod_monitor import Monitor
from matriarch.backup.sqlite.pod_volume import create_database
from matriarch.common.errors import MatriarchError
from matriarch.common.logs import configure_logging
from matriarch.common.reasons import Reason
from matriarch.common.records import without_defaults
from matriarch.decide.sqlite.report import PORT, READY_PATH, STATUS_PATH, Fault, Report

log = logging.getLogger("matriarch.sqlite")

POLL_INTERVAL = 2.0  # seconds
RESTART_DELAY = 5.0  # seconds


class StatusServer(ThreadingHTTPServer):
    """Serves `report`. An empty address means all addresses, of both IP families where the node has them."""

    report: Report | None = None

    def __init__(self, address: str) -> None:
        super().__init__((address, PORT), _Handler, bind_and_activate=False)
        self.socket.close()
        both = not address and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if both else socket.AF_INET
        self.socket = socket.create_server((address, PORT), family=family, dualstack_ipv6=both)


class _Handler(BaseHTTPRequestHandler):
    server: StatusServer
    timeout = 5

    def do_GET(self) -> None:
        report = self.server.report
        if self.path not in (STATUS_PATH, READY_PATH):
            self.send_error(HTTPStatus.NOT_FOUND)
        elif report is None or (self.path == READY_PATH and report.fault is not None):
            self.send_error(HTTPStatus.SERVICE_UNAVAILABLE)
        else:
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(without_defaults(report)).encode())

    def log_message(self, *_: object) -> None:
        """Log no requests: the probes alone would fill the log."""


def _keep_monitor_running(path: Path) -> None:
    """Run the process that exports metrics and insights. It is separate, so that it cannot affect the probe."""
    command = ["nice", "-n", "10", sys.executable, "-m", "matriarch.monitor", "--sqlite", str(path)]
    while True:
        status = subprocess.run(command, stdin=subprocess.DEVNULL, check=False).returncode
        log.warning("the monitor exited with status %s; restarting it", status)
        time.sleep(RESTART_DELAY)


def try_to_create(path: Path) -> Fault | None:
    try:
        create_database(path)
    except MatriarchError as error:
        if getattr(error, "reason", "") != Reason.PERMISSION_DENIED:
            return Fault(reason="DatabaseUnreadable", message=str(error))
        # The kubelet sets the group of some volumes only for the first Pod that mounts them.
        message = (
            f"The volume is not writable for user {os.geteuid()}, as when the application mounted it first. Set "
            f"securityContext.fsGroup: {os.getegid()} in the application's Pod template. Then stop the application, "
            "and delete this Pod."
        )
        return Fault(reason="VolumeNotWritable", message=message)
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description="Watch the database file of a SQLite cluster.")
    parser.add_argument("path", type=Path)
    parser.add_argument("--create", action="store_true", help="create the database if its directory is missing")
    parser.add_argument("--monitor", action="store_true", help="export metrics and insights")
    arguments = parser.parse_args()
    configure_logging(stream=sys.stderr)
    monitor = Monitor(arguments.path)
    # As PID 1, the process would ignore SIGTERM. It is safe to end at any point.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    server = StatusServer("")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while arguments.create and (fault := try_to_create(arguments.path)) is not None:
        log.error("%s", fault.message)
        server.report = replace(Monitor(arguments.path).poll(), fault=fault)
        time.sleep(RESTART_DELAY)
    if arguments.monitor:
        threading.Thread(target=_keep_monitor_running, args=(arguments.path,), daemon=True).start()
    log.info("watching %s", arguments.path)
    while True:
        server.report = monitor.poll()
        time.sleep(POLL_INTERVAL)
