"""Reject options that do not apply to the mode in which a command runs.

Ignoring an option can be harmful: a user who asks to restore one database must not lose the others. Each table maps a
parameter name to an error message that gives the alternative.
"""

from __future__ import annotations

from collections.abc import Mapping

import typer

from matriarch.cli.kubernetes.kubeconfig import chosen
from matriarch.cli.terminal import usage
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import Refused

_TARGETS = ("target", "target_time", "target_lsn", "target_xid", "target_name", "wal_archive")
_FLAGS = {
    "folder": "--scratch",
    "new": "--as",
    "form": "--format",
    "amcheck": "--amcheck or --no-amcheck",
    "wait": "--wait or --no-wait",
}
"""The flags that are not spelled like their parameter."""


def _flag(parameter: str) -> str:
    return _FLAGS.get(parameter, "--" + parameter.replace("_", "-"))


def rejected(reason: str, *names: str) -> dict[str, str]:
    """Return a table in which each message is the parameter's flag, followed by `reason`."""
    return {name: f"{_flag(name)} {reason}" for name in names}


_LOAD_OPTIONS = ("exclude_schema", "exclude_extension", "locale_fallback")
_LOGICAL_ONLY = rejected("requires a logical backup of PostgreSQL, with --store and --to.", *_LOAD_OPTIONS)
_STORE = {
    "endpoint": "--endpoint requires a store URL. In Kubernetes, the cluster's spec.backup.stores sets the endpoint.",
    "key_file": "--key-file requires a store URL. In Kubernetes, the key comes from the cluster's Secret.",
}

BACKUP: Mapping[str, str] = {
    **_STORE,
    "pgdata": "--pgdata requires --url. In Kubernetes, set the cluster's spec.backup.readFrom.",
    "database": "--database requires --url. In Kubernetes, a Backup always includes all databases.",
    "unencrypted": "--unencrypted requires --url. In Kubernetes, set the cluster's spec.backup.encryption.",
    "compress": "--compress and --no-compress require --url. In Kubernetes, set the cluster's spec.backup.compression.",
    "same_database": "--same-database requires --url. In Kubernetes, each cluster gets a folder of its own.",
    "test_notification": "--test-notification requires a project. In Kubernetes, alerts report failed backups.",
    "level": "--level requires --url. In Kubernetes, the compression level of a physical backup is fixed.",
}
"""Options that `matriarch backup NAME` rejects."""

BACKUPS: Mapping[str, str] = _STORE
"""Options that `matriarch backups NAME` rejects."""

RESTORE: Mapping[str, str] = {
    **_LOGICAL_ONLY,
    **_STORE,
    "folder": "--scratch requires --store. In Kubernetes, the Job has a temporary volume.",
    "to": "--to requires --store. In Kubernetes, restore into a cluster with --as NEW or --in-place.",
    "to_directory": "--to-directory requires --store. In Kubernetes, restore into a cluster with --as NEW or "
    "--in-place.",
    "drop_old": "--drop-old requires --store and --to. In Kubernetes, the replaced databases are dropped after the "
    "switch, and the safety backup keeps their data.",
    "amcheck": "--amcheck and --no-amcheck require --store and --to. In Kubernetes, restored data is always checked "
    "before it is used.",
    "allow_unencrypted": "--allow-unencrypted requires --store. In Kubernetes, set the cluster's "
    "spec.backup.encryption.",
    "trust_source": "--trust-source requires --store and --to. Dumps made by an old pg_dump are not accepted in "
    "Kubernetes; restore them with those options.",
    "accept_suspect": "--accept-suspect requires --store. Backups with page checksum failures are not accepted in "
    "Kubernetes; restore them with --store and --to-directory.",
    "restore_command": "--restore-command requires --to-directory. In Kubernetes, instances fetch archived WAL "
    "themselves.",
    "jobs": "--jobs requires --store. In Kubernetes, a Restore uses as many jobs as its Backup did.",
}
"""Options that `matriarch restore NAME` rejects."""

RESTORE_TABLES: Mapping[str, str] = rejected(
    "does not apply to --table, which adds copies to the running database and replaces nothing.",
    "new",
    "amcheck",
    "in_place",
    "skip_safety_backup",
    "accept_data_loss",
    "application",
    "drop_old",
    "to_directory",
    "reuse",
    "restore_command",
    "accept_suspect",
    "jobs",
    *_LOAD_OPTIONS,
)
"""Options that `matriarch restore --table T` rejects."""


RESTORE_TO: Mapping[str, str] = {
    "new": "--as requires NAME, in Kubernetes. With --store, --to sets the destination.",
    "skip_safety_backup": "--skip-safety-backup requires NAME, in Kubernetes. With --to, no safety backup "
    "is made, and replaced databases are kept unless you add --drop-old.",
    "application": "--application requires NAME, in Kubernetes. With --to, stop the application yourself first.",
}
"""Options that `matriarch restore --store S --to URL` rejects."""

RESTORE_DIRECTORY: Mapping[str, str] = {
    **_LOGICAL_ONLY,
    "new": "--as requires NAME, in Kubernetes. With --store, --to-directory sets the destination.",
    "database": "--database requires --to. A physical backup contains the files of all databases.",
    **rejected(
        "applies only when data is replaced. --to-directory restores into an empty directory.",
        "in_place",
        "drop_old",
        "skip_safety_backup",
        "application",
    ),
    "amcheck": "--amcheck and --no-amcheck require --to. With --to-directory, the files are checked only against their "
    "digests.",
    "trust_source": "--trust-source requires --to. A physical backup contains no dump.",
}
"""Options that `matriarch restore --store S --to-directory DIR` rejects."""

DRILL: Mapping[str, str] = {
    **_STORE,
    "backup_id": "--backup requires --store. In Kubernetes, a drill restores the schedule's newest good backup.",
    **rejected(
        "requires --store. In Kubernetes, the schedule's spec.drill configures the drill.",
        "wal_archive",
        "folder",
        "query",
        "database",
        "heapallindexed",
    ),
    "allow_unencrypted": RESTORE["allow_unencrypted"],
}
"""Options that `matriarch drill SCHEDULE` rejects."""


def _not_for_sqlite(reason: str, *names: str) -> dict[str, str]:
    return rejected(f"does not apply to SQLite: {reason}.", *names)


_ONE_DATABASE = _not_for_sqlite("a file holds one database", "database")
_KUBERNETES = _not_for_sqlite("without NAME, the command runs here and not in Kubernetes", "namespace", "wait")

BACKUP_SQLITE: Mapping[str, str] = {
    **_ONE_DATABASE,
    **_KUBERNETES,
    **_not_for_sqlite(
        "a backup is always the whole file, as one object",
        "method",
        "form",
        "pgdata",
        "jobs",
        "level",
        "incremental",
        "max_increments",
    ),
    "timeout": "--timeout requires NAME, in Kubernetes.",
}
"""Options that `matriarch backup --url file:PATH` rejects."""

RESTORE_SQLITE: Mapping[str, str] = {
    **_LOGICAL_ONLY,
    **_ONE_DATABASE,
    **_KUBERNETES,
    **_not_for_sqlite(
        "a restore always unpacks and checks the whole file",
        "amcheck",
        "trust_source",
        "accept_suspect",
        "jobs",
        "reuse",
    ),
    **_not_for_sqlite(
        "choose a time with --target-time, or a backup with --backup",
        *(name for name in _TARGETS if name != "target_time"),
        "restore_command",
    ),
    **{name: RESTORE_TO[name] for name in ("new", "skip_safety_backup", "application")},
    "timeout": "--timeout requires NAME, in Kubernetes.",
}
"""Options that `matriarch restore --store S --to file:PATH` rejects."""

DRILL_SQLITE: Mapping[str, str] = {
    **_ONE_DATABASE,
    **_not_for_sqlite("a drill of the latest backup includes its changes", "wal_archive"),
    **_not_for_sqlite("a drill always compares every index with its table", "heapallindexed"),
}
"""Options that `matriarch drill --store S` rejects for a SQLite backup."""


def is_sqlite(url: str | None) -> bool:
    """Return whether `url` names a SQLite file. Exit with a usage error if it is a file name without `file:`."""
    if url is not None and ":" not in url and "=" not in url and url.endswith((".db", ".sqlite", ".sqlite3")):
        usage(f"{url} is not a URL. For a SQLite file, write file:{url}.")
    return url is not None and is_sqlite_url(url)


def refuse_url_as_name(name: str | None, option: str) -> None:
    """Exit with a usage error if NAME is a URL. Later messages would print it, and it may contain a password."""
    if name is not None and "://" in name:
        usage(f"NAME must be a cluster in Kubernetes. Pass a URL with {option}.")


def check_name(name: str | None, url_option: str) -> None:
    """Check NAME of a command that also works without Kubernetes, on the URL in `url_option`."""
    refuse_url_as_name(name, url_option)
    refuse_unused_kubeconfig(name)


def refuse_unused_kubeconfig(name: str | None) -> None:
    """Exit with a usage error if the user chose a Kubernetes cluster, but the command would work on a URL instead."""
    if name is None and (chosen().context or chosen().file):
        usage("--context and --kubeconfig require the name of a resource in Kubernetes.")


def given(context: typer.Context, name: str) -> bool:
    """Return whether the option is on the command line, even with its default value."""
    source = context.get_parameter_source(name)
    return source is not None and source.name == "COMMANDLINE"


def refuse(context: typer.Context, refused: Mapping[str, str]) -> None:
    """Raise Refused (Usage) if any of these options is on the command line."""
    for name, cause in refused.items():
        if given(context, name):
            raise Refused(cause, reason="Usage")
