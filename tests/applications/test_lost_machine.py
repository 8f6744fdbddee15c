"""Wagtail writes to SQLite under continuous backups, through faults, until its machine is lost.

MATRIARCH_SCENARIO_SECONDS sets how long it writes. With 600, the interval, the outage and the loss are those of
production: 30 s, two minutes and at most 90 s.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dev.applications.wagtail import Wagtail
from dev.clients.kubectl import wait
from dev.servers import s3
from tests.sqlite.support import Project, execute, query

SECONDS = float(os.environ.get("MATRIARCH_SCENARIO_SECONDS", "80"))
INTERVAL = max(1.0, SECONDS / 20)
MAX_LOSS = max(20.0, 3 * INTERVAL)  # seconds; a busy machine needs the minimum
MARKER = "confidential-story"
TITLES = f"SELECT title FROM wagtailcore_page WHERE title LIKE '{MARKER}%' ORDER BY id"
# Each page is one transaction, with its revision, its log entries and its place in the search index.
PUBLISH = """
import json, time, uuid
from django.db import transaction
from wagtail.models import Page
with open({history!r}, "a", buffering=1) as history:
    while True:
        title = "{marker}-" + uuid.uuid4().hex
        print(json.dumps([title, "begun", time.time()]), file=history)
        with transaction.atomic():
            page = Page.objects.get(depth=1).add_child(instance=Page(title=title, slug=title, live=False))
            page.save_revision().publish()
        print(json.dumps([title, "committed", time.time()]), file=history)
        time.sleep(0.2)
"""

pytestmark = pytest.mark.timeout(SECONDS + 900)


class Machine(Project):
    """A project whose only store is a bucket."""

    def __init__(self, folder: Path, server: s3.S3Server, key: str, processes: contextlib.ExitStack) -> None:
        folder.mkdir()
        super().__init__(folder)
        self.key_file.write_text(key)
        self.store_options = ["--store", "s3://backups/site", "--endpoint", server.endpoint]
        self.environment |= {
            "AWS_ACCESS_KEY_ID": server.access_key,
            "AWS_SECRET_ACCESS_KEY": server.secret_key,
            "AWS_DEFAULT_REGION": s3.REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "REPLICATION_SYNC_INTERVAL": str(round(INTERVAL * 1000)),
            "XDG_STATE_HOME": str(folder / "state"),
        }
        self.site = Wagtail(f"file:{self.database}", folder.with_name("media"))
        self._processes = processes

    def serve(self) -> subprocess.Popen[bytes]:
        options = ["--url", "file:dev.db", "--port", "0", "--key-file", "key", *self.store_options]
        command = [sys.executable, "-m", "matriarch.cli.main", "serve", "--continuous", *options]
        return self._own(subprocess.Popen(command, cwd=self.folder, env=self.environment))

    def publish(self, history: Path) -> subprocess.Popen[bytes]:
        return self._own(self.site.start(PUBLISH.format(history=str(history), marker=MARKER)))

    def titles_at(self, target: float) -> list[str]:
        time_text = datetime.fromtimestamp(target, UTC).isoformat()
        self.json("restore", "--to", f"file:{target}.db", "--target-time", time_text)
        return query(self.folder / f"{target}.db", TITLES)

    def _own(self, process: subprocess.Popen[bytes]) -> subprocess.Popen[bytes]:
        self._processes.callback(kill, process)
        return process


def kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


def titles_before(history: Path, event: str, limit: float) -> list[str]:
    entries = map(json.loads, history.read_text().splitlines())
    return [title for title, kind, at in entries if kind == event and at <= limit]


def assert_state_of(titles: list[str], history: Path, target: float) -> None:
    """It has every page that is old enough, none that was begun later, and no page without its predecessors."""
    committed = titles_before(history, "committed", target)
    present = [title for title in committed if title in titles]
    assert present == committed[: len(present)]
    assert set(titles_before(history, "committed", target - MAX_LOSS)) <= set(titles)
    assert set(titles) <= set(titles_before(history, "begun", target))


def test_new_machine_recovers_the_site_and_protects_it_again(tmp_path: Path) -> None:
    history = tmp_path / "history"
    history.touch()
    key = os.urandom(32).hex()
    with s3.temporary(tmp_path / "s3") as server, contextlib.ExitStack() as processes:
        server.make_bucket("backups")

        def objects() -> list[str]:
            pages = server.client().get_paginator("list_objects_v2").paginate(Bucket="backups")
            return [entry["Key"] for page in pages for entry in page.get("Contents", ())]

        def chains() -> set[str]:
            return {name.rpartition("/")[0] for name in objects() if name.endswith(".pages.gz.enc")}

        old = Machine(tmp_path / "machine", server, key, processes)
        old.site.create()
        execute(old.database, "PRAGMA journal_mode = WAL")
        serve = old.serve()
        application = old.publish(history)
        wait("the first changes", lambda: chains() and history.read_text(), timeout=300)
        start = time.time()

        def wait_until(share: float) -> float:
            time.sleep(max(0.0, start + share * SECONDS - time.time()))
            assert (serve.poll(), application.poll()) == (None, None)
            return time.time()

        targets = [wait_until(0.15)]
        kill(serve)
        serve = old.serve()
        targets.append(wait_until(0.35))
        server.stop()
        wait_until(0.55)
        server.start()
        targets.append(wait_until(0.75))
        kill(application)
        application = old.publish(history)
        targets += [wait_until(0.85), wait_until(0.95)]
        lost_at = wait_until(1.0)
        kill(serve)
        kill(application)
        shutil.rmtree(old.folder)

        new = Machine(tmp_path / "machine", server, key, processes)
        new.json("restore", "--to", "file:dev.db")
        recovered = query(new.database, TITLES)
        assert len(recovered) > SECONDS / 4
        assert_state_of(recovered, history, lost_at)
        for target in targets:
            assert_state_of(new.titles_at(target), history, target)

        earlier_chains = chains()
        serve = new.serve()
        wait("a new chain", lambda: chains() - earlier_chains, timeout=300)
        assert new.site.use().session_user == "admin"  # This publishes a page.
        data = new.site.dumpdata()
        serve.terminate()
        assert serve.wait(timeout=60) == 0
        new.json("restore", "--to", "file:copy.db")
        assert new.site.at(f"file:{new.folder / 'copy.db'}").dumpdata() == data
        assert new.json("verify")["whole"]
        assert new.json("drill")["change_sets"] > 0

        for name in objects():
            content = server.client().get_object(Bucket="backups", Key=name)["Body"].read()
            assert content.startswith(b"MTRBKUP") or name.endswith(".json")
            assert MARKER.encode() not in content
            assert b"wagtailcore" not in content
