"""A real application writes through faults, and then its machine is lost.

With CONTINUOUS_SECONDS=600, it writes for ten minutes, with the product's own intervals and a store outage of two
minutes.
"""

from __future__ import annotations

import os
import threading
import time
from dataclasses import dataclass
from datetime import datetime, timedelta

import pytest

from dev.applications.wagtail import Wagtail
from dev.host import DevError
from dev.servers import s3
from tests.postgres.backup.faultproxy import Fault, in_front_of
from tests.postgres.continuous.machine import eventually
from tests.support.project import bucket_settings

SECONDS = float(os.environ.get("CONTINUOUS_SECONDS", "60"))
IS_FULL = SECONDS >= 600
MAX_LOSS = timedelta(seconds=90)
_DIGESTS = r"""
SELECT format('SELECT %L, md5(string_agg(t::text, $$,$$ ORDER BY t::text)) FROM %I t', tablename, tablename)
FROM pg_tables WHERE schemaname = 'public' ORDER BY 1 \gexec
"""
_PAGES = "SELECT slug FROM wagtailcore_page"


@dataclass(frozen=True)
class State:
    time: str
    digests: list[str]
    pages: set[str]


def read_state(server, database="site") -> State:
    return State(server.now(), server.sql(_DIGESTS, database=database), set(server.sql(_PAGES, database=database)))


def write(site, server, history, ended):
    while not ended.is_set():
        try:
            site.use()
            history.append(read_state(server))
        except (DevError, AssertionError):  # The database is restarting.
            time.sleep(1)


@pytest.mark.timeout(SECONDS + 900)
def test_new_machine_recovers_recent_writes_and_earlier_times(new_server, new_project, folder):
    server = new_server(has_shop=False)
    server.sql("CREATE DATABASE site", database="postgres")
    site = Wagtail(server.url(database="site"), folder / "media").create(articles=3)
    history: list[State] = []
    ended = threading.Event()
    writer = threading.Thread(target=write, args=(site, server, history, ended))
    pace = {"is_fast": False} if IS_FULL else {"patch": "archiver.MIN_INTERVAL = 8.0"}

    def keep_writing(fraction: float) -> None:
        states = len(history)
        time.sleep(SECONDS * fraction)
        eventually(lambda: len(history) > states, "the application writes")

    with s3.temporary(folder / "s3") as bucket, in_front_of(bucket) as proxy:
        bucket.make_bucket("backups")
        settings = bucket_settings(proxy.server)
        project = new_project(server, **settings, DATABASE_URL=site.url)
        serve = project.serve(**pace)
        serve.await_event("BaseBackupComplete")
        writer.start()
        try:
            keep_writing(0.15)
            serve.kill()
            keep_writing(0.05)
            serve = project.serve(**pace)
            keep_writing(0.15)
            proxy.inject(1, Fault.RESET, persistent=True)
            keep_writing(0.2)
            proxy.clear_faults()
            keep_writing(0.1)
            # A restart between a switch and its upload is a gap by design, which another test covers.
            project.await_archived(store=project.bucket())
            server.restart()
            keep_writing(0.35)
            must_survive = history[-1]
            if not IS_FULL:  # This run is shorter than the allowed loss.
                project.await_archived(must_survive.time, project.bucket())
            lost_at = datetime.fromisoformat(server.now())
            serve.kill()
            server.stop(crash=True)
        finally:
            ended.set()
            writer.join()
        if IS_FULL:
            must_survive = [state for state in history if lost_at - datetime.fromisoformat(state.time) >= MAX_LOSS][-1]

        successor = new_server(has_shop=False)
        site = site.at(successor.url(database="site"))
        project = new_project(successor, **settings, DATABASE_URL=site.url)
        restored = project.run("restore", "--yes")
        loss = lost_at - datetime.fromisoformat(restored["state_time"])
        print(f"{len(history)} states in {SECONDS:g} s; the last {loss.total_seconds():.0f} s were lost")
        assert not IS_FULL or loss < MAX_LOSS
        assert read_state(successor).pages >= must_survive.pages

        earlier = history[: history.index(must_survive) + 1]
        for number in range(5):
            state = earlier[number * (len(earlier) - 1) // 4]
            project.run("restore", "--to", successor.url(database=f"copy{number}"), "--target-time", state.time)
            assert read_state(successor, f"copy{number}").digests == state.digests

        project.run("backup", "--same-database")
        serve = project.serve()
        serve.await_event("BaseBackupComplete")
        site.use()
        continued = read_state(successor)
        project.await_archived(continued.time, project.bucket("generation-2"))
        assert project.attempt("status").returncode == 0
        site.use()
        project.run("restore", "--yes", "--target-time", continued.time)
        assert read_state(successor).digests == continued.digests
        serve.stop()

        objects = [path for path in (folder / "s3" / "data").rglob("*") if path.is_file()]
        assert {entry.key.rpartition(".")[2] for entry in project.bucket().list("")} == {"enc", "json"}
        assert not any(word in path.read_bytes() for path in objects for word in (b"bulletin", b"wagtailcore"))
