"""Stores on Azurite, the emulator of Azure Blob Storage."""

from __future__ import annotations

from pathlib import Path

from dev.servers.azurite import ACCOUNT, AzuriteServer
from matriarch.repository.spec import AzureStore
from matriarch.repository.stores.azure_blob import AzureBlob
from matriarch.repository.stores.azure_credentials import CREDENTIAL_FILE


def azure_spec(server: AzuriteServer, folder: Path, prefix: str, credential: str | None = None) -> AzureStore:
    """Describe a store in the container `backups`. `folder` gets the credential, by default the account key."""
    folder.mkdir(exist_ok=True)
    (folder / CREDENTIAL_FILE).write_text(credential or server.key)
    if server.ca_file is not None:
        (folder / "ca.crt").write_bytes(server.ca_file.read_bytes())
    return AzureStore(
        account=ACCOUNT, container="backups", prefix=prefix, endpoint=server.account_url, credentials=str(folder)
    )


def azure_store(server: AzuriteServer, folder: Path, prefix: str, credential: str | None = None) -> AzureBlob:
    return AzureBlob(azure_spec(server, folder, prefix, credential))
