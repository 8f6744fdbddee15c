"""A real S3 server for tests: versitygw on a folder, with random keys for each server.

    python -m dev.s3 FOLDER [--address 127.0.0.1] [--port 7070] [--tls]     run one until it is interrupted

A test without Kubernetes starts one on the loopback interface; a local cluster's listens on the machine's address on
the cluster's bridge, where both this machine and the pods reach it under the same name.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from dev.host import DevError
from dev.kubebox.pki import Authority
from dev.machine.ports import free_port
from dev.servers.storeserver import StoreServer
from dev.toolchain import programs

if TYPE_CHECKING:
    from types_boto3_s3 import S3Client

NAME = "versitygw"
REGION = "us-east-1"


def connect(endpoint: str, access_key: str, secret_key: str, ca_file: Path | None = None) -> S3Client:
    """Return a client that does not retry."""
    import boto3
    from botocore.config import Config

    return boto3.client(
        "s3",
        endpoint_url=endpoint,
        region_name=REGION,
        aws_access_key_id=access_key,
        aws_secret_access_key=secret_key,
        verify=str(ca_file) if ca_file else None,
        config=Config(
            s3={"addressing_style": "path"},
            retries={"total_max_attempts": 1},
            # Over TLS, a server that rejects a request may disconnect before a trailing checksum is sent.
            request_checksum_calculation="when_required",
            connect_timeout=5,
            read_timeout=30,
        ),
    )


@dataclass(frozen=True, slots=True)
class S3Compatible(StoreServer):
    """The address and keys of any server that implements the S3 API."""

    folder: str
    address: str
    port: int
    access_key: str
    secret_key: str
    tls: bool = False

    def client(self) -> S3Client:
        """A client with the server's own keys; it does not retry, so that a test sees what happens."""
        return connect(self.endpoint, self.access_key, self.secret_key, self.ca_file)


class S3Server(S3Compatible):
    """versitygw. After `stop`, `start` brings it back with the same data, keys and address."""

    program: ClassVar[str] = NAME

    def make_bucket(self, name: str, *, versioning: bool = False, object_lock: bool = False) -> None:
        """Create a bucket unless it exists."""
        client = self.client()
        with contextlib.suppress(client.exceptions.BucketAlreadyOwnedByYou, client.exceptions.BucketAlreadyExists):
            client.create_bucket(Bucket=name, ObjectLockEnabledForBucket=object_lock)
        if versioning:
            client.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})

    def user(self, bucket: str, *actions: str) -> tuple[str, str]:
        """Create a user limited to `actions` (such as `s3:GetObject`) in a bucket. Return its access key and secret."""
        access = secrets.token_hex(10)
        secret = secrets.token_urlsafe(30)
        command: list[object] = [programs.ensure(NAME), "admin", "--endpoint-url", self.endpoint, "--region", REGION]
        command += ["--allow-insecure"] if self.tls else []
        command += ["create-user", "--access", access, "--secret", secret, "--role", "user"]
        root = {"ADMIN_ACCESS_KEY_ID": self.access_key, "ADMIN_SECRET_ACCESS_KEY": self.secret_key}
        subprocess.run(
            [str(w) for w in command], env={**os.environ, **root}, check=True, capture_output=True, timeout=30
        )
        client = self.client()
        try:
            policy = json.loads(client.get_bucket_policy(Bucket=bucket)["Policy"])
        except client.exceptions.ClientError:
            policy = {"Version": "2012-10-17", "Statement": []}
        resources = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]
        for action in actions:  # on the bucket or on objects, never both: a policy that mixes them is refused
            on_bucket = "Bucket" in action
            policy["Statement"].append(
                {
                    "Effect": "Allow",
                    "Principal": {"AWS": [access]},
                    "Action": [action],
                    "Resource": [resources[0] if on_bucket else resources[1]],
                }
            )
        client.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
        return access, secret

    def revoke(self, bucket: str, access_key: str) -> None:
        """Take all permissions from a user. The bucket must have another one."""
        client = self.client()
        policy = json.loads(client.get_bucket_policy(Bucket=bucket)["Policy"])
        policy["Statement"] = [each for each in policy["Statement"] if access_key not in each["Principal"]["AWS"]]
        client.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))

    def start(self, timeout: float = 30.0) -> None:
        """Start the server unless it runs, and wait until it accepts connections."""
        folder = Path(self.folder)
        for name in ("data", "versions", "iam"):
            (folder / name).mkdir(parents=True, exist_ok=True)
        command: list[object] = [
            programs.ensure(NAME),
            "--port",
            f"{self.address}:{self.port}",
            "--region",
            REGION,
            "--quiet",
            "--iam-dir",
            folder / "iam",
        ]
        if self.tls:
            command += ["--cert", folder / "pki" / "server.crt", "--key", folder / "pki" / "server.key"]
        command += ["posix", "--versioning-dir", folder / "versions", folder / "data"]
        keys = {"ROOT_ACCESS_KEY": self.access_key, "ROOT_SECRET_KEY": self.secret_key}
        self._processes.start(NAME, command, env=keys)
        self._processes.wait(NAME, self._accepts, timeout, f"the S3 server at {self.endpoint}")


def ensure(folder: Path, *, address: str = "127.0.0.1", port: int = 0, tls: bool = False) -> S3Server:
    """Start the folder's server with its existing keys and data, or create one. Port 0 selects a free port."""
    settings = folder / "server.json"
    try:
        server = S3Server(**json.loads(settings.read_text()))
    except (FileNotFoundError, ValueError, TypeError):
        server = _new(folder, address=address, port=port or free_port(address), tls=tls)
        staging = settings.with_suffix(".half")
        staging.touch(mode=0o600)
        staging.write_text(json.dumps(asdict(server)))
        staging.rename(settings)
    server.start()
    return server


def _new(folder: Path, *, address: str, port: int, tls: bool) -> S3Server:
    folder.mkdir(parents=True, exist_ok=True)
    if tls:
        Authority.create(folder / "pki", "matriarch-s3").issue("server", "s3", names=[address, "localhost"])
    return S3Server(
        folder=str(folder),
        address=address,
        port=port,
        access_key=secrets.token_hex(10),
        secret_key=secrets.token_urlsafe(30),
        tls=tls,
    )


@contextlib.contextmanager
def temporary(folder: Path, *, tls: bool = False) -> Iterator[S3Server]:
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
    parser.add_argument("--address", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=7070)
    parser.add_argument("--tls", action="store_true")
    args = parser.parse_args()
    try:
        server = ensure(args.folder.absolute(), address=args.address, port=args.port, tls=args.tls)
    except DevError as e:
        sys.exit(f"s3: {e}")
    print(json.dumps({"endpoint": server.endpoint, "access_key": server.access_key, "secret_key": server.secret_key}))
    try:
        while True:
            time.sleep(3600)
    except KeyboardInterrupt:
        server.stop()
