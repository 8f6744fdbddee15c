"""`serve` archives the last commits when it is asked to stop, or reports in time that it could not."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import time
from datetime import datetime, timedelta

import pytest

from dev.servers import s3
from tests.postgres.backup.faultproxy import Fault, in_front_of
from tests.support.postgres import PATIENCE
from tests.support.project import bucket_settings

RARE_SWITCHES = "archiver._Connection._is_switch_due = lambda _: False"
NO_HURRY = f"from matriarch.serve import continuous; continuous.FINISH_SECONDS = {PATIENCE}"
COMPOSE_TIMEOUT = 10.0
SLOW_MACHINE = 10.0  # seconds; a process that waits for a silent peer takes at least a minute


def stated_time(serve):
    (line,) = (line for line in serve.output.splitlines() if " LastCommitsNotStored: " in line)
    return datetime.fromisoformat(re.findall(r"\d{4}-\S+Z", line)[1])


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_planned_move_loses_nothing(new_server, new_project, number):
    server = new_server(15)
    project = new_project(server)
    serve = project.serve(patch=f"{RARE_SWITCHES}\n{NO_HURRY}")
    serve.await_event("BaseBackupComplete")
    serve.await_event("BackupComplete")
    server.add_note(1)

    serve.process.send_signal(number)

    assert serve.process.wait(PATIENCE) == 0
    assert "LastCommitsStored" in serve.output
    assert server.slots() == []
    server.stop()
    other = new_server(15, has_shop=False)
    project.run("restore", "--to", other.url())
    assert other.notes() == [1]


@pytest.mark.parametrize("fault", ["database down", "database silent", "store down", "store silent"])
def test_failure_is_reported_in_time_with_the_recovery_point(new_server, new_project, folder, fault):
    server = new_server(15)
    with s3.temporary(folder / "s3") as bucket, in_front_of(bucket) as proxy:
        bucket.make_bucket("backups")
        project = new_project(server, **bucket_settings(proxy.server))
        serve = project.serve(patch=RARE_SWITCHES)
        serve.await_event("BaseBackupComplete")
        archived = server.now()
        server.write_segments(1)
        project.await_archived(archived, project.bucket())
        time.sleep(1)
        unsaved = datetime.fromisoformat(server.add_note(1))
        paused = []
        if fault == "database down":
            server.stop()
        elif fault == "database silent":
            paused = [int(pid) for pid in server.sql("SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()")]
            paused.append(int((server.data / "postmaster.pid").read_text().split()[0]))
        else:
            proxy.inject(1, Fault.STALLED if fault == "store silent" else Fault.SLOW_DOWN, persistent=True)
        try:
            signal_all(paused, signal.SIGSTOP)
            serve.process.terminate()
            assert serve.process.wait(COMPOSE_TIMEOUT + SLOW_MACHINE) == 1
        finally:
            signal_all(paused, signal.SIGCONT)

    assert datetime.fromisoformat(archived) - timedelta(seconds=1) <= stated_time(serve) < unsaved


def signal_all(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


def test_second_signal_stops_at_once(new_server, new_project, folder):
    server = new_server(15)
    with s3.temporary(folder / "s3") as bucket, in_front_of(bucket) as proxy:
        bucket.make_bucket("backups")
        serve = new_project(server, **bucket_settings(proxy.server)).serve(patch=NO_HURRY)
        serve.await_event("BaseBackupComplete")
        proxy.inject(1, Fault.STALLED, persistent=True)
        serve.process.terminate()
        time.sleep(2)
        assert serve.process.poll() is None
        serve.process.terminate()
        assert serve.process.wait(SLOW_MACHINE) == 130
