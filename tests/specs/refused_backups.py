"""Backup, BackupSchedule and Restore specs that the API server refuses."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from tests.specs.api_manifests import GCS, S3, InvalidManifest


def _options_of_another_method() -> Iterator[InvalidManifest]:
    """Yield specs that set an option which their method or format does not have."""
    kinds = ("Backup", "BackupSchedule")
    for kind, method in product(kinds, ({}, {"method": "logical"})):
        yield InvalidManifest(
            f"increments of a logical {kind}",
            kind,
            {"incremental": {}, **method},
            "spec.incremental",
            "incremental applies only to physical backups: set method to physical, or remove incremental",
        )

    format_message = "format applies only to logical backups: remove it, or set method to logical"
    jobs_message = "jobs applies only to the directory format: set format to directory, or remove jobs"
    for kind in kinds:
        for field, change, message in (
            ("format", {"method": "physical", "format": "directory"}, format_message),
            ("jobs", {"jobs": 4}, jobs_message),
            ("jobs", {"format": "plain", "jobs": 4}, jobs_message),
        ):
            yield InvalidManifest(f"{field} of a {kind} with {change}", kind, change, f"spec.{field}", message)


def _rates_below_the_minimum() -> Iterator[InvalidManifest]:
    message = (
        "maxRate is in bytes per second and must be at least 1Mi, such as 20Mi: at a lower rate, one GiB takes"
        " over 15 minutes"
    )
    for kind, field in (
        ("Backup", "maxRate"),
        ("BackupSchedule", "maxRate"),
        ("BackupSchedule", "drill.maxRate"),
        ("Restore", "maxRate"),
    ):
        for rate in ("1023Ki", "20", "0"):
            change = {"maxRate": rate}
            if field == "drill.maxRate":
                change = {"drill": {"cron": "0 5 * * 0", **change}}
            yield InvalidManifest(f"{kind} with {field} {rate}", kind, change, f"spec.{field}", message)


BACKUPS: tuple[InvalidManifest, ...] = (
    InvalidManifest(
        "a changed backup spec",
        "Backup",
        {"store": "other"},
        "spec",
        "the spec cannot change, because this resource runs only once: create a new one instead",
        old={},
        twin=False,
    ),
    *_options_of_another_method(),
    *_rates_below_the_minimum(),
    *(
        InvalidManifest(
            f"cron {line!r}",
            "BackupSchedule",
            {"cron": line},
            "spec.cron",
            "cron must be @hourly, @daily, @weekly, @monthly, @yearly, or five fields of crontab syntax (minute, hour,"
            " day of the month, month, day of the week), such as 0 2 * * *",
        )
        for line in ("0 2 * *", "@reboot", "every night", "0 0 2 * * *")
    ),
    InvalidManifest(
        "cron with a question mark",
        "BackupSchedule",
        {"cron": "0 2 ? * *"},
        "spec.cron",
        "cron does not support ?: write * in its place, and use five fields, such as 0 2 * * *",
    ),
    *(
        InvalidManifest(
            f"cron {line!r}",
            "BackupSchedule",
            {"cron": line},
            "spec.cron",
            "cron never fires, because none of its months has such a day: choose a day that exists, or L for the last"
            " of each month",
        )
        for line in ("0 0 30 2 *", "0 0 31 feb *", "15 3 30,31 02 *", "0 0 31 4,6,9,11 *", "0 0 31 NOV *")
    ),
    InvalidManifest(
        "restore without a source",
        "Restore",
        {"source": {"backup": None}},
        "spec.source",
        "set exactly one of backup (a Backup in this namespace), schedule (the newest good Backup of a BackupSchedule)"
        " and store (a backup in a store)",
    ),
    InvalidManifest(
        "restore with two sources",
        "Restore",
        {"source": {"store": {"s3": S3}}},
        "spec.source",
        "set exactly one of backup (a Backup in this namespace), schedule (the newest good Backup of a BackupSchedule)"
        " and store (a backup in a store)",
    ),
    InvalidManifest(
        "restore from a store without a type",
        "Restore",
        {"source": {"backup": None, "store": {}}},
        "spec.source.store",
        "set exactly one of s3, gcs, azure and local",
    ),
    InvalidManifest(
        "restore from a store without an existing claim",
        "Restore",
        {"source": {"backup": None, "store": {"local": {"size": "1Gi"}}}},
        "spec.source.store",
        "a restore reads an existing volume: set local.claimName",
    ),
    InvalidManifest(
        "restore from a past state of a Google bucket",
        "Restore",
        {"source": {"backup": None, "store": {"gcs": GCS, "asOf": "2026-03-01T14:05:00Z"}}},
        "spec.source.store.asOf",
        "asOf requires s3: other kinds of store can be read only in their current state",
    ),
    InvalidManifest(
        "restore from a past state of a volume",
        "Restore",
        {"source": {"backup": None, "store": {"local": {"claimName": "x"}, "asOf": "2026-03-01T14:05:00Z"}}},
        "spec.source.store.asOf",
        "asOf requires s3: other kinds of store can be read only in their current state",
    ),
    InvalidManifest(
        "restore into a name that another cluster's pooler has",
        "Restore",
        {"target": {"cluster": "orders-pooler"}},
        "spec.target.cluster",
        "a cluster's name cannot end in -pooler, because it may clash with another cluster's objects: choose another"
        " name",
    ),
    InvalidManifest(
        "restore into a name that another cluster's objects have",
        "Restore",
        {"target": {"cluster": "orders-backup"}},
        "spec.target.cluster",
        "a cluster's name cannot end in -backup, because it may clash with another cluster's objects: choose another"
        " name",
    ),
    InvalidManifest(
        "restore with a parameter of the operator",
        "Restore",
        {"target": {"overrides": {"parameters": {"data_checksums": "off"}}}},
        "spec.target.overrides.parameters",
        "parameter data_checksums is managed by Matriarch: it stays on, because an acknowledged write must be on disk."
        " Remove it from parameters",
    ),
    InvalidManifest(
        "restore with a reserved owner name",
        "Restore",
        {"target": {"overrides": {"bootstrap": {"owner": "postgres"}}}},
        "spec.target.overrides.bootstrap.owner",
        "owner cannot be postgres, public, none, current_user, current_role or session_user, nor begin with pg_ or"
        " matriarch_, because PostgreSQL and Matriarch reserve these names: choose another name",
    ),
    InvalidManifest(
        "restore in place with the wrong confirmation",
        "Restore",
        {"inPlace": {"confirm": "yes"}},
        "spec.inPlace.confirm",
        "inPlace.confirm must be copy, the cluster whose data is replaced",
    ),
    InvalidManifest(
        "one database with the confirmation for all",
        "Restore",
        {"inPlace": {"confirm": "copy"}, "database": "shop"},
        "spec.inPlace.confirm",
        "inPlace.confirm must be <cluster>/<database> to replace one database",
    ),
    InvalidManifest(
        "tables in place",
        "Restore",
        {"inPlace": {"confirm": "copy"}, "tables": {"names": ["t"], "intoSchema": "old"}},
        "spec",
        "set at most one of inPlace, tables and undo",
    ),
    InvalidManifest(
        "tables with overrides",
        "Restore",
        {"target": {"overrides": {"instances": 1}}, "tables": {"names": ["t"], "intoSchema": "old"}},
        "spec.target",
        "tables and undo work in an existing cluster: set only target.cluster",
    ),
    InvalidManifest(
        "undo in one database",
        "Restore",
        {"undo": {"transaction": "7"}, "database": "shop"},
        "spec.undo",
        "undo finds its time and database from the transaction: remove recoveryTarget and database",
    ),
    InvalidManifest(
        "undo with the wrong confirmation",
        "Restore",
        {"undo": {"transaction": "7", "confirm": "yes"}},
        "spec.undo.confirm",
        "undo.confirm must equal target.cluster, and needs undo.transaction or undo.all",
    ),
    InvalidManifest(
        "held jobs in place",
        "Restore",
        {"inPlace": {"confirm": "copy"}, "target": {"holdScheduledJobs": True}},
        "spec.target.holdScheduledJobs",
        "holdScheduledJobs is for a new cluster: with inPlace, set the DatabaseCluster's parameters",
    ),
    InvalidManifest(
        "overrides in place",
        "Restore",
        {"inPlace": {"confirm": "copy"}, "target": {"overrides": {"instances": 1}}},
        "spec.target",
        "overrides are for a new cluster: with inPlace, edit the DatabaseCluster instead",
    ),
    InvalidManifest(
        "an invalid application label",
        "Restore",
        {"inPlace": {"confirm": "copy", "applicationSelector": {"matchLabels": {"app=shop": "x"}}}},
        "spec.inPlace.applicationSelector.matchLabels",
        "matchLabels has an invalid label name: write labels as `kubectl get deploy --show-labels` shows them",
    ),
    InvalidManifest(
        "a recovery to two targets",
        "Restore",
        {"recoveryTarget": {"to": "latest", "lsn": "0/3000148"}},
        "spec.recoveryTarget",
        "set exactly one of to (latest or immediate), time, lsn, xid and name",
    ),
    InvalidManifest(
        "WAL onto a logical backup",
        "Restore",
        {"source": {"backup": None, "store": {"s3": S3, "method": "logical"}}, "recoveryTarget": {"to": "latest"}},
        "spec.source.store.method",
        "point-in-time recovery needs a physical backup: set source.store.method to physical, or remove recoveryTarget",
    ),
    InvalidManifest(
        "shipped changes without a recovery target",
        "Restore",
        {"source": {"backup": None, "store": {"s3": S3, "method": "litestream"}}},
        "spec.source.store.method",
        "method litestream restores a point in time: set recoveryTarget.time, or recoveryTarget.to: latest",
    ),
    InvalidManifest(
        "changed pages without a recovery target",
        "Restore",
        {"source": {"backup": None, "store": {"s3": S3, "method": "pages"}}},
        "spec.source.store.method",
        "method pages restores a point in time: set recoveryTarget.time, or recoveryTarget.to: latest",
    ),
    InvalidManifest(
        "a restore run again",
        "Restore",
        {"target": {"cluster": "other"}},
        "spec",
        "the spec cannot change, because this resource runs only once: create a new one instead",
        old={},
        twin=False,
    ),
)
