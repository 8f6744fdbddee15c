"""Build the Job that compares or repairs writers, and the Backups before a repair."""

from __future__ import annotations

from matriarch.common.migration_paths import CREDENTIALS_FOLDER, SUPERUSER_FOLDER
from matriarch.resources import names
from matriarch.resources.backup import backup_resource
from matriarch.resources.blueprint import Object
from matriarch.resources.containers import mount_volume, secret_volume
from matriarch.resources.jobs.job import JobTemplate, job


def comparison_job(template: JobTemplate) -> Object:
    """Build a Job with the Secrets that `topology/job_access.py` reads."""
    manifest = job(template)
    pod = manifest["spec"]["template"]["spec"]
    for name, secret, folder in (
        ("app", names.app_secret(template.cluster, template.password_sources), CREDENTIALS_FOLDER),
        ("superuser", names.superuser_secret(template.cluster, template.password_sources), SUPERUSER_FOLDER),
    ):
        mount_volume(pod, secret_volume(name, secret, ("password", "ca.crt")), folder)["readOnly"] = True
    return manifest


def safety_backup(namespace: str, writer: str, run_id: str) -> Object:
    """Build the Backup of one writer's cluster. It has no owner, because it has rows that the repair discards."""
    spec = {"cluster": writer, "method": "physical", "target": "primary"}
    return backup_resource(namespace, f"{writer}-repair-{run_id}", spec)
