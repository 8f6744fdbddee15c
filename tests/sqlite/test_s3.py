"""Every command on a real S3 server."""

from __future__ import annotations

from dev.servers import s3
from tests.sqlite.support import Project, exercise_continuous_backup, exercise_every_command


def test_every_command(project: Project) -> None:
    with s3.temporary(project.folder / "s3") as server:
        server.make_bucket("backups")
        project.store_options = ["--store", "s3://backups/dev", "--endpoint", server.endpoint]
        project.environment |= {
            "AWS_ACCESS_KEY_ID": server.access_key,
            "AWS_SECRET_ACCESS_KEY": server.secret_key,
            "AWS_DEFAULT_REGION": s3.REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        exercise_every_command(project)
        exercise_continuous_backup(project)
