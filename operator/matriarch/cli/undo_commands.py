"""Build the commands that the list of `matriarch undo` suggests for an entry. They never contain a password."""

from __future__ import annotations

import os
import re
import shlex

from matriarch.cli.kubernetes.kubeconfig import chosen
from matriarch.cli.undo_options import UndoOptions
from matriarch.reports.undo import UNKNOWN_TABLE, ListedTransaction

_MAY_HAVE_SECRET = re.compile(r"://.*:.*@|password|[?&]sig=", re.IGNORECASE | re.DOTALL)


def undo_command(entry: ListedTransaction, options: UndoOptions) -> str | None:
    """Return the command that previews the entry's undo, unless its tables are unknown."""
    if (tables := _table_arguments(entry)) is None:
        return None
    is_span = entry.commits > 1 or entry.removals or entry.drops_files
    if is_span:
        arguments = f"--since {entry.committed} --until {entry.until} {tables} --all"
    else:
        arguments = f"--transaction {entry.id}"
    return _join("matriarch undo", _target_arguments(options, "--url"), arguments)


def restore_command(entry: ListedTransaction, options: UndoOptions) -> str:
    """Return the command that restores the entry's tables, or else everything, as they were just before it."""
    if tables := _table_arguments(entry):
        arguments = _join(_target_arguments(options, "--to"), tables, f"--into-schema before_{entry.id}")
    elif options.name:
        arguments = f"{_target_arguments(options, None)} --backup latest --as {options.name}-restored"
    else:
        arguments = _join(_target_arguments(options, None), f"--to-directory before_{entry.id}")
    return f"matriarch restore {arguments} --target-lsn {entry.lsn}"


def _join(*parts: str) -> str:
    """In a project, no argument selects the database or the store."""
    return " ".join(filter(None, parts))


def _table_arguments(entry: ListedTransaction) -> str | None:
    # Rows that were only inserted beside a removal, as into a migration tool's history, need no repair.
    changed = [changes.table for changes in entry.tables if changes.updated or changes.deleted or not entry.removals]
    removed = [removal.table for removal in entry.removals]
    names = dict.fromkeys(removed + changed)
    if not names or any(name in ("", UNKNOWN_TABLE) or name.startswith("file ") for name in names):
        return None
    words = ["--database", entry.database]
    for name in names:
        words += ["--table", name]
    return shlex.join(words)


def _target_arguments(options: UndoOptions, url_flag: str | None) -> str:
    """Repeat the arguments that selected the cluster, or the database and its store. `url_flag` precedes the URL."""
    words: list[str] = []
    flags: dict[str, object] = {}
    if options.name:
        words.append(shlex.quote(options.name))
        flags = {"--namespace": options.namespace, "--context": chosen().context, "--kubeconfig": chosen().file}
    else:
        if url_flag:
            flags[url_flag] = options.url
        flags |= {"--store": options.store, "--endpoint": options.endpoint, "--key-file": options.key_file}

    for flag, value in flags.items():
        if not value:
            continue
        items = value if isinstance(value, list) else [value]
        for item in items:
            words += [flag, _safe_argument(str(item))]
    return " ".join(words)


def _safe_argument(value: str) -> str:
    if value == os.environ.get("DATABASE_URL"):
        return '"$DATABASE_URL"'
    return "URL" if _MAY_HAVE_SECRET.search(value) else shlex.quote(value)
