"""Every command on the emulator of Google Cloud Storage."""

from __future__ import annotations

from dev.servers import gcs
from tests.sqlite.support import Project, exercise_continuous_backup, exercise_every_command


def test_every_command(project: Project) -> None:
    with gcs.temporary(project.folder / "gcs") as server:
        server.make_bucket("backups")
        project.store_options = ["--store", "gs://backups/dev", "--endpoint", server.endpoint]
        project.environment["NO_GCE_CHECK"] = "true"
        exercise_every_command(project)
        exercise_continuous_backup(project)
