"""The handler of a MaintenanceSchedule's Job. It writes its progress and results to the ConfigMap of the report."""

from __future__ import annotations

import asyncio
import json
import logging
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

import msgspec

from matriarch.common.errors import MatriarchError
from matriarch.common.migration_paths import CREDENTIALS_FOLDER
from matriarch.common.reasons import Reason
from matriarch.decide.maintenance.report import bounded
from matriarch.insights.postgresql.server import Server
from matriarch.jobs.maintenance_spec import CLEANUP_CERTIFICATE, CLEANUP_KEY, PROGRESS_KEY, RESULTS_KEY, MaintainTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec
from matriarch.kube.client import Kube
from matriarch.maintenance.postgresql import APPLICATION_NAME, PostgresDatabase
from matriarch.maintenance.runner import Database, Runner
from matriarch.maintenance.sqlite import SqliteDatabase
from matriarch.postgres.temporary_login import CLEANUP_LOGIN
from matriarch.sql import server as postgresql
from matriarch.sql.sessions import Connection
from matriarch.sql.sqlite.check_request import request_check

log = logging.getLogger(__name__)

PROGRESS_INTERVAL = 5.0  # seconds
SAVE_ATTEMPTS = 4


async def run_maintenance(job: Job, task: MaintainTask) -> Result:
    runner = Runner(_database(job.spec, task), task)
    kube = Kube.connect()

    async def save(key: str, text: str) -> bool:
        try:
            await kube.patch("ConfigMap", job.spec.cluster.namespace, task.config_map, {"data": {key: text}})
        except MatriarchError as error:
            log.warning("cannot write to ConfigMap %s: %s", task.config_map, error)
            return False
        return True

    async def report_progress() -> None:
        reported = None
        while True:
            await asyncio.sleep(PROGRESS_INTERVAL)
            if (activity := runner.pace.activity) != reported and await save(PROGRESS_KEY, activity):
                reported = activity

    reporter = asyncio.ensure_future(report_progress())
    try:
        await runner.run()
    finally:  # A run that is stopped has still deleted rows, so its results are saved too.
        reporter.cancel()
        results = json.dumps(msgspec.to_builtins(bounded(runner.results)))
        log.info("results: %s", results)
        for attempt in range(SAVE_ATTEMPTS):
            await asyncio.sleep(attempt * 2)
            if await save(RESULTS_KEY, results):
                break
        await kube.close()
    return Result(ok=True, task="maintain", reason=Reason.COMPLETED, message=f"Ran {len(runner.results)} tasks.")


def _database(spec: JobSpec, task: MaintainTask) -> Database:
    if spec.sqlite_file is not None:
        return SqliteDatabase(Path(spec.sqlite_file), task, checks_file_mode=False, on_damage=request_check)
    assert spec.server is not None
    superuser = postgresql.Server.from_spec(spec.server, spec.server.hosts[0])

    async def connect(database: str) -> Connection:
        return await superuser.connect(database, name=APPLICATION_NAME)

    async def connect_as_application(database: str) -> postgresql.Session:
        return await _application().connect_as_application(database, name=APPLICATION_NAME, schema=None)

    certificate, key = (f"{spec.server.tls}/{name}" for name in (CLEANUP_CERTIFICATE, CLEANUP_KEY))
    cleanup = postgresql.Server({**superuser.settings, "user": CLEANUP_LOGIN, "sslcert": certificate, "sslkey": key})
    connect_as_cleanup = partial(cleanup.connect_as_application, name=APPLICATION_NAME, schema=None)
    return PostgresDatabase(
        Server(spec.cluster.name, connect, connect, "postgres"),
        connect_as_application,
        _application().database or "postgres",
        task,
        connect_as_cleanup,
    )


def _application() -> postgresql.Server:
    """Read the Secret for each login, because its password can be rotated during a run."""
    parameters = urlencode({"sslmode": "verify-full", "sslrootcert": f"{CREDENTIALS_FOLDER}/ca.crt"})
    return postgresql.Server.from_url(f"{Path(CREDENTIALS_FOLDER, 'uri').read_text()}?{parameters}")
