"""Other DatabaseCluster specs that the API server refuses: versions, storage, names, parameters, stores and poolers."""

from __future__ import annotations

from matriarch.api.cluster.bootstrap import BOOTSTRAP_SPEC
from matriarch.api.cluster.sqlite import SQLITE_SPEC
from matriarch.postgres.config.reserved_parameters import refusal
from tests.specs.api_manifests import AZURE, GCS, REPLICA, S3, SQLITE, InvalidManifest, Object, invalid_cluster


def _store(**kinds: Object) -> Object:
    return {"backup": {"stores": [{"name": "main", **kinds}]}}


NO_ARCHIVE_STORE = (
    "walArchive.store must name an s3, gcs or azure store in stores: every instance writes to the archive, and they"
    " cannot all mount one volume"
)

_POSTGRESQL_ONLY: dict[str, Object] = {
    ".version": {"version": "17"},
    ".instances": {"instances": 1},
    ".primary": {"primary": "orders-1"},
    ".failover": {"failover": {}},
    ".replica": {"replica": REPLICA},
    ".replication.mode": {"replication": {"mode": "primary-replica"}},
    ".replication.sync": {"replication": {"sync": {"mode": "async"}}},
    ".replication.priorities": {"replication": {"priorities": []}},
    ".replication.delayed": {"replication": {"delayed": []}},
    ".replication.cascading": {"replication": {"cascading": []}},
    ".replication.reads": {"replication": {"reads": "strict"}},
    ".replication.replicaClusterWalHours": {"replication": {"replicaClusterWalHours": 24}},
    ".scheduling.spread": {"scheduling": {"spread": []}},
    ".scheduling.podAffinity": {"scheduling": {"podAffinity": {}}},
    ".scheduling.podAntiAffinity": {"scheduling": {"podAntiAffinity": {}}},
    ".disruptionBudget": {"disruptionBudget": False},
    ".passwords": {"passwords": {}},
    ".parameters": {"parameters": {"work_mem": "4MB"}},
    ".pgHba": {"pgHba": ["hostssl all all 10.0.0.0/8 reject"]},
    ".tls": {"tls": {"secretName": "orders-server"}},
    ".monitoring.queries": {"monitoring": {"queries": [{"name": "one", "query": "SELECT 1"}]}},
    ".upgradeRehearsal": {"upgradeRehearsal": {}},
    ".superuserAccess": {"superuserAccess": False},
    ".bootstrap": {"bootstrap": {"database": "shop"}},
    ".pooler": {"pooler": {"instances": 1}},
    ".services": {"services": []},
    ".backup.walArchive": {"backup": {"stores": [{"name": "main", "s3": S3}], "walArchive": {"enabled": True}}},
}
_SQLITE_MESSAGES = {rule.field: rule.message for rule in (*SQLITE_SPEC, *BOOTSTRAP_SPEC)}

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_NO_VALUES = {"topologyKey": "zone", "labelSelector": {"matchExpressions": [{"key": "app", "operator": "In"}]}}
_SHIPPING = {"unencrypted": "i-accept-plaintext-backups"}

CLUSTERS: tuple[InvalidManifest, ...] = (
    *(
        invalid_cluster(
            f"a {name} of {value}",
            {"failover": {name: value}},
            f"spec.failover.{name}",
            f"{name} is out of range: set a duration from 2s to 1h",
        )
        for name, value in (("silenceTimeout", "1500ms"), ("stallTimeout", "1h1s"))
    ),
    invalid_cluster(
        "a KMS key without KMS",
        _store(s3={**S3, "serverSideEncryption": {"algorithm": "AES256", "kmsKeyId": "alias/backups"}}),
        "spec.backup.stores[0].s3.serverSideEncryption",
        "kmsKeyId works only with the algorithm aws:kms",
    ),
    invalid_cluster(
        "shipping with PostgreSQL",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "shipping": _SHIPPING}},
        "spec.backup.shipping",
        "backup.shipping applies only to engine sqlite: for PostgreSQL, use backup.walArchive",
    ),
    *(
        invalid_cluster(
            f"shipping to an unknown one of {len(stores)} stores",
            SQLITE | {"backup": {"stores": stores, "shipping": _SHIPPING | chosen}},
            "spec.backup.shipping.store",
            "shipping needs a store: set shipping.store to the name of one in stores",
        )
        for stores, chosen in (([{"name": "main", "s3": S3}], {"store": "other"}), ([], {}))
    ),
    *(
        invalid_cluster(
            f"shipping to a store with {what}",
            SQLITE | {"backup": {"stores": [{"name": "main", **kind}], "shipping": _SHIPPING}},
            "spec.backup.shipping.store",
            "Litestream deletes old files with the store's credentials, and supports neither deleteCredentials, "
            "objectLock nor a custom https endpoint for gcs: ship to another store",
        )
        for what, kind in (
            ("an object lock", {"s3": S3 | {"objectLock": {"mode": "Compliance", "days": 30}}}),
            ("delete credentials", {"s3": S3 | {"deleteCredentials": {"secretName": "deleter"}}}),
            ("a custom endpoint", {"gcs": GCS | {"endpoint": "https://gcs.example"}}),
        )
    ),
    invalid_cluster(
        "shipping to Azure",
        SQLITE | {"backup": {"stores": [{"name": "main", "azure": AZURE}], "shipping": _SHIPPING}},
        "spec.backup.shipping.store",
        "Litestream does not support an azure store: set shipping.method to pages, or use another store",
    ),
    invalid_cluster(
        "shipping in plaintext without consent",
        SQLITE | {"backup": {"stores": [{"name": "main", "s3": S3}], "shipping": {"method": "litestream"}}},
        "spec.backup.shipping.unencrypted",
        "Litestream cannot encrypt: set method to pages, or unencrypted to i-accept-plaintext-backups",
    ),
    *(
        invalid_cluster(f"{field} with sqlite", SQLITE | change, f"spec{field}", _SQLITE_MESSAGES[field])
        for field, change in _POSTGRESQL_ONLY.items()
    ),
    invalid_cluster(
        "no version",
        {"version": None},
        "spec.version",
        'Required value for PostgreSQL: this release runs 17 and 18. Set version: "17" or "18"',
    ),
    invalid_cluster(
        "no instances",
        {"instances": None},
        "spec.instances",
        "Required value for PostgreSQL: set instances to 1 for development, or to 3 for automatic failover",
    ),
    invalid_cluster(
        "unknown version",
        {"version": "16"},
        "spec.version",
        'version 16 is not supported: this release runs 17 and 18. Set version: "17" or "18"',
    ),
    invalid_cluster(
        "version as a number",
        {"version": 12},
        "spec.version",
        'version 12 is not supported: this release runs 17 and 18. Set version: "17" or "18"',
    ),
    invalid_cluster(
        "storage without a unit",
        {"storage": {"size": "10"}},
        "spec.storage.size",
        "size must be 256Mi or more, because an empty PostgreSQL instance needs that much: include a unit, as in 10Gi",
    ),
    *(
        invalid_cluster(
            f"storage class {what}",
            {**single, "storage": {"storageClassName": "fast"}},
            "spec.storage",
            "storageClassName cannot change with a single instance: set instances to 2 until the volumes are "
            "replaced, or for SQLite restore a backup into a new cluster",
            old={**single, "storage": old},
            twin=False,
        )
        for what, single, old in (
            ("added later", SQLITE, {}),
            ("changed", {"instances": 1}, {"storageClassName": "slow"}),
        )
    ),
    invalid_cluster(
        "fromStore without a store",
        {"bootstrap": {"fromStore": "IfPresent"}, "backup": {"stores": []}},
        "spec.bootstrap.fromStore",
        "bootstrap.fromStore reads the cluster's own stores: set backup.stores",
    ),
    invalid_cluster(
        "fromFolder with Never",
        {"bootstrap": {"fromFolder": "prod/orders-7412345678901234567", "fromStore": "Never"}, **_store(s3=S3)},
        "spec.bootstrap.fromFolder",
        "fromFolder contradicts fromStore Never: remove one of them",
    ),
    invalid_cluster(
        "database renamed",
        {"bootstrap": {"database": "shop"}},
        "spec.bootstrap",
        "bootstrap.database cannot change, because the database was created with the cluster: put the old value back",
        old={},
        twin=False,
    ),
    invalid_cluster(
        "owner renamed",
        {"bootstrap": {"owner": "app"}},
        "spec.bootstrap",
        "bootstrap.owner cannot change, because the role was created with the cluster: put the old value back",
        old={"bootstrap": {"owner": "shop"}},
        twin=False,
    ),
    *(
        invalid_cluster(
            f"database {name}",
            {"bootstrap": {"database": name}},
            "spec.bootstrap.database",
            "database cannot be postgres, template0, template1 or pgbouncer, nor begin with matriarch_restore_,"
            " because these names are reserved: choose another name",
        )
        for name in ("postgres", "template1", "pgbouncer", "matriarch_restore_1")
    ),
    *(
        invalid_cluster(
            f"owner {name}",
            {"bootstrap": {"owner": name}},
            "spec.bootstrap.owner",
            "owner cannot be postgres, public, none, current_user, current_role or session_user, nor begin with pg_ or"
            " matriarch_, because PostgreSQL and Matriarch reserve these names: choose another name",
        )
        for name in ("postgres", "public", "none", "current_user", "pg_x", "matriarch_backup")
    ),
    invalid_cluster(
        "another parameter of the operator",
        {"parameters": {"work_mem": "64MB", "synchronous_standby_names": ""}},
        "spec.parameters",
        "parameter synchronous_standby_names is managed by Matriarch: replication and failover depend on it; use"
        " spec.replication. Remove it from parameters",
    ),
    invalid_cluster(
        "a parameter of the operator as a boolean",
        {"parameters": {"data_checksums": False}},
        "spec.parameters",
        refusal("data_checksums"),
    ),
    *(
        invalid_cluster(
            f"pgHba with {method}",
            {"pgHba": ["# no trust", f"host all all 10.0.0.0/8 {method}"]},
            "spec.pgHba",
            "the method trust is not allowed, because it admits clients without a password: use scram-sha-256",
        )
        for method in ("trust", '"trust"', 'T"rus"t#', "255.0.0.0\ttrust")
    ),
    *(
        invalid_cluster(
            f"pgHba with {what}",
            {"pgHba": [line]},
            "spec.pgHba",
            "each item must be one line that begins with host, hostssl or hostnossl: remove includes, local rules and"
            " line breaks",
        )
        for what, line in (("an include", "include /tmp/x"), ("a line break", "host all all all md5\ninclude x"))
    ),
    invalid_cluster(
        "a locale that the image lacks",
        {"bootstrap": {"locale": "eo_XX.UTF-8"}},
        "spec.bootstrap.locale",
        "locale eo_XX.UTF-8 is not in the image: use one such as de_DE.UTF-8, or set localeProvider: icu for one such"
        " as de-DE",
    ),
    invalid_cluster(
        "request above its limit",
        {"resources": {"requests": {"memory": "4Gi"}, "limits": {"memory": "2Gi"}}},
        "spec.resources",
        "a request is above its limit: lower the request or raise the limit",
    ),
    invalid_cluster(
        "half a byte of memory",
        {"resources": {"limits": {"memory": "512m"}}},
        "spec.resources",
        "limits.memory is below 128Mi, too little for an instance to start; the suffix m means thousandths of a byte:"
        " use a value such as 512Mi",
    ),
    invalid_cluster(
        "a store without a type",
        _store(),
        "spec.backup.stores[0]",
        "set exactly one of s3, gcs, azure and local",
    ),
    invalid_cluster(
        "a store of two kinds",
        _store(s3=S3, local={"size": "1Gi"}),
        "spec.backup.stores[0]",
        "set exactly one of s3, gcs, azure and local",
    ),
    invalid_cluster(
        "a store of two kinds of bucket",
        _store(s3=S3, gcs=GCS),
        "spec.backup.stores[0]",
        "set exactly one of s3, gcs, azure and local",
    ),
    invalid_cluster(
        "a store with a bucket and a container",
        _store(s3=S3, azure=AZURE),
        "spec.backup.stores[0]",
        "set exactly one of s3, gcs, azure and local",
    ),
    invalid_cluster(
        "an invalid Google bucket name",
        _store(gcs={"bucket": "my-google-backups"}),
        "spec.backup.stores[0].gcs.bucket",
        "Google does not allow bucket names that begin with goog or contain google: name an existing bucket",
    ),
    invalid_cluster(
        "a CA for Google's own server",
        _store(gcs={**GCS, "ca": {"secretName": "ca"}}),
        "spec.backup.stores[0].gcs",
        "ca requires endpoint: Google's own endpoint has a publicly trusted certificate",
    ),
    invalid_cluster(
        "a local store without a volume",
        _store(local={}),
        "spec.backup.stores[0].local",
        "set exactly one of claimName (use an existing claim) and size (create a claim)",
    ),
    invalid_cluster(
        "a class for an existing claim",
        _store(local={"claimName": "x", "storageClassName": "fast"}),
        "spec.backup.stores[0].local",
        "storageClassName requires size: an existing claim already has a storage class",
    ),
    invalid_cluster(
        "an archive in an unknown store",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "walArchive": {"store": "other"}}},
        "spec.backup.walArchive.store",
        NO_ARCHIVE_STORE,
    ),
    invalid_cluster(
        "an archive on a volume",
        {"backup": {"stores": [{"name": "main", "local": {"size": "1Gi"}}], "walArchive": {"store": "main"}}},
        "spec.backup.walArchive.store",
        NO_ARCHIVE_STORE,
    ),
    invalid_cluster(
        "an archive rate below the minimum",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "walArchive": {"store": "main", "maxRate": "100k"}}},
        "spec.backup.walArchive.maxRate",
        "maxRate is in bytes per second and must be at least 1Mi: at a lower rate, archiving cannot keep up with"
        " writes",
    ),
    invalid_cluster(
        "Job memory below the default",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "jobMemory": "255Mi"}},
        "spec.backup.jobMemory",
        "jobMemory must be at least 256Mi, the minimum for every Job: set a larger value, such as 2Gi, or remove it",
    ),
    invalid_cluster(
        "plaintext backups by accident",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "encryption": {"disabled": "true"}}},
        "spec.backup.encryption.disabled",
        "backups are encrypted by default: to store them unencrypted, set disabled: i-accept-plaintext-backups",
    ),
    invalid_cluster(
        "a key for plaintext backups",
        {
            "backup": {
                "stores": [{"name": "main", "s3": S3}],
                "encryption": {"disabled": "i-accept-plaintext-backups", "keySecret": {"name": "k"}},
            }
        },
        "spec.backup.encryption",
        "keySecret and disabled are mutually exclusive: set only one of them",
    ),
    invalid_cluster(
        "a store with encryption and no key",
        _store(s3=S3, encryption={}),
        "spec.backup.stores[0].encryption",
        "the store's encryption names no key: set its keySecret, or remove encryption to use the key of"
        " spec.backup.encryption",
    ),
    invalid_cluster(
        "one store's plaintext backups by accident",
        _store(s3=S3, encryption={"disabled": "yes"}),
        "spec.backup.stores[0].encryption.disabled",
        "backups are encrypted by default: to store them unencrypted, set disabled: i-accept-plaintext-backups",
    ),
    invalid_cluster(
        "a name that is too long",
        {},
        "metadata.name",
        "a cluster's name must have at most 40 characters of a-z, 0-9 and -, and start with a letter, because it is"
        " used in Service and Pod names: choose another name",
        name="o" * 41,
    ),
    invalid_cluster(
        "a name with a dot",
        {},
        "metadata.name",
        "a cluster's name must have at most 40 characters of a-z, 0-9 and -, and start with a letter, because it is"
        " used in Service and Pod names: choose another name",
        name="orders.eu",
    ),
    invalid_cluster(
        "a name that another cluster's objects have",
        {},
        "metadata.name",
        "a cluster's name cannot end in -backup, because it may clash with another cluster's objects: choose another"
        " name",
        name="orders-backup",
    ),
    invalid_cluster(
        "a name that another cluster's pooler has",
        {},
        "metadata.name",
        "a cluster's name cannot end in -pooler, because it may clash with another cluster's objects: choose another"
        " name",
        name="orders-pooler",
    ),
    invalid_cluster(
        "metadata for a Secret and a Service",
        {"metadata": [{"secret": "app", "service": "rw"}]},
        "spec.metadata[0]",
        "an entry with secret applies to that Secret alone: move service and kinds to another entry",
    ),
    invalid_cluster(
        "Pod affinity without values",
        {"scheduling": {"podAffinity": {_REQUIRED: [_NO_VALUES]}}},
        f"spec.scheduling.podAffinity.{_REQUIRED}[0].labelSelector.matchExpressions[0]",
        "values do not fit the operator: give In and NotIn at least one, and the others none",
    ),
    invalid_cluster(
        "a pool that keeps more than it may open",
        {"pooler": {"minConnections": 11}},
        "spec.pooler",
        "minConnections (default 2) must not exceed maxConnections (default 10)",
    ),
    invalid_cluster(
        "a pool smaller than its minimum",
        {"pooler": {"maxConnections": 1}},
        "spec.pooler",
        "minConnections (default 2) must not exceed maxConnections (default 10)",
    ),
)
