"""Follow `docs/local/ransomware.md` on a locked bucket, with keys that cannot delete."""

from __future__ import annotations

import base64
import hashlib
import json
import time
from datetime import UTC, datetime

import pytest

from dev.servers import s3
from tests.postgres.continuous.machine import eventually
from tests.project_recovery.webhook import webhook
from tests.sqlite.support import execute, query
from tests.support.project import bucket_settings

__all__ = ["webhook"]

WRITER = ("s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload")
READER = ("s3:ListBucket", "s3:ListBucketVersions", "s3:GetObjectVersion", "s3:GetBucketVersioning")
INSPECTS_OFTEN = "archiver.INSPECTION_SECONDS = 1.0"


@pytest.fixture
def buckets(folder):
    with s3.temporary(folder / "s3") as server:
        yield server


def protected_bucket(buckets, name):
    """Create the bucket, and return a project's settings for it."""
    buckets.make_bucket(name, object_lock=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 45}}}
    buckets.client().put_object_lock_configuration(Bucket=name, ObjectLockConfiguration=lock)
    access, secret = buckets.user(name, *WRITER)
    own = {"BACKUP_STORE": f"s3://{name}/shop", "BACKUP_S3_BUCKET": name}
    return bucket_settings(buckets) | own | {"BACKUP_S3_ACCESS_KEY": access, "BACKUP_S3_SECRET_KEY": secret}


def attack(buckets, *, overwrites):
    """Delete or overwrite every object. Return a time from before that."""
    time.sleep(1.1)  # `as-of` has whole seconds.
    before = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    client = buckets.client()
    digest = base64.b64encode(hashlib.md5(b"ransom", usedforsecurity=False).digest()).decode()
    for entry in client.list_objects_v2(Bucket="backups")["Contents"]:
        if overwrites:
            client.put_object(Bucket="backups", Key=entry["Key"], Body=b"ransom", ContentMD5=digest)
        else:
            client.delete_object(Bucket="backups", Key=entry["Key"])
    return before


def assessment(project):
    return json.loads(project.attempt("status", "-o", "json").stdout)["assessment"]


def problems(project):
    return {problem["reason"]: problem["message"] for problem in assessment(project)["problems"]}


def served_reasons(serve):
    serve.call("GET", "/api/database/backup")  # A listing reads the bucket at once.
    _, health = serve.call("GET", "/api/database/health")
    return [problem["reason"] for problem in health["assessment"]["problems"]]


def restore_earlier_versions(project, buckets, before):
    access, secret = buckets.user("backups", *READER)
    environment = project.environment | {"AWS_ACCESS_KEY_ID": access, "AWS_SECRET_ACCESS_KEY": secret}
    store = ("--store", f"s3://backups/shop?as-of={before}", "--endpoint", buckets.endpoint)
    assert project.attempt("backups", *store, env=environment).returncode == 0
    assert project.attempt("restore", *store, "--yes", env=environment).returncode == 0


def test_continuous_postgresql_in_an_emptied_bucket(buckets, new_server, new_project, webhook):
    old = new_project(new_server(15), BACKUP_NOTIFY_URL=webhook.url, **protected_bucket(buckets, "backups"))
    old.settings["BACKUP_SCHEDULE"] = "off"
    serve = old.serve(patch=INSPECTS_OFTEN)
    serve.await_event("BaseBackupComplete")
    old.await_archived(old.server.add_note(1), old.bucket())

    before = attack(buckets, overwrites=False)
    old.await_archived(old.server.add_note(666), old.bucket())  # The emptied bucket accepts a new base backup.
    eventually(lambda: len(webhook.received) >= 2, "the failure and its end are notified")
    assert [(message.state, message.ok) for message in webhook.received[:2]] == [("Failed", False), ("Complete", False)]
    assert "?as-of=" in problems(old)["BackupsLost"]
    serve.stop()

    new = new_project(new_server(15, has_shop=False), **protected_bucket(buckets, "after"))
    restore_earlier_versions(new, buckets, before)
    new.server.add_note(2)
    new.run("backup")
    assert not problems(new)
    new.server.add_note(3)
    new.run("restore", "--yes")
    assert new.server.notes() == [1, 2]


def test_sqlite_in_an_overwritten_bucket(buckets, new_server, new_project):
    unused = new_server(15, has_shop=False)
    old = new_project(unused, DATABASE_URL="file:app.db", **protected_bucket(buckets, "backups"))
    execute(old.folder / "app.db", "CREATE TABLE note (id); INSERT INTO note VALUES (1)")
    old.run("backup")
    serve = old.serve()
    serve.await_listening()
    assert "StoreDamaged" not in served_reasons(serve)

    before = attack(buckets, overwrites=True)
    eventually(lambda: "StoreDamaged" in served_reasons(serve), "`serve` reads the manifests again")
    serve.stop()
    assert "?as-of=" in problems(old)["StoreDamaged"]

    new = new_project(unused, DATABASE_URL="file:app.db", **protected_bucket(buckets, "after"))
    database = new.folder / "app.db"
    restore_earlier_versions(new, buckets, before)
    execute(database, "INSERT INTO note VALUES (2)")
    new.run("backup")
    assert not problems(new)
    execute(database, "DELETE FROM note")
    new.run("restore", "--yes")
    assert query(database, "SELECT id FROM note") == [1, 2]


def test_base_backup_that_cannot_be_read_is_reported_until_it_can(buckets, new_server, new_project, webhook):
    project = new_project(new_server(15), BACKUP_NOTIFY_URL=webhook.url, **protected_bucket(buckets, "backups"))
    project.settings["BACKUP_SCHEDULE"] = "off"
    serve = project.serve(patch=INSPECTS_OFTEN)
    serve.await_event("BaseBackupComplete")
    project.await_archived(store=project.bucket())
    client = buckets.client()
    allowed = client.get_bucket_policy(Bucket="backups")["Policy"]
    policy = json.loads(allowed)
    denial = {"Effect": "Deny", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::backups/shop/physical/*.pack*"]}
    policy["Statement"].append(policy["Statement"][0] | denial)

    client.put_bucket_policy(Bucket="backups", Policy=json.dumps(policy))
    eventually(lambda: webhook.received, "the failure is notified")
    project.await_archived(project.server.add_note(1), project.bucket())
    found = assessment(project)
    assert [problem["reason"] for problem in found["problems"]] == ["ArchiveUnreadable"]
    assert found["recoverableUntil"] is None

    client.put_bucket_policy(Bucket="backups", Policy=allowed)
    serve.await_event("ContinuousBackupResumed")
    eventually(lambda: len(webhook.received) == 2, "its end is notified")
    assert [message.ok for message in webhook.received] == [False, True]
    assert serve.output.count("BaseBackupComplete") == 1
    assert not problems(project)
