"""Garage and SeaweedFS from conda-forge, as single nodes with one bucket. The store tests also run against them."""

from __future__ import annotations

import contextlib
import secrets
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from dev.host import run
from dev.machine.ports import free_port
from dev.servers import s3
from dev.toolchain import programs

BUCKET = "backups"
_LOOPBACK = "127.0.0.1"
_START_TIMEOUT = 120.0


class Garage(s3.S3Compatible):
    """Garage ignores If-None-Match, and has no versioning."""

    program: ClassVar[str] = "garage"

    def create(self) -> None:
        rpc_address = f"{_LOOPBACK}:{free_port(_LOOPBACK)}"
        config = Path(self.folder, "garage.toml")
        config.touch(mode=0o600)
        config.write_text(f"""
            metadata_dir = "{self.folder}/meta"
            data_dir = "{self.folder}/data"
            db_engine = "sqlite"
            replication_factor = 1
            rpc_bind_addr = "{rpc_address}"
            rpc_public_addr = "{rpc_address}"
            rpc_secret = "{secrets.token_hex(32)}"

            [s3_api]
            s3_region = "{s3.REGION}"
            api_bind_addr = "{self.address}:{self.port}"
        """)
        garage = (programs.ensure(self.program), "--config", config)
        self._processes.start(self.program, [*garage, "server"])
        self._processes.wait(self.program, self._accepts, _START_TIMEOUT, f"Garage at {self.endpoint}")
        node = Path(self.folder, "meta/node_key.pub").read_bytes().hex()
        run(*garage, "layout", "assign", "--zone", "test", "--capacity", "10G", node, timeout=60)
        run(*garage, "layout", "apply", "--version", "1", timeout=60)
        run(*garage, "key", "import", "--yes", self.access_key, self.secret_key, timeout=60)
        run(*garage, "bucket", "create", BUCKET, timeout=60)
        run(*garage, "bucket", "allow", "--read", "--write", "--key", self.access_key, BUCKET, timeout=60)


class SeaweedFs(s3.S3Compatible):
    program: ClassVar[str] = "weed"

    def create(self) -> None:
        command = [
            programs.ensure(self.program),
            "-logtostderr",
            "server",
            f"-dir={self.folder}",
            f"-ip={_LOOPBACK}",
            "-master.peers=none",
            "-master.telemetry=false",
            "-volume.max=100",
            "-s3",
            f"-s3.ip.bind={self.address}",
            f"-s3.port={self.port}",
            f"-s3.port.grpc={free_port(self.address)}",
            "-s3.port.iceberg=0",
        ]
        for part in ("master", "volume", "filer"):
            command += [f"-{part}.port={free_port(_LOOPBACK)}", f"-{part}.port.grpc={free_port(_LOOPBACK)}"]
        keys = {"AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key}
        self._processes.start(self.program, command, env=keys)
        self._processes.wait(self.program, self._accepts, _START_TIMEOUT, f"SeaweedFS at {self.endpoint}")
        self.client().create_bucket(Bucket=BUCKET)


@contextlib.contextmanager
def temporary(
    kind: type[Garage | SeaweedFs], folder: Path, *, address: str = _LOOPBACK
) -> Iterator[Garage | SeaweedFs]:
    """Run a server for the duration of the block, then delete its folder."""
    folder.mkdir(parents=True, exist_ok=True)
    access_key = f"GK{secrets.token_hex(12)}"  # Garage accepts no other format.
    server = kind(str(folder), address, free_port(address), access_key, secrets.token_hex(32))
    try:
        server.create()
        yield server
    finally:
        server.stop()
        shutil.rmtree(folder, ignore_errors=True)
