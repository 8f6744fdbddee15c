"""Valid specs, and invalid ones with their exact messages. Tests of the CRDs and of the Python rules share them."""

from __future__ import annotations

from matriarch.postgres.config.reserved_parameters import IN_FORCE
from tests.specs.api_manifests import AZURE, DEMOTION_TOKEN, GCS, S3, InvalidManifest, Object
from tests.specs.refused_backups import BACKUPS
from tests.specs.refused_clusters import CLUSTERS
from tests.specs.refused_customization import CUSTOMIZATION
from tests.specs.refused_databases import DATABASES
from tests.specs.refused_imports import IMPORTS
from tests.specs.refused_maintenance import MAINTENANCE
from tests.specs.refused_migrations import MIGRATIONS
from tests.specs.refused_replication import REPLICATION
from tests.specs.refused_roles import ROLES
from tests.specs.refused_scaling import SCALING
from tests.specs.refused_search import SEARCH
from tests.specs.refused_topology import TOPOLOGY

BAD: tuple[InvalidManifest, ...] = (
    *CLUSTERS,
    *CUSTOMIZATION,
    *REPLICATION,
    *TOPOLOGY,
    *SCALING,
    *BACKUPS,
    *MIGRATIONS,
    *MAINTENANCE,
    *SEARCH,
    *IMPORTS,
    *DATABASES,
    *ROLES,
)

GOOD: tuple[tuple[str, str, Object], ...] = (
    ("the values in force", "DatabaseCluster", {"parameters": dict(IN_FORCE)}),
    ("other spellings", "DatabaseCluster", {"parameters": {"fsync": True, "ssl": 1, "wal_level": "Logical"}}),
    ("cron macros", "BackupSchedule", {"cron": "@daily", "drill": {"cron": "@Weekly"}}),
    ("a time as psql prints it", "Restore", {"recoveryTarget": {"time": "2026-03-01 14:05:00.25+00"}}),
    (
        "an archive",
        "DatabaseCluster",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "walArchive": {"store": "main", "maxRate": "20Mi"}}},
    ),
    (
        "memory for long rows",
        "DatabaseCluster",
        {"backup": {"stores": [{"name": "main", "s3": S3}], "jobMemory": "256Mi"}},
    ),
    (
        "an archive in a bucket at Google",
        "DatabaseCluster",
        {
            "backup": {
                "stores": [
                    {"name": "main", "gcs": GCS},
                    {
                        "name": "own",
                        "gcs": {
                            "bucket": "b-1",
                            "prefix": "a/b",
                            "projectId": "acme-prod",
                            "endpoint": "https://gcs.example:4443",
                            "credentials": {"secretName": "gcs", "key": "account.json"},
                            "ca": {"secretName": "ca"},
                        },
                    },
                ],
                "walArchive": {"store": "main"},
            }
        },
    ),
    (
        "an archive in an Azure container",
        "DatabaseCluster",
        {
            "backup": {
                "stores": [
                    {"name": "main", "azure": AZURE},
                    {
                        "name": "own",
                        "azure": {
                            **AZURE,
                            "prefix": "a/b",
                            "endpoint": "https://[fd00::1]:10000/acme",
                            "credentials": {"secretName": "azure", "key": "sas"},
                            "ca": {"secretName": "ca"},
                        },
                    },
                ],
                "walArchive": {},
            }
        },
    ),
    ("smallest", "DatabaseCluster", {}),
    ("version as a number", "DatabaseCluster", {"version": 17}),
    (
        "parameters as YAML has them",
        "DatabaseCluster",
        {"parameters": {"random_page_cost": 1.1, "jit": False, "TimeZone": "Europe/Berlin"}},
    ),
    (
        "overridden parameters as YAML has them",
        "Restore",
        {"target": {"cluster": "copy", "overrides": {"parameters": {"random_page_cost": 1.1, "jit": False}}}},
    ),
    ("one instance", "DatabaseCluster", {"instances": 1}),
    ("names like PostgreSQL's", "DatabaseCluster", {"bootstrap": {"database": "pg_x", "owner": "Postgres"}}),
    ("older alias", "DatabaseCluster", {"replication": {"mode": "master-slave"}}),
    ("async", "DatabaseCluster", {"replication": {"sync": {"mode": "async"}}}),
    (
        "forced without the archive that can't be read",
        "DatabaseCluster",
        {"replica": {"enabled": False, "source": {}, "promotion": "forced"}},
    ),
    (
        "everything",
        "DatabaseCluster",
        {
            "engine": "postgresql",
            "instances": 9,
            "primary": "orders-9",
            "replication": {
                "mode": "primary-replica",
                "sync": {"mode": "quorum", "number": 8, "durability": "preferred"},
                "priorities": [{"instance": "orders-1", "priority": 200}, {"instance": "orders-9", "priority": 0}],
                "healthCheck": {"intervalMilliseconds": 10000, "timeoutMilliseconds": 5000},
                "syncIntervalMilliseconds": 30000,
                "reads": "bounded",
            },
            "replica": {
                "enabled": False,
                "source": {
                    "host": "10.1.2.3",
                    "port": 5433,
                    "user": "copier",
                    "sslMode": "verify-ca",
                    "secret": {"name": "source"},
                },
                "promotionToken": DEMOTION_TOKEN,
            },
            "storage": {"size": "1.5Ti", "storageClassName": "fast"},
            "resources": {"requests": {"cpu": 2, "memory": "4Gi"}, "limits": {"memory": "4Gi"}},
            "scheduling": {
                "nodeSelector": {"disk": "nvme"},
                "tolerations": [{"key": "db", "operator": "Exists", "effect": "NoSchedule"}],
                "spread": [
                    {"topologyKey": "kubernetes.io/hostname", "rule": "required"},
                    {"topologyKey": "topology.kubernetes.io/zone"},
                ],
                "priorityClassName": "important",
            },
            "parameters": {"max_connections": 200, "work_mem": "64MB", "pgaudit.log": "ddl", "jit": "off"},
            "superuserAccess": True,
            "bootstrap": {"database": "shop", "owner": "shop"},
            "backup": {
                "stores": [
                    {
                        "name": "s3",
                        "s3": {
                            "bucket": "backups",
                            "prefix": "prod/eu",
                            "region": "eu-central-1",
                            "endpoint": "https://s3.example.com:9000",
                            "forcePathStyle": True,
                            "credentials": {
                                "secretName": "s3",
                                "accessKeyIdKey": "id",
                                "secretAccessKeyKey": "secret",
                            },
                            "ca": {"secretName": "s3-ca", "key": "ca.crt"},
                        },
                    },
                    {"name": "claim", "local": {"claimName": "old"}, "encryption": {"keySecret": {"name": "other"}}},
                    {
                        "name": "volume",
                        "local": {"size": "20Gi", "storageClassName": "slow"},
                        "encryption": {"disabled": "i-accept-plaintext-backups"},
                    },
                ],
                "encryption": {"keySecret": {"name": "key", "key": "k"}},
                "compression": "gzip",
            },
            "deletionPolicy": "Retain",
            "image": "registry.example.com/postgres:17",
            "imagePullSecrets": [{"name": "registry"}],
        },
    ),
    (
        "explicitly accepted plaintext",
        "DatabaseCluster",
        {"backup": {"stores": [{"name": "s", "s3": S3}], "encryption": {"disabled": "i-accept-plaintext-backups"}}},
    ),
    ("manual backup", "Backup", {}),
    ("manual, all fields", "Backup", {"method": "logical", "store": "s3", "target": "primary"}),
    ("manual, physical", "Backup", {"method": "physical"}),
    ("manual, incremental", "Backup", {"method": "physical", "incremental": {}}),
    ("manual, directory format", "Backup", {"format": "directory", "jobs": 4}),
    ("manual, rate-limited", "Backup", {"maxRate": "1Mi"}),
    ("schedule", "BackupSchedule", {}),
    (
        "schedule and drill, rate-limited",
        "BackupSchedule",
        {"maxRate": "20M", "drill": {"cron": "0 5 * * 0", "maxRate": "1Gi"}},
    ),
    ("schedule, in a directory", "BackupSchedule", {"method": "logical", "format": "directory"}),
    *(
        (f"cron {line!r}", "BackupSchedule", {"cron": line})
        for line in (
            "0 0 29 2 *",
            "*/5 * * * MON-FRI",
            "0 0 L * *",
            "0 0 31 1,4 *",
            "0 0 30 2 1",
            "0 0 * * 5L",
            "0 0 LW * *",
        )
    ),
    (
        "schedule, all fields",
        "BackupSchedule",
        {
            "timeZone": "America/Argentina/Buenos_Aires",
            "suspend": True,
            "method": "physical",
            "incremental": {"maxIncrements": 13},
            "store": "s3",
            "target": "prefer-replica",
            "retention": {"days": 30, "count": 7},
            "history": {"successful": 7, "failed": 0},
            "concurrency": "Allow",
            "startingDeadlineSeconds": 600,
        },
    ),
    ("restore", "Restore", {}),
    ("restore, rate-limited", "Restore", {"maxRate": "20Mi"}),
    ("restore in place", "Restore", {"inPlace": {"confirm": "copy"}}),
    (
        "restore in place, the application stopped",
        "Restore",
        {"inPlace": {"confirm": "copy", "applicationSelector": {"matchLabels": {"example.com/app": "shop", "t": ""}}}},
    ),
    (
        "a recovery in place",
        "Restore",
        {"inPlace": {"confirm": "copy", "skipSafetyBackup": True}, "recoveryTarget": {"to": "latest"}},
    ),
    (
        "a physical backup of a store in place",
        "Restore",
        {"inPlace": {"confirm": "copy"}, "source": {"backup": None, "store": {"s3": S3, "method": "physical"}}},
    ),
    ("restore to a second", "Restore", {"recoveryTarget": {"time": "2026-03-01T14:05:00.123456+01:00"}}),
    (
        "restore of a schedule's newest backup",
        "Restore",
        {"source": {"backup": None, "schedule": {"name": "nightly"}}, "recoveryTarget": {"to": "latest"}},
    ),
    ("restore to a transaction", "Restore", {"recoveryTarget": {"xid": "800"}}),
    (
        "restore of a schedule's backups to a restore point",
        "Restore",
        {"source": {"backup": None, "schedule": {"name": "nightly"}}, "recoveryTarget": {"name": "before release"}},
    ),
    (
        "restore of a physical backup in a store",
        "Restore",
        {
            "source": {"backup": None, "store": {"s3": S3, "method": "physical"}},
            "recoveryTarget": {"lsn": "0/3000148"},
        },
    ),
    (
        "restore from a store, all fields",
        "Restore",
        {
            "source": {
                "backup": None,
                "store": {
                    "s3": S3,
                    "cluster": "prod/orders-7523",
                    "backupId": "backup-2024-01-15T02:00:00.000Z-abc123.sql.gz.enc",
                    "keySecret": {"name": "key"},
                },
            },
            "target": {
                "overrides": {
                    "instances": 1,
                    "storage": {"size": "20Gi", "storageClassName": "fast"},
                    "resources": {"requests": {"cpu": "500m"}},
                    "scheduling": {"nodeSelector": {"a": "b"}},
                    "parameters": {"work_mem": "1MB"},
                    "backup": {"stores": [{"name": "v", "local": {"size": "1Gi"}}]},
                    "image": "x",
                }
            },
        },
    ),
)
