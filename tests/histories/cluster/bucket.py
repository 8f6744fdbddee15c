"""A cluster's own bucket, with the faults that a history injects. Names follow docs/reference/backup-format.md."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from fnmatch import fnmatch

from dev.servers.s3 import S3Server

READ = "s3:GetObject"
WRITE = "s3:PutObject"
_ACTIONS = (
    READ,
    WRITE,
    "s3:DeleteObject",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:AbortMultipartUpload",
)


class Bucket:
    def __init__(self, server: S3Server, name: str) -> None:
        server.make_bucket(name)
        access_key, secret_key = server.user(name, *_ACTIONS)
        self.name = name
        self.endpoint = server.endpoint
        self.keys = {"ACCESS_KEY_ID": access_key, "SECRET_ACCESS_KEY": secret_key}
        self.administrator = {"AWS_ACCESS_KEY_ID": server.access_key, "AWS_SECRET_ACCESS_KEY": server.secret_key}
        self._client = server.client()

    def objects(self, folder: str, pattern: str) -> list[str]:
        """Return the matching keys in order."""
        pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self.name, Prefix=f"{folder}/")
        keys = (entry["Key"] for page in pages for entry in page.get("Contents", ()))
        return sorted(key for key in keys if fnmatch(key, f"{folder}/{pattern}"))

    def delete(self, key: str) -> None:
        self._client.delete_object(Bucket=self.name, Key=key)

    def corrupt(self, key: str) -> None:
        """Keep the size, so that only a read of the object finds the damage."""
        content = bytearray(self._client.get_object(Bucket=self.name, Key=key)["Body"].read())
        content[len(content) // 2] ^= 0xFF
        self._client.put_object(Bucket=self.name, Key=key, Body=bytes(content))

    @contextlib.contextmanager
    def denying(self, action: str) -> Iterator[None]:
        """The cluster keeps its other permissions, and the server keeps running for other histories."""
        usual = self._client.get_bucket_policy(Bucket=self.name)["Policy"]
        policy = json.loads(usual)
        policy["Statement"] = [statement for statement in policy["Statement"] if action not in statement["Action"]]
        self._client.put_bucket_policy(Bucket=self.name, Policy=json.dumps(policy))
        try:
            yield
        finally:
            self._client.put_bucket_policy(Bucket=self.name, Policy=usual)
