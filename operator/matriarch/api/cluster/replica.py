"""A cluster that is a copy of another one, somewhere else: the part `spec.replica`."""

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.stores import EncryptionKeyRef, GcsBucket, S3Bucket
from matriarch.api.model import Model, ObjectName, Rule

_TOKEN = r"^mt1[.][-_a-zA-Z0-9]+[.][0-9a-f]{8}$"  # noqa: S105 - what one looks like

REPLICA: tuple[Rule, ...] = (
    Rule(  # a forced promotion may have to go without an archive that can't be read
        cel="has(self.source.host) || has(self.source.archive) || has(self.promotion)",
        message="replica.source names nothing to follow: set host (a server to stream from), archive (its WAL archive),"
        " or both",
        field=".source",
        broken=lambda r: r.source.host is None and r.source.archive is None and r.promotion is None,
    ),
    Rule(
        cel="!self.enabled || (!has(self.promotionToken) && !has(self.promotion))",
        message="promotionToken and promotion belong to enabled: false, because they end following: remove them, or set"
        " enabled: false to promote",
        broken=lambda r: r.enabled and (r.promotion_token is not None or r.promotion is not None),
    ),
    Rule(
        cel="!has(self.promotionToken) || !has(self.promotion)",
        message="promotionToken and promotion: forced exclude each other: with the token nothing is lost, so remove"
        " promotion; without the source the token is never fulfilled, so remove promotionToken",
        broken=lambda r: r.promotion_token is not None and r.promotion is not None,
    ),
    Rule(
        cel=f"!has(self.promotionToken) || self.promotionToken.matches('{_TOKEN}')",
        message="promotionToken is not a demotion token: copy status.demotionToken of the demoted cluster whole",
        field=".promotionToken",
        broken=lambda r: r.promotion_token is not None and not re.fullmatch(_TOKEN, r.promotion_token),
    ),
)

SOURCE: tuple[Rule, ...] = (
    Rule(
        cel="has(self.host) == has(self.secret)",
        message="host and secret go together: the Secret has what opens that server, and an archive has its own",
        broken=lambda s: (s.host is None) != (s.secret is None),
    ),
    Rule(
        cel="has(self.host) || !(has(self.port) || has(self.user) || has(self.sslMode))",
        message="port, user and sslMode say how host is reached: set host, or remove them",
        broken=lambda s: s.host is None and any(x is not None for x in (s.port, s.user, s.ssl_mode)),
    ),
)


class SourceSecret(Model):
    """A Secret in the same namespace."""

    name: ObjectName
    """The Secret's name."""


class SourceArchive(Model):
    """The folder that the source's `backup.walArchive` writes to. It is only read."""

    s3: S3Bucket | None = None
    gcs: GcsBucket | None = None
    cluster: Annotated[str, Field(min_length=1, max_length=256, pattern=r"^[-_.a-zA-Z0-9/]+$")]
    """The source's folder below the prefix: `prod/orders-7412345678901234567`."""
    key_secret: EncryptionKeyRef | None = None
    """The source's key; absent only for an archive that is not encrypted."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="has(self.s3) != has(self.gcs)",
            message="set exactly one of s3 and gcs: the source's WAL archive is in a bucket",
            broken=lambda a: (a.s3 is None) == (a.gcs is None),
        ),
    )


class Source(Model):
    """What is followed: a server, its WAL archive, or both: then the archive has what the server can't send."""

    host: (
        Annotated[str, Field(min_length=1, max_length=253, pattern=r"^[a-zA-Z0-9]([-.:a-zA-Z0-9]*[a-zA-Z0-9])?$")]
        | None
    ) = None
    """Name or address, as the instances reach it: `orders-rw.prod.svc`, or a load balancer in another place. Any
    PostgreSQL of the same version will do. If absent, only the archive is followed."""
    port: Annotated[int, Field(ge=1, le=65535)] | None = None
    """5432 if absent."""
    user: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z_][-a-zA-Z0-9_]*$")] | None = None
    """A role that may replicate; `matriarch_replica` if absent, which every cluster of Matriarch's has."""
    ssl_mode: Literal["require", "verify-ca", "verify-full"] | None = None
    """`verify-full` if absent: the certificate must name the host. `verify-ca` where it is reached by another name."""
    secret: SourceSecret | None = None
    """Needed with `host`. Holds `ca.crt` and either `tls.crt` and `tls.key` or `password`. A cluster of Matriarch's has
    it ready as `<cluster>-replica-tls`: copy that."""
    archive: SourceArchive | None = None

    rules: ClassVar[tuple[Rule, ...]] = SOURCE


class Replica(Model):
    """Makes this a replica cluster, which follows another one and takes no writes; or ends that."""

    enabled: bool
    """true: follow the source. A cluster that takes writes is demoted by it. false: be a cluster of its own; one that
    follows is promoted by it, with `promotionToken` or `promotion`."""
    source: Source
    promotion_token: Annotated[str, Field(min_length=1, max_length=1024)] | None = None
    """`status.demotionToken` of the cluster that was primary: this one is promoted when it holds all of its writes."""
    promotion: Literal["forced"] | None = None
    """`forced`: promote without a token, because the source is gone for good. What it wrote last may be lost, and if
    it lives on, there are two primaries."""

    rules: ClassVar[tuple[Rule, ...]] = REPLICA
