"""Reject options that do not apply to the mode in which a command runs.

Ignoring an option can be harmful: a user who asks to restore one database must not lose the others. Each table maps a
parameter name to an error message that gives the alternative.
"""

from __future__ import annotations

from collections.abc import Mapping

import typer

from matriarch.cli.terminal import usage

_STORE = {
    "endpoint": "--endpoint is for a store by its address: in Kubernetes the cluster's spec.backup.stores has it.",
    "key_file": "--key-file is for a store by its address: in Kubernetes the key is in the cluster's Secret.",
}

BACKUP: Mapping[str, str] = {
    **_STORE,
    "pgdata": "--pgdata goes with --url: in Kubernetes the instance knows its files, --method physical is enough.",
    "database": "--database goes with --url: a Backup in Kubernetes is always of all databases; leave it out.",
    "unencrypted": "--unencrypted goes with --url: in Kubernetes the cluster's spec.backup.encryption decides.",
    "compress": "--compress and --no-compress go with --url: in Kubernetes the cluster's spec.backup.compression"
    " decides about it.",
    "level": "--level goes with --url: in Kubernetes the level of a physical backup is fixed; leave it out.",
}
"""Options that `matriarch backup NAME` rejects."""

BACKUPS: Mapping[str, str] = _STORE
"""Options that `matriarch backups NAME` rejects."""

RESTORE: Mapping[str, str] = {
    **_STORE,
    "database": "--database goes with --store and --to: a Restore in Kubernetes replaces all databases; take --as NEW"
    " and copy the one you need from there.",
    "backup_id": "--backup goes with --store: in Kubernetes --from says which Backup it is.",
    "to": "--to goes with --store: in Kubernetes the data goes into a cluster, by --as NEW or --in-place.",
    "to_directory": "--to-directory goes with --store: in Kubernetes the data goes into a cluster, by --as NEW or"
    " --in-place.",
    "drop_old": "--drop-old goes with --store and --to: in Kubernetes the safety backup has what was replaced, which"
    " is dropped after the switch; leave it out.",
    "amcheck": "--amcheck and --no-amcheck go with --store and --to: in Kubernetes the data is always checked before it"
    " takes its place; leave them out.",
    "allow_unencrypted": "--allow-unencrypted goes with --store: in Kubernetes the cluster's spec.backup.encryption"
    " decides about it.",
    "trust_source": "--trust-source goes with --store and --to: in Kubernetes no dump of an old pg_dump is taken;"
    " restore that one by --store and --to.",
    "accept_suspect": "--accept-suspect goes with --store: in Kubernetes no backup is taken whose pages were bad;"
    " restore that one by --store and --to-directory.",
    "restore_command": "--restore-command goes with --to-directory: in Kubernetes instances fetch the archived WAL by"
    " themselves; leave it out.",
    "jobs": "--jobs goes with --store: a Restore in Kubernetes takes as many as its Backup had; leave it out.",
}
"""Options that `matriarch restore NAME` rejects."""

_MOMENT = "is for a physical backup, by --to-directory: a logical one is restored as it was made; leave it out."

RESTORE_TO: Mapping[str, str] = {
    "new": "--as goes with NAME and --from in Kubernetes: with --store, --to says where the data goes.",
    "skip_safety_backup": "--skip-safety-backup goes with NAME and --from in Kubernetes: with --to no safety backup is"
    " made; what is replaced is kept without --drop-old.",
    "application": "--application goes with NAME and --from in Kubernetes: with --to nothing stops an application; stop"
    " it before.",
    **{
        name: f"--{name.replace('_', '-')} {_MOMENT}"
        for name in ("target", "target_time", "target_lsn", "target_xid", "target_name", "wal_archive")
    },
}
"""Options that `matriarch restore --store S --to URL` rejects."""

RESTORE_DIRECTORY: Mapping[str, str] = {
    "new": "--as goes with NAME and --from in Kubernetes: with --store, --to-directory says where the data goes.",
    "database": "--database goes with --to: a physical backup is the files of all databases; leave it out.",
    **{
        name: f"--{name.replace('_', '-')} is for data that is replaced: --to-directory fills an empty directory; leave"
        " it out."
        for name in ("in_place", "drop_old", "skip_safety_backup", "application")
    },
    "amcheck": "--amcheck and --no-amcheck go with --to: what --to-directory fills is checked by digests alone; leave"
    " them out.",
    "trust_source": "--trust-source goes with --to: a physical backup holds no dump; leave it out.",
}
"""Options that `matriarch restore --store S --to-directory DIR` rejects."""

DRILL: Mapping[str, str] = {
    **_STORE,
    "backup_id": "--backup goes with --store: a drill in Kubernetes is of the schedule's newest good backup; leave it"
    " out.",
    **{
        name: f"--{name.replace('_', '-')} goes with --store: in Kubernetes the schedule's spec.drill decides about it."
        for name in ("wal_archive", "folder", "query", "database", "heapallindexed")
    },
    "allow_unencrypted": "--allow-unencrypted goes with --store: in Kubernetes the cluster's spec.backup.encryption"
    " decides about it.",
}
"""Options that `matriarch drill SCHEDULE` rejects."""


def given(context: typer.Context, name: str) -> bool:
    """Return whether the option is on the command line, even with its default value."""
    source = context.get_parameter_source(name)
    return source is not None and source.name == "COMMANDLINE"


def refuse(context: typer.Context, refused: Mapping[str, str]) -> None:
    """Exit with a usage error if any of these options is on the command line."""
    for name, why in refused.items():
        if given(context, name):
            usage(why)
