"""Every command on Azurite, the emulator of Azure Blob Storage, with a SAS token."""

from __future__ import annotations

from dev.servers import azurite
from tests.sqlite.support import Project, exercise_continuous_backup, exercise_every_command


def test_every_command(project: Project) -> None:
    with azurite.temporary(project.folder / "azurite") as server:
        server.make_container("backups")
        project.store_options = ["--store", f"azure://{azurite.ACCOUNT}/backups/dev", "--endpoint", server.account_url]
        project.environment["AZURE_STORAGE_SAS_TOKEN"] = server.sas_token("backups")
        exercise_every_command(project)
        exercise_continuous_backup(project)
