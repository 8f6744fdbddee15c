"""Run Azurite, Microsoft's emulator of Azure Blob Storage, for tests. Azure itself is never contacted.

    python -m dev.azurite FOLDER [--port 10000] [--tls]     run it until it is interrupted

Azurite is pinned in dev/servers/azurite-npm/ and installed into the cache on first use. It checks account keys and SAS
tokens, and with TLS also the claims of bearer tokens. It saves its index only every few seconds, so `stop` can lose
blobs.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import json
import secrets
import shutil
import signal
import sys
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import ClassVar

from dev.host import DevError
from dev.kubebox.pki import Authority
from dev.machine.ports import free_port
from dev.servers.storeserver import StoreServer
from dev.toolchain import node

NAME = "azurite"
ACCOUNT = "matriarch"
ADDRESS = "127.0.0.1"


@dataclass(frozen=True, slots=True)
class AzuriteServer(StoreServer):
    """An emulator with one storage account, `ACCOUNT`, whose key is `key`."""

    program: ClassVar[str] = NAME
    folder: str
    address: str
    port: int
    key: str
    tls: bool = False

    @property
    def account_url(self) -> str:
        return f"{self.endpoint}/{ACCOUNT}"

    @property
    def connection_string(self) -> str:
        return f"AccountName={ACCOUNT};AccountKey={self.key};BlobEndpoint={self.account_url}"

    def sas_token(self, container: str, permissions: str = "rwdl", lifetime: timedelta = timedelta(hours=1)) -> str:
        from azure.storage.blob import generate_container_sas

        expiry = datetime.now(UTC) + lifetime
        return generate_container_sas(ACCOUNT, container, self.key, permission=permissions, expiry=expiry)

    def make_container(self, name: str) -> None:
        """Create a container unless it exists."""
        from azure.core.exceptions import ResourceExistsError
        from azure.storage.blob import ContainerClient

        from matriarch.repository.stores.azure_client import API_VERSION

        credential = {"account_name": ACCOUNT, "account_key": self.key}
        verify = str(self.ca_file) if self.tls else True
        client = ContainerClient(
            self.account_url, name, credential, api_version=API_VERSION, connection_verify=verify, retry_total=0
        )
        with client, contextlib.suppress(ResourceExistsError):
            client.create_container()

    def start(self, timeout: float = 120.0) -> None:
        """Start the server unless it is running, and wait until it accepts connections."""
        packages = node.install(Path(__file__).with_name("azurite-npm"))
        folder = Path(self.folder)
        (folder / "data").mkdir(parents=True, exist_ok=True)
        command: list[object] = [packages.node, packages.modules / ".bin" / "azurite-blob", "--disableTelemetry"]
        command += ["--blobHost", self.address, "--blobPort", self.port, "--location", folder / "data"]
        command += ["--silent", "--disableProductStyleUrl"]
        if self.tls:
            pki = folder / "pki"
            command += ["--cert", pki / "server.crt", "--key", pki / "server.key", "--oauth", "basic"]
        self._processes.start(NAME, command, env={"AZURITE_ACCOUNTS": f"{ACCOUNT}:{self.key}"})
        self._processes.wait(NAME, self._accepts, timeout, f"Azurite at {self.endpoint}")


def ensure(folder: Path, *, port: int = 0, tls: bool = False) -> AzuriteServer:
    """Start the folder's server, creating it if necessary. Port 0 selects a free port."""
    settings = folder / "server.json"
    try:
        server = AzuriteServer(**json.loads(settings.read_text()))
    except (FileNotFoundError, ValueError, TypeError):
        folder.mkdir(parents=True, exist_ok=True)
        if tls:
            Authority.create(folder / "pki", "matriarch-azurite").issue("server", NAME, names=[ADDRESS, "localhost"])
        key = base64.b64encode(secrets.token_bytes(64)).decode()
        server = AzuriteServer(folder=str(folder), address=ADDRESS, port=port or free_port(ADDRESS), key=key, tls=tls)
        settings.touch(mode=0o600)
        settings.write_text(json.dumps(asdict(server)))
    server.start()
    return server


@contextlib.contextmanager
def temporary(folder: Path, *, tls: bool = False) -> Iterator[AzuriteServer]:
    """Run a server on loopback for the duration of the block, then delete its folder."""
    server = ensure(folder, tls=tls)
    try:
        yield server
    finally:
        server.stop()
        shutil.rmtree(folder, ignore_errors=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--port", type=int, default=10000)
    parser.add_argument("--tls", action="store_true")
    args = parser.parse_args()
    try:
        server = ensure(args.folder.absolute(), port=args.port, tls=args.tls)
    except DevError as error:
        sys.exit(f"azurite: {error}")
    try:
        server.make_container("backups")
        print(json.dumps({"store": f"azure://{ACCOUNT}/backups", "connectionString": server.connection_string}))
        sys.stdout.flush()
        with contextlib.suppress(KeyboardInterrupt):
            signal.pause()
    finally:
        server.stop()
