"""A backup Job's request, spec and result."""

from __future__ import annotations

from matriarch.jobs import spec as job_spec
from matriarch.jobs.result import BackupResult
from matriarch.jobs.spec import JobSpec
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import spec as repository_spec
from matriarch.resources.jobs.job import JobTemplate
from matriarch.resources.store_secrets import SecretFiles

MADE = BackupResult(
    id="k3vq7m2xw4",
    name="backup-2026-03-01T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc",
    sequence=1,
    started="2026-03-01T02:00:00.000Z",
    finished="2026-03-01T02:09:00.000Z",
    size=1,
    stored_size=1,
    location="s3://b/x",
    sha256="0",
    manifest="manifests/1",
    manifest_sha256="1",
    encrypted=True,
    key_id=None,
    server_version="17.6",
    system_identifier="7",
    timeline=1,
    snapshot_lsn="0/1",
    source="primary",
    instance=None,
    databases=(),
    tables=1,
    rows=1,
)


SPEC = JobSpec(
    task="backup",
    cluster=repository_spec.ClusterIdentity(namespace="prod", name="orders", uid="u-1"),
    store=repository_spec.StoreSpec(
        s3=repository_spec.S3Store(bucket="b", prefix="orders", endpoint="https://s3:9000")
    ),
    keys=("orders-backup-key",),
    server=ServerSpec(hosts=("orders-ro", "orders-rw"), prefer="standby"),
    backup=job_spec.BackupTask(schedule="nightly"),
    report=job_spec.ProgressTarget(kind="Backup", namespace="prod", name="nightly", uid="u-2"),
)


UID = "1a2b3c4d-5e6f-7a8b-9c0d-1e2f3a4b5c6d"
OWNER = {"apiVersion": "matriarch.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "b", "uid": UID}}
JOB_TEMPLATE = JobTemplate(
    name="orders-backup-1",
    namespace="prod",
    cluster="orders",
    owner=OWNER,
    image="postgres:17",
    task="{}",
    command=("python", "-m", "matriarch.backup.job"),
    purpose="backup",
    account="orders-backup",
    tls="orders-backup-tls",
    keys=(SecretFiles(secret="orders-backup-key", files={"key": "backup-key"}),),
    store=(SecretFiles(secret="s3", files={"ACCESS_KEY_ID": "access-key", "SECRET_ACCESS_KEY": "secret-key"}),),
)
