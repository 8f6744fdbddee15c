"""Backup stores, encryption and WAL archiving: `spec.backup` of a DatabaseCluster."""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, ClassVar, Literal

from pydantic import AfterValidator, Field

from matriarch.api.model import Expected, Model, ObjectName, Quantity, Rule, SecretKey, at_least, list_map
from matriarch.common import store_kinds
from matriarch.common.units import quantity

PLAINTEXT = "i-accept-plaintext-backups"
S3_REGION = "us-east-1"

StoreName = Annotated[str, Field(min_length=1, max_length=40, pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")]
Prefix = Annotated[
    str,
    Field(max_length=256, pattern=r"^[-_.=a-zA-Z0-9/]*$"),
    Expected("must be a folder such as databases/prod, with only letters, digits and the characters -_.=/"),
]
Endpoint = Annotated[
    str,
    Field(max_length=512, pattern=r"^https?://[^/?#\s]+/?$"),
    Expected("must be a URL with a scheme and without a bucket or path, such as https://storage.example.com:9000"),
    AfterValidator(store_kinds.without_userinfo),
]
AzureEndpoint = Annotated[
    str,
    Field(max_length=512, pattern=r"^https?://[-.:\[\]a-zA-Z0-9]+(/[a-z0-9]+)?/?$"),
    Expected("must be the account's URL without a query, such as https://acmebackups.blob.core.windows.net"),
]
_BARE_NAME = Expected("must be a name in lower case, such as acme-backups, and not a URL: put a path in prefix")


class EncryptionKeyRef(Model):
    """The Secret with the backup encryption key."""

    name: ObjectName
    """The Secret's name."""
    key: SecretKey | None = None
    """Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`. Defaults to `key`."""


class S3Credentials(Model):
    """A Secret with an access key."""

    secret_name: ObjectName
    """The Secret's name, in the same namespace."""
    access_key_id_key: SecretKey | None = None
    """Key in the Secret. Defaults to `ACCESS_KEY_ID`, or else `AWS_ACCESS_KEY_ID`."""
    secret_access_key_key: SecretKey | None = None
    """Key in the Secret. Defaults to `SECRET_ACCESS_KEY`, or else `AWS_SECRET_ACCESS_KEY`."""


class S3Ca(Model):
    """CA certificates that verify the endpoint, replacing the public CAs."""

    secret_name: ObjectName
    """The Secret's name, in the same namespace."""
    key: SecretKey | None = None
    """Key in the Secret. Defaults to `ca.crt`."""


class ObjectLock(Model):
    """Protects objects from deletion and overwriting. The bucket must be created with Object Lock."""

    mode: Literal["Governance", "Compliance"]
    """`Compliance` binds even the account owner. `Governance` can be bypassed with permission."""
    days: Annotated[int, Field(ge=1, le=36_500)]
    """Days from upload. Should exceed both backup retention and the recovery window."""


class ServerSideEncryption(Model):
    """Sends encryption headers with each new object. Needed only if the bucket's policy requires them."""

    algorithm: Literal["aws:kms", "AES256"] | None = None
    """Defaults to `aws:kms`."""
    kms_key_id: Annotated[str, Field(min_length=1, max_length=2048, pattern=r"^[-_:/a-zA-Z0-9]+$")] | None = None
    """A key's ID, ARN or alias. Defaults to the AWS managed key."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="!has(self.kmsKeyId) || !has(self.algorithm) || self.algorithm == 'aws:kms'",
            message="kmsKeyId works only with the algorithm aws:kms",
            broken=lambda sse: sse.kms_key_id is not None and sse.algorithm == "AES256",
        ),
    )


class S3Bucket(Model):
    """An S3-compatible bucket to read."""

    bucket: Annotated[str, Field(min_length=3, max_length=63, pattern=r"^[a-z0-9][-.a-z0-9]*[a-z0-9]$"), _BARE_NAME]
    """An existing bucket."""
    prefix: Prefix | None = None
    """Key prefix. Each cluster has its own folder under it."""
    region: Annotated[str, Field(min_length=1, max_length=64)] | None = None
    """Defaults to `us-east-1`."""
    endpoint: Endpoint | None = None
    """Server URL. Defaults to Amazon S3."""
    force_path_style: bool | None = None
    """Uses path-style addressing. Defaults to true only if `endpoint` is set."""
    credentials: S3Credentials | None = None
    """Defaults to the IAM role of the Pod's ServiceAccount or node."""
    ca: S3Ca | None = None


class S3Store(S3Bucket):
    """An S3-compatible bucket."""

    delete_credentials: S3Credentials | None = None
    """Used only by retention and expiry, so `credentials` needs no delete permission."""
    object_lock: ObjectLock | None = None
    server_side_encryption: ServerSideEncryption | None = None

    def settings(self) -> store_kinds.S3Store:
        lock = self.object_lock
        encryption = None
        if (sse := self.server_side_encryption) is not None:
            encryption = store_kinds.ServerSideEncryption(
                algorithm=sse.algorithm or "aws:kms", kms_key_id=sse.kms_key_id
            )
        return store_kinds.S3Store(
            bucket=self.bucket,
            prefix=self.prefix or "",
            region=self.region or S3_REGION,
            endpoint=self.endpoint,
            path_style=self.force_path_style,
            lock=store_kinds.ObjectLock.parse(lock.mode, lock.days) if lock is not None else None,
            encryption=encryption,
        )


class GcsCredentials(Model):
    """A Secret with a service account key."""

    secret_name: ObjectName
    """The Secret's name, in the same namespace."""
    key: SecretKey | None = None
    """Secret key that holds the JSON key file. Defaults to `key.json`."""


class GcsBucket(Model):
    """A Google Cloud Storage bucket to read."""

    bucket: Annotated[str, Field(min_length=3, max_length=222, pattern=r"^[a-z0-9][-_.a-z0-9]*[a-z0-9]$"), _BARE_NAME]
    """An existing bucket."""
    prefix: Prefix | None = None
    """Key prefix. Each cluster has its own folder under it."""
    endpoint: Endpoint | None = None
    """Server URL. Defaults to Google's. Credentials are sent only over TLS."""
    credentials: GcsCredentials | None = None
    """Defaults to the Pod's workload identity or the node's identity."""
    ca: S3Ca | None = None

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="!self.bucket.startsWith('goog') && !self.bucket.contains('google')",
            message="Google does not allow bucket names that begin with goog or contain google: name an existing "
            "bucket",
            field=".bucket",
            broken=lambda s: s.bucket.startswith("goog") or "google" in s.bucket,
        ),
        Rule(
            cel="!has(self.ca) || has(self.endpoint)",
            message="ca requires endpoint: Google's own endpoint has a publicly trusted certificate",
            broken=lambda s: s.ca is not None and s.endpoint is None,
        ),
    )


class GcsStore(GcsBucket):
    """A Google Cloud Storage bucket."""

    project_id: Annotated[str, Field(max_length=64, pattern=r"^[a-z]([-a-z0-9.:]*[a-z0-9])?$")] | None = None
    """Project for the client library. Optional, because bucket names are globally unique."""

    def settings(self) -> store_kinds.GcsStore:
        return store_kinds.GcsStore(
            bucket=self.bucket, prefix=self.prefix or "", project=self.project_id, endpoint=self.endpoint
        )


class AzureCredentials(Model):
    """A Secret with an account key, a SAS token or a connection string."""

    secret_name: ObjectName
    """The Secret's name, in the same namespace."""
    key: SecretKey | None = None
    """Key in the Secret. Defaults to `credential`."""


class AzureStore(Model):
    """An Azure Blob Storage container."""

    account: Annotated[
        str,
        Field(min_length=3, max_length=24, pattern=r"^[a-z0-9]+$"),
        Expected("must be the account's name in lower-case letters and digits, such as acmebackups"),
    ]
    """The storage account."""
    container: Annotated[str, Field(min_length=3, max_length=63, pattern=r"^[a-z0-9](-?[a-z0-9])+$"), _BARE_NAME]
    """An existing container."""
    prefix: Prefix | None = None
    """Name prefix. Each cluster has its own folder under it."""
    endpoint: AzureEndpoint | None = None
    """The account's URL. Defaults to `https://<account>.blob.core.windows.net`."""
    credentials: AzureCredentials | None = None
    """Defaults to the Pod's AKS workload identity."""
    ca: S3Ca | None = None

    def settings(self) -> store_kinds.AzureStore:
        return store_kinds.AzureStore(
            account=self.account, container=self.container, prefix=self.prefix or "", endpoint=self.endpoint
        )


class LocalStore(Model):
    """An existing PVC, or one that the operator creates and retains."""

    claim_name: ObjectName | None = None
    """An existing PersistentVolumeClaim in the same namespace."""
    size: Quantity | None = None
    """Size of the PVC to create."""
    storage_class_name: ObjectName | None = None
    """StorageClass of the new PVC. Defaults to the default class."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="has(self.claimName) != has(self.size)",
            message="set exactly one of claimName (use an existing claim) and size (create a claim)",
            broken=lambda s: (s.claim_name is None) == (s.size is None),
        ),
        Rule(
            cel="!has(self.storageClassName) || has(self.size)",
            message="storageClassName requires size: an existing claim already has a storage class",
            broken=lambda s: s.storage_class_name is not None and s.size is None,
        ),
    )


def exactly_one(kinds: Collection[str], explanation: str = "") -> Rule:
    """Return the rule that a model has one of these kinds of store."""
    *others, last = kinds
    present = ", ".join(f"has(self.{kind})" for kind in kinds)
    return Rule(
        cel=f"[{present}].filter(x, x).size() == 1",
        message=f"set exactly one of {', '.join(others)} and {last}{explanation}",
        broken=lambda model: sum(getattr(model, kind) is not None for kind in kinds) != 1,
    )


ONE_KIND = exactly_one(store_kinds.STORE_KINDS)


class BackupStore(Model):
    """A backup store. Set exactly one of `s3`, `gcs`, `azure` and `local`."""

    name: StoreName
    """Name used by Backup and BackupSchedule."""
    s3: S3Store | None = None
    gcs: GcsStore | None = None
    azure: AzureStore | None = None
    local: LocalStore | None = None

    rules: ClassVar[tuple[Rule, ...]] = (ONE_KIND,)

    @property
    def bucket(self) -> store_kinds.Bucket | None:
        """The bucket's settings with their defaults, or None for a local store."""
        members = (getattr(self, kind) for kind in store_kinds.BUCKET_KINDS)
        return next((member.settings() for member in members if member is not None), None)


def source_store(source: Model) -> BackupStore:
    """Return the unnamed store that a Restore or a replica cluster reads."""
    members = source.model_dump(include=set(store_kinds.STORE_KINDS), exclude_none=True)
    return BackupStore(name="source", **members)


class Encryption(Model):
    """Backups are encrypted unless explicitly disabled."""

    key_secret: EncryptionKeyRef | None = None
    """Defaults to the Secret `<cluster>-backup-key`. Create it and keep a copy elsewhere: the operator generates it
    only for `local` stores.
    """
    disabled: Annotated[str, Field(max_length=64)] | None = None
    """Set to `i-accept-plaintext-backups` to store backups unencrypted."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel=f"!has(self.disabled) || self.disabled == '{PLAINTEXT}'",
            message=f"backups are encrypted by default: to store them unencrypted, set disabled: {PLAINTEXT}",
            field=".disabled",
            broken=lambda e: e.disabled is not None and e.disabled != PLAINTEXT,
        ),
        Rule(
            cel="!(has(self.disabled) && has(self.keySecret))",
            message="keySecret and disabled are mutually exclusive: set only one of them",
            broken=lambda e: e.disabled is not None and e.key_secret is not None,
        ),
    )


class ClusterStore(BackupStore):
    """A backup store, optionally with its own key. Set exactly one of `s3`, `gcs`, `azure` and `local`."""

    encryption: Encryption | None = None
    """Overrides `spec.backup.encryption` for backups and WAL in this store."""

    rules: ClassVar[tuple[Rule, ...]] = (
        *BackupStore.rules,
        Rule(
            cel="!has(self.encryption) || has(self.encryption.keySecret) || has(self.encryption.disabled)",
            message="the store's encryption names no key: set its keySecret, or remove encryption to use the key of "
            "spec.backup.encryption",
            field=".encryption",
            broken=lambda s: (
                s.encryption is not None and s.encryption.key_secret is None and s.encryption.disabled is None
            ),
        ),
    )


class WalArchive(Model):
    """Archives every change within a minute, for point-in-time recovery (PITR)."""

    enabled: bool | None = None
    """`false` disables archiving. Changing to or from `false` causes a rolling update with a switchover."""
    store: StoreName | None = None
    """An `s3`, `gcs` or `azure` store in `stores`. Defaults to the first; once archiving has worked there, reordering
    `stores` has no effect.
    """
    max_rate: Quantity | None = None
    """Upload limit per instance in bytes per second, such as `20Mi`. Unlimited by default. It must exceed the average
    WAL rate, or the volumes fill up.
    """
    recovery_window_days: Annotated[int, Field(ge=0, le=36_500)] | None = None
    """Days for which WAL, and the base backup it needs, are kept. Defaults to 30. WAL that a backup needs is kept
    longer.
    """
    expiry: Literal["Automatic", "Manual"] | None = None
    """`Automatic` (default) deletes expired WAL. `Manual` only reports it in `status.backup.stores`."""
    conditional_writes: Literal["required", "optional"] | None = None
    """`required` (default) refuses a store without conditional writes, such as Garage or Backblaze B2. `optional`
    accepts it, although two copies of the cluster that share a folder could then overwrite each other's WAL.
    """

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel=at_least("maxRate", "1Mi"),
            message="maxRate is in bytes per second and must be at least 1Mi: at a lower rate, archiving cannot keep "
            "up with writes",
            field=".maxRate",
            broken=lambda a: a.max_rate is not None and _bytes(a.max_rate) < 1 << 20,
        ),
    )


def _bytes(text: str) -> int:
    return int(quantity(text))


def _archives_nowhere(b: BackupSettings) -> bool:
    asked = b.wal_archive
    if asked is None or asked.enabled is False:
        return False
    wanted = b.stores[:1] if asked.store is None else [s for s in b.stores if s.name == asked.store]
    return not any(s.local is None for s in wanted)


class Shipping(Model):
    """Ships a SQLite database's changes to a store, for point-in-time recovery (PITR)."""

    method: Literal["pages", "litestream"] | None = None
    """`pages` stores changed pages, encrypted like the backups. `litestream` costs less CPU for a busy file of several
    GB, but cannot encrypt. Defaults to `pages`, unless `unencrypted` is set.
    """
    unencrypted: Literal["i-accept-plaintext-backups"] | None = None
    """For `litestream`, it must be `i-accept-plaintext-backups`. Backups stay encrypted."""
    store: StoreName | None = None
    """A store in `stores`, for `litestream` not an `azure` one. Defaults to the first."""
    recovery_window_days: Annotated[int, Field(ge=1, le=90)] | None = None
    """Days for which any point in time can be restored. Defaults to 7."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="has(self.unencrypted) || !has(self.method) || self.method == 'pages'",
            message="Litestream cannot encrypt: set method to pages, or unencrypted to i-accept-plaintext-backups",
            field=".unencrypted",
            broken=lambda s: s.unencrypted is None and s.method == "litestream",
        ),
    )


def _cannot_ship(store: ClusterStore) -> bool:
    if store.s3 is not None:
        return store.s3.delete_credentials is not None or store.s3.object_lock is not None
    return store.gcs is not None and (store.gcs.endpoint or "").startswith("https:")


_NO_LITESTREAM = (
    "!has(self.shipping) || !has(self.shipping.unencrypted)"
    " || (has(self.shipping.method) && self.shipping.method == 'pages')"
)
_SHIPS_TO = "s.name == (has(self.shipping.store) ? self.shipping.store : self.stores[0].name)"


class BackupSettings(Model):
    """Backup settings of the cluster."""

    stores: Annotated[list[ClusterStore], Field(max_length=8, json_schema_extra=list_map("name"))]
    """Backup stores. The first is the default."""
    encryption: Encryption | None = None
    """Default encryption for all stores."""
    compression: Literal["gzip", "none"] | None = None
    """Defaults to `gzip`."""
    read_from: Literal["connection", "volume"] | None = None
    """How a physical backup reads the files. `connection` (default) works with any storage. `volume` costs less CPU,
    but mounts a running instance's volume a second time.
    """
    wal_archive: WalArchive | None = None
    """Continuous archiving. If unset, it starts with the first physical Backup to the first store, provided that store
    is not `local`.
    """
    shipping: Shipping | None = None
    """For SQLite only. Changes are shipped every `replication.syncIntervalMilliseconds`. If unset, a cluster that was
    created by release 0.8 or later ships pages to its first bucket, unless `walArchive.enabled` is false.
    """
    job_memory: Quantity | None = None
    """Minimum memory limit of backup and restore Jobs, such as `2Gi` for rows over 50 MB of text. The default grows
    with database size, from 256Mi.
    """
    stall_timeout_seconds: Annotated[int, Field(ge=10, le=86_400)] | None = None
    """How long a Migration or an in-place Restore keeps clients stopped for a backup that makes no progress. It then
    fails, and changes nothing. Default: 90.
    """

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel=at_least("jobMemory", "256Mi"),
            message="jobMemory must be at least 256Mi, the minimum for every Job: set a larger value, such as 2Gi, "
            "or remove it",
            field=".jobMemory",
            broken=lambda b: b.job_memory is not None and _bytes(b.job_memory) < 256 << 20,
        ),
        Rule(
            cel="!has(self.walArchive) || (has(self.walArchive.enabled) && !self.walArchive.enabled)"
            " || (has(self.walArchive.store)"
            " ? self.stores.exists(s, s.name == self.walArchive.store && !has(s.local))"
            " : size(self.stores) > 0 && !has(self.stores[0].local))",
            message="walArchive.store must name an s3, gcs or azure store in stores: every instance writes to the "
            "archive, and they cannot all mount one volume",
            field=".walArchive.store",
            broken=_archives_nowhere,
        ),
        Rule(
            cel=f"!has(self.shipping) || self.stores.exists(s, {_SHIPS_TO})",
            message="shipping needs a store: set shipping.store to the name of one in stores",
            field=".shipping.store",
            broken=lambda b: b.shipping is not None and b.shipping_store is None,
        ),
        Rule(
            cel=f"{_NO_LITESTREAM} || !self.stores.exists(s, {_SHIPS_TO} && (has(s.s3)"
            " ? has(s.s3.deleteCredentials) || has(s.s3.objectLock)"
            " : has(s.gcs) && has(s.gcs.endpoint) && s.gcs.endpoint.startsWith('https:')))",
            message="Litestream deletes old files with the store's credentials, and supports neither "
            "deleteCredentials, objectLock nor a custom https endpoint for gcs: ship to another store",
            field=".shipping.store",
            broken=lambda b: not b.ships_pages and b.shipping_store is not None and _cannot_ship(b.shipping_store),
        ),
        Rule(
            cel=f"{_NO_LITESTREAM} || !self.stores.exists(s, {_SHIPS_TO} && has(s.azure))",
            message="Litestream does not support an azure store: set shipping.method to pages, or use another store",
            field=".shipping.store",
            broken=lambda b: not b.ships_pages and b.shipping_store is not None and b.shipping_store.azure is not None,
        ),
    )

    @property
    def ships_pages(self) -> bool:
        return self.shipping is not None and (self.shipping.unencrypted is None or self.shipping.method == "pages")

    @property
    def shipping_store(self) -> ClusterStore | None:
        """The store that changes are shipped to, or None if shipping is not enabled."""
        if self.shipping is None:
            return None
        return next((store for store in self.stores if self.shipping.store in (None, store.name)), None)
