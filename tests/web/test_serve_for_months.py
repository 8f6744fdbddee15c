"""`matriarch serve` with a real bucket, while its credentials and settings change and monitors ask for its health."""

from __future__ import annotations

import tempfile
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dev.clients.kubectl import wait
from dev.servers import s3
from tests.monitoring.engine import groups
from tests.monitoring.prometheus import run_prometheus
from tests.postgres.backup.faultproxy import in_front_of
from tests.project_recovery.webhook import webhook
from tests.sqlite.support import execute, query
from tests.support.clock import Clock
from tests.support.postgres import Postgres, programs_of
from tests.support.project import Project, bucket_settings
from tests.support.serve import BACKUPS, PATIENCE
from tests.web.support import KEY

__all__ = ["webhook"]

HEALTH = "/api/database/health"
ACTIONS = ("s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucketMultipartUploads")
SETTINGS = {"DATABASE_URL": "file:shop.db", "BACKUP_ENCRYPTION_KEY": KEY, "BACKUP_SCHEDULE": "off"}
RULE_GROUPS = ("matriarch-backups", "matriarch-drills", "matriarch-clusters")  # those that the manual names
IMPATIENT = """
from matriarch.backup.postgresql.continuous import archiver
from matriarch.decide.health import notification
archiver.MIN_INTERVAL = 1.0
notification.GRACE_SECONDS = 2.0
from matriarch.serve import failure_notices
failure_notices.FIRST_RETRY_SECONDS = 1.0
"""


@pytest.fixture
def folder():
    """Unlike `tmp_path`, it is open to PostgreSQL's account."""
    with tempfile.TemporaryDirectory(prefix="months", dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def buckets(folder):
    with s3.temporary(folder / "s3") as server:
        server.make_bucket("backups")
        yield server


@pytest.fixture
def project(folder):
    project = Project(folder / "shop")
    execute(project.folder / "shop.db", "PRAGMA journal_mode = WAL; CREATE TABLE note (id int)")
    return project


def reasons(serve):
    return {problem["reason"] for problem in serve.call("GET", HEALTH)[1]["assessment"]["problems"]}


def eventually(what, condition, serve):
    return wait(what, condition, timeout=PATIENCE, poll=0.3, show=serve.log.read_text)


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_continuous_backups_outlive_their_credentials(engine, folder, buckets, project, webhook):
    settings = SETTINGS | bucket_settings(buckets) | {"BACKUP_S3_ACCESS_KEY": "", "BACKUP_S3_SECRET_KEY": ""}
    settings |= {"REPLICATION_SYNC_INTERVAL": 1000, "BACKUP_NOTIFY_URL": webhook.url}
    project.variables["AWS_SHARED_CREDENTIALS_FILE"] = str(folder / "aws")
    buckets.user("backups", *ACTIONS)  # A policy cannot be empty.

    def new_session():
        access_key, secret = buckets.user("backups", *ACTIONS)
        (folder / "aws.new").write_text(f"[default]\naws_access_key_id={access_key}\naws_secret_access_key={secret}\n")
        (folder / "aws.new").replace(folder / "aws")
        return access_key

    with ExitStack() as stack:
        postgres = None
        if engine == "postgresql":
            postgres = Postgres(programs_of(17), folder / "postgres")
            stack.callback(postgres.stop, crash=True)
            postgres.start()
            postgres.sql("CREATE DATABASE shop", database="postgres")
            postgres.sql("CREATE TABLE note (id int)")
            settings["DATABASE_URL"] = postgres.url()
            project.variables["PATH"] = f"{postgres.programs}:/usr/bin:/bin"
        project.write_settings("matriarch.env", settings)

        def sql(statement):
            return postgres.sql(statement) if postgres else execute(project.folder / "shop.db", statement)

        def await_stored(serve):
            written = datetime.now(UTC)

            def is_stored():
                until = serve.call("GET", HEALTH)[1]["assessment"]["recoverableUntil"]
                return until and datetime.fromisoformat(until) > written

            eventually("the write is stored", is_stored, serve)

        def notifications():
            return [message.state for message in webhook.received if message.name == "continuous"]

        first = new_session()
        with project.serve("--continuous", patch=IMPATIENT) as serve:
            sql("INSERT INTO note VALUES (1)")
            await_stored(serve)
            second = new_session()
            buckets.revoke("backups", first)
            sql("INSERT INTO note VALUES (2)")
            await_stored(serve)
            assert "ContinuousBackupFailed" not in serve.output

            buckets.revoke("backups", second)  # The agent that renews the session has died.
            sql("INSERT INTO note VALUES (3)")
            eventually("the notification", notifications, serve)
            time.sleep(5)  # several more failed attempts
            new_session()
            await_stored(serve)
            eventually("the end of the failure", lambda: len(notifications()) > 1, serve)
        assert notifications() == ["Failed", "Complete"]

        if postgres:
            project.run("restore", "--to", postgres.url(database="copy"))
            assert postgres.sql("SELECT count(*) FROM note", database="copy") == ["3"]
        else:
            project.run("restore", "--to", "file:copy.db")
            assert query(project.folder / "copy.db", "SELECT count(*) FROM note") == [3]


def test_a_failure_is_notified_once_despite_an_outage_and_restarts(buckets, project, webhook):
    settings = SETTINGS | bucket_settings(buckets) | {"REPLICATION_SYNC_INTERVAL": 1000, "BACKUP_CONTINUOUS": "true"}
    project.write_settings("matriarch.env", settings)
    project.run("backup")
    project.variables["BACKUP_NOTIFY_URL"] = webhook.url

    def notifications():
        return [message.state for message in webhook.received if message.name == "continuous"]

    webhook.status = 503
    with project.serve(patch=IMPATIENT, BACKUP_S3_SECRET_KEY="wrong") as serve:
        serve.await_event("NotificationFailed")
        webhook.received.clear()
        webhook.status = 204
        eventually("the notification", notifications, serve)
    with project.serve(patch=IMPATIENT, BACKUP_S3_SECRET_KEY="wrong") as serve:
        serve.await_event("ContinuousBackupFailed")
        time.sleep(5)  # longer than the grace period
    with project.serve(patch=IMPATIENT) as serve:
        eventually("the end of the failure", lambda: "Complete" in notifications(), serve)
    assert notifications() == ["Failed", "Complete"]


def test_health_requests_cause_no_requests_to_the_bucket(folder, buckets, project):
    clock = Clock(folder)
    with in_front_of(buckets) as proxy:
        project.write_settings("matriarch.env", SETTINGS | bucket_settings(proxy.server))
        project.run("backup")

        def requests_until_quiet():
            count = -1
            while count < len(proxy.seen):
                count = len(proxy.seen)
                time.sleep(3)
            proxy.clear_faults()
            return count

        with project.serve(**clock.environment) as serve:
            assert reasons(serve) == set()
            requests_until_quiet()
            for _ in range(6):
                clock.jump(30)
                for path in (HEALTH, f"{BACKUPS}?action=health", "/api/database/overview", "/metrics"):
                    with serve.request("GET", path) as response:
                        assert response.status == 200
            assert requests_until_quiet() == 0

            # What a command on this machine did counts at once.
            name = project.run("backup")["name"]
            assert serve.get(f"{BACKUPS}?action=health")["lastSuccess"]["backupId"].startswith(name)

            # A loss is noticed without any request.
            requests_until_quiet()
            client = buckets.client()
            for entry in client.list_objects_v2(Bucket="backups", Prefix="shop/manifests/")["Contents"]:
                client.delete_object(Bucket="backups", Key=entry["Key"])
            clock.jump(301)
            eventually("a reading", lambda: proxy.seen, serve)
            assert "BackupsLost" in reasons(serve)


def test_a_new_bucket_needs_a_restart(buckets, project):
    project.write_settings("matriarch.env", SETTINGS | {"BACKUP_STORE": "backups"})
    project.run("backup")
    with project.serve() as serve:
        assert reasons(serve) == set()
        project.write_settings(".env", bucket_settings(buckets) | {"BACKUP_STORE": ""})
        serve.await_event("RestartNeeded")
        assert reasons(serve) == {"RestartNeeded"}
    assert serve.output.count("RestartNeeded") == 1
    with project.serve() as serve:
        serve.finish({"action": "create"})
        assert reasons(serve) == set()
    assert buckets.client().list_objects_v2(Bucket="backups", Prefix="manifests/")["KeyCount"] == 1


def test_the_alerts_of_clusters_apply(folder, project):
    project.write_settings("matriarch.env", SETTINGS | {"BACKUP_STORE": "backups"})
    project.run("backup")
    project.run("drill")
    with project.serve("--listen", "127.0.0.1", "--public-url", "https://db.example.com") as serve:
        job = {
            "job_name": "matriarch",
            "authorization": {"credentials_file": str(project.folder / "serve.token")},
            "static_configs": [{"targets": [f"127.0.0.1:{serve.port}"]}],
        }
        rules = [group for group in groups() if group["name"] in RULE_GROUPS]
        with run_prometheus(folder, [job], rules) as prometheus:

            def alerts():
                return {alert["alertname"] for alert in prometheus.query('ALERTS{namespace="local", cluster="shop"}')}

            eventually("a scrape", lambda: prometheus.query("matriarch_rpo_exposure_seconds < 600"), serve)
            for metric in ("backup", "drill"):
                assert prometheus.query(f"time() - matriarch_{metric}_last_success_timestamp_seconds < 600")
            assert len(prometheus.query("matriarch_problems == 0")) == 2
            time.sleep(4)  # for an evaluation of the rules
            assert prometheus.query("ALERTS") == []

            for manifest in (project.folder / "backups" / "manifests").rglob("*.json"):
                manifest.unlink()
            (project.folder / "shop.db").unlink()
            serve.finish({"action": "create"}, expected="Failed")
            expected = {
                f"Matriarch{name}"
                for name in ("BackupStoreLost", "BackupUnhealthy", "BackupFailed", "ClusterUnavailable")
            }
            wait("the alerts", lambda: alerts() >= expected, timeout=60, show=lambda: str(alerts()))
            assert prometheus.query('matriarch_problems{severity="critical"} > 0')
