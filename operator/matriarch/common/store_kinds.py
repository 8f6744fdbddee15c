"""The kinds of backup store, and the settings of each.

A kind is registered here, in `BUCKET_KINDS` and `StoreSpec`. Callers use the interface of `Bucket`, and name
a kind only for a feature that the others lack. docs/decisions/store-kinds.md lists what a new kind needs.

These classes are part of a Job's payload (`jobs/spec.py`), so their field names are JSON keys that older images read.
"""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, ClassVar, Literal, Self

from matriarch.common.records import Record

STORE_FOLDER = "/etc/matriarch/store"


def without_userinfo(endpoint: str) -> str:
    """Remove `KEY:SECRET@` from an endpoint. No store takes its keys from there, and messages quote the endpoint."""
    return re.sub(r"(?<=://)[^/?#]*@", "", endpoint, count=1)


LOCAL_PATH = "/var/lib/matriarch-backups"  # where a Pod mounts the volume of a `local` store


class Bucket(Record, kw_only=True):
    """The settings that all object stores share."""

    kind: ClassVar[str]
    """The name of its field in `StoreSpec` and in resources."""
    scheme: ClassVar[str]
    name_fields: ClassVar[tuple[str, ...]] = ("bucket",)
    """The fields that make up `name`. The last one is the provider's term for a bucket."""

    prefix: str = ""
    endpoint: str | None = None  # URL of a server other than the provider's public cloud
    credentials: str = STORE_FOLDER  # folder with the secrets and ca.crt; "" = only the provider's default chain

    @property
    @abstractmethod
    def name(self) -> str:
        """What identifies the bucket in a URL."""

    def __str__(self) -> str:
        return self.name

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.name}/{self.prefix}".rstrip("/")

    def to_document(self) -> dict[str, Any]:
        """Describe the bucket for the agents' `cluster.json`, which older agents also read."""
        return {"kind": self.kind, "bucket": self.name, "prefix": self.prefix.strip("/"), "endpoint": self.endpoint}

    @classmethod
    @abstractmethod
    def from_document(cls, document: Mapping[str, Any]) -> Self:
        """Reverse `to_document`. Raises KeyError, TypeError or ValueError."""


class ObjectLock(Record, kw_only=True):
    """S3 Object Lock: for `days` days, not even the writer can delete or replace an object."""

    mode: Literal["GOVERNANCE", "COMPLIANCE"]
    days: int

    @classmethod
    def parse(cls, mode: str, days: int) -> Self:
        return cls(mode="GOVERNANCE" if mode.upper() == "GOVERNANCE" else "COMPLIANCE", days=days)


class ServerSideEncryption(Record, kw_only=True):
    """The encryption that S3 is asked to apply to each new object, in addition to Matriarch's own."""

    algorithm: Literal["aws:kms", "AES256"]
    kms_key_id: str | None = None


class S3Store(Bucket, kw_only=True):
    """An S3-compatible bucket. Its secrets are the files access-key, secret-key and session-token."""

    kind = "s3"
    scheme = "s3"

    bucket: str
    region: str | None = None
    path_style: bool | None = None  # None: path-style if an endpoint is set
    lock: ObjectLock | None = None  # a bucket without Object Lock is rejected
    as_of: str | None = None  # RFC 3339: read a versioned bucket as of this time, read-only
    encryption: ServerSideEncryption | None = None

    @property
    def name(self) -> str:
        return self.bucket

    def to_document(self) -> dict[str, Any]:
        document = Bucket.to_document(self) | {"region": self.region, "path_style": self.path_style}
        del document["kind"]  # S3 is the default.
        if self.lock is not None:
            document["lock"] = {"mode": self.lock.mode, "days": self.lock.days}
        if self.encryption is not None:
            document |= {"sse": self.encryption.algorithm, "kms_key_id": self.encryption.kms_key_id}
        return document

    @classmethod
    def from_document(cls, document: Mapping[str, Any]) -> Self:
        lock = document.get("lock")
        sse = document.get("sse")
        return cls(
            bucket=str(document["bucket"]),
            prefix=str(document["prefix"]),
            endpoint=document.get("endpoint"),
            region=document.get("region"),
            path_style=document.get("path_style"),
            lock=ObjectLock.parse(str(lock["mode"]), int(lock["days"])) if lock else None,
            encryption=ServerSideEncryption(algorithm=sse, kms_key_id=document.get("kms_key_id")) if sse else None,
        )


class GcsStore(Bucket, kw_only=True):
    """A bucket of Google Cloud Storage. Its secret is the file key.json, which is used only over TLS."""

    kind = "gcs"
    scheme = "gs"

    bucket: str
    project: str | None = None  # only for the client library; bucket names are globally unique

    @property
    def name(self) -> str:
        return self.bucket

    def to_document(self) -> dict[str, Any]:
        return Bucket.to_document(self) | {"project": self.project}

    @classmethod
    def from_document(cls, document: Mapping[str, Any]) -> Self:
        return cls(
            bucket=str(document["bucket"]),
            prefix=str(document["prefix"]),
            endpoint=document.get("endpoint"),
            project=document.get("project"),
        )


class AzureStore(Bucket, kw_only=True):
    """A container of Azure Blob Storage. Its secret is the file azure-credential."""

    kind = "azure"
    scheme = "azure"
    name_fields = ("account", "container")

    account: str
    container: str

    @property
    def name(self) -> str:
        # An agent from before Azure support takes any store for S3. No S3 bucket can have this name.
        return f"{self.account}/{self.container}"

    @classmethod
    def from_document(cls, document: Mapping[str, Any]) -> Self:
        account, _, container = str(document["bucket"]).partition("/")
        return cls(
            account=account, container=container, prefix=str(document["prefix"]), endpoint=document.get("endpoint")
        )


class LocalStore(Record, kw_only=True):
    kind: ClassVar[str] = "local"

    path: str
    prefix: str = ""


BUCKET_KINDS: dict[str, type[Bucket]] = {S3Store.kind: S3Store, GcsStore.kind: GcsStore, AzureStore.kind: AzureStore}
STORE_KINDS = (*BUCKET_KINDS, LocalStore.kind)


class StoreSpec(Record, kw_only=True):
    """Exactly one member is set."""

    s3: S3Store | None = None
    local: LocalStore | None = None
    gcs: GcsStore | None = None
    azure: AzureStore | None = None

    def __post_init__(self) -> None:
        if sum(getattr(self, kind) is not None for kind in STORE_KINDS) != 1:
            raise ValueError(f"a store must have exactly one of {', '.join(BUCKET_KINDS)} and local")

    @classmethod
    def of(cls, settings: Bucket | LocalStore) -> Self:
        member: dict[str, Any] = {settings.kind: settings}
        return cls(**member)

    @property
    def bucket(self) -> Bucket | None:
        """The member that is set, or None for a directory."""
        members: list[Bucket | None] = [getattr(self, kind) for kind in BUCKET_KINDS]
        return next(filter(None, members), None)

    def below(self, folder: str) -> StoreSpec:
        """Return the same store with `folder` appended to its prefix."""
        settings = self.bucket or self.local
        assert settings is not None
        prefix = "/".join(part for part in (settings.prefix.strip("/"), folder) if part)
        return StoreSpec.of(replace(settings, prefix=prefix))


def bucket_from_document(document: Mapping[str, Any]) -> Bucket:
    """Parse the result of `Bucket.to_document`."""
    return BUCKET_KINDS.get(str(document.get("kind")), S3Store).from_document(document)
