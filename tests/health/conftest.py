"""Real PostgreSQL servers, a real S3 server and a webhook for a project on one machine."""

from tests.project_recovery.conftest import (
    bucket,
    clean_environment,
    new_server,
    pg_rootfs,
    s3server,
    short_folder,
    tools,
)
from tests.project_recovery.webhook import webhook

__all__ = ["bucket", "clean_environment", "new_server", "pg_rootfs", "s3server", "short_folder", "tools", "webhook"]
