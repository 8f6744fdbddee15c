"""Replica cluster settings: `spec.replica` of a DatabaseCluster."""

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.stores import AzureStore, EncryptionKeyRef, GcsBucket, S3Bucket, exactly_one
from matriarch.api.model import Expected, Model, ObjectName, Rule
from matriarch.common.store_kinds import BUCKET_KINDS

_TOKEN = r"^mt1[.][-_a-zA-Z0-9]+[.][0-9a-f]{8}$"  # noqa: S105 - a pattern, not a secret

REPLICA: tuple[Rule, ...] = (
    Rule(  # a forced promotion may have to drop an unreadable archive from the spec
        cel="has(self.source.host) || has(self.source.archive) || has(self.promotion)",
        message="replica.source names nothing to follow: set host (a server to stream from), archive (its WAL archive),"
        " or both",
        field=".source",
        broken=lambda r: r.source.host is None and r.source.archive is None and r.promotion is None,
    ),
    Rule(
        cel="!self.enabled || (!has(self.promotionToken) && !has(self.promotion))",
        message="promotionToken and promotion require enabled: false, because they end replication from the source: "
        "remove them, or set enabled: false to promote",
        broken=lambda r: r.enabled and (r.promotion_token is not None or r.promotion is not None),
    ),
    Rule(
        cel="!has(self.promotionToken) || !has(self.promotion)",
        message="promotionToken and promotion: forced are mutually exclusive: remove promotion to promote without "
        "data loss, or remove promotionToken if the source is lost",
        broken=lambda r: r.promotion_token is not None and r.promotion is not None,
    ),
    Rule(
        cel=f"!has(self.promotionToken) || self.promotionToken.matches('{_TOKEN}')",
        message="promotionToken is not a demotion token: copy the complete status.demotionToken of the demoted cluster",
        field=".promotionToken",
        broken=lambda r: r.promotion_token is not None and not re.fullmatch(_TOKEN, r.promotion_token),
    ),
)

SOURCE: tuple[Rule, ...] = (
    Rule(
        cel="has(self.host) == has(self.secret)",
        message="host and secret must be set together: the Secret holds the credentials for that server, and an "
        "archive has its own",
        broken=lambda s: (s.host is None) != (s.secret is None),
    ),
    Rule(
        cel="has(self.host) || !(has(self.port) || has(self.user) || has(self.sslMode))",
        message="port, user and sslMode require host: set host, or remove them",
        broken=lambda s: s.host is None and any(x is not None for x in (s.port, s.user, s.ssl_mode)),
    ),
)


class SourceSecret(Model):
    """A Secret in the same namespace."""

    name: ObjectName
    """The Secret's name."""


class SourceArchive(Model):
    """The folder that the source's `backup.walArchive` writes to. Access is read-only."""

    s3: S3Bucket | None = None
    gcs: GcsBucket | None = None
    azure: AzureStore | None = None
    cluster: Annotated[str, Field(min_length=1, max_length=256, pattern=r"^[-_.a-zA-Z0-9/]+$")]
    """The source's folder under the prefix, such as `prod/orders-7412345678901234567`."""
    key_secret: EncryptionKeyRef | None = None
    """The source's encryption key. Required unless the archive is unencrypted."""

    rules: ClassVar[tuple[Rule, ...]] = (exactly_one(BUCKET_KINDS, ": the source's WAL archive is in a bucket"),)


class Source(Model):
    """A server, its WAL archive, or both. With both, the archive supplies WAL that the server cannot."""

    host: (
        Annotated[
            str,
            Field(min_length=1, max_length=253, pattern=r"^[a-zA-Z0-9]([-.:a-zA-Z0-9]*[a-zA-Z0-9])?$"),
            Expected("must be a host name or an address without a scheme, such as db.example.com"),
        ]
        | None
    ) = None
    """Host name or address of any PostgreSQL server of the same version, such as `orders-rw.prod.svc` or a remote load
    balancer. If unset, only the archive is followed.
    """
    port: Annotated[int, Field(ge=1, le=65535)] | None = None
    """Defaults to 5432."""
    user: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z_][-a-zA-Z0-9_]*$")] | None = None
    """Replication role. Defaults to `matriarch_replica`, which every Matriarch cluster has."""
    ssl_mode: Literal["require", "verify-ca", "verify-full"] | None = None
    """Defaults to `verify-full`. Use `verify-ca` if the certificate does not name `host`."""
    secret: SourceSecret | None = None
    """Required with `host`. Holds `ca.crt`, plus `tls.crt` and `tls.key` or `password`. For a Matriarch source, copy
    its Secret `<cluster>-replica-tls`.
    """
    archive: SourceArchive | None = None

    rules: ClassVar[tuple[Rule, ...]] = SOURCE


class Replica(Model):
    """Configures a read-only replica cluster that follows a source, or promotes it."""

    enabled: bool
    """`true` follows the source, demoting a writable cluster. `false` promotes a replica cluster, given
    `promotionToken` or `promotion`.
    """
    source: Source
    promotion_token: Annotated[str, Field(min_length=1, max_length=1024)] | None = None
    """`status.demotionToken` of the old primary cluster. Promotion waits until all its writes have arrived."""
    promotion: Literal["forced"] | None = None
    """`forced` promotes without a token when the source is permanently lost. Its last writes can be lost, and if it
    still runs there are two primaries.
    """

    rules: ClassVar[tuple[Rule, ...]] = REPLICA
