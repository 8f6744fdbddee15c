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
    if (tables := _tables(entry)) is None:
        return None
    is_span = entry.commits > 1 or entry.removals or entry.drops_files
    arguments = (
        f"--since {entry.committed} --until {entry.until} {tables} --all" if is_span else f"--transaction {entry.id}"
    )
    return f"matriarch undo {_where(options, '--url')} {arguments}"


def restore_command(entry: ListedTransaction, options: UndoOptions) -> str:
    """Return the command that restores the entry's tables, or else everything, as they were just before it."""
    if tables := _tables(entry):
        arguments = f"{_where(options, '--to')} {tables} --into-schema before_{entry.id}"
    elif options.name:
        arguments = f"{_where(options, None)} --from latest --as {options.name}-restored"
    else:
        arguments = f"{_where(options, None)} --to-directory before_{entry.id}"
    return f"matriarch restore {arguments} --target-lsn {entry.lsn}"


def _tables(entry: ListedTransaction) -> str | None:
    # Rows that were only inserted beside a removal, as into a migration tool's history, need no repair.
    changed = [each.table for each in entry.tables if each.updated or each.deleted or not entry.removals]
    names = dict.fromkeys([*(each.table for each in entry.removals), *changed])
    if not names or any(name in ("", UNKNOWN_TABLE) or name.startswith("file ") for name in names):
        return None
    return shlex.join(["--database", entry.database, *(word for name in names for word in ("--table", name))])


def _where(options: UndoOptions, url_flag: str | None) -> str:
    given: dict[str | None, object]
    if options.name:
        given = {"--namespace": options.namespace, "--context": chosen().context, "--kubeconfig": chosen().file}
    else:
        store = {"--store": options.store, "--endpoint": options.endpoint, "--key-file": options.key_file}
        given = dict([(url_flag, options.url), *store.items()])
    words = [shlex.quote(options.name)] if options.name else []
    for flag, value in given.items():
        if flag and value:
            words += [f"{flag} {_argument(str(each))}" for each in (value if isinstance(value, list) else [value])]
    return " ".join(words)


def _argument(value: str) -> str:
    if value == os.environ.get("DATABASE_URL"):
        return '"$DATABASE_URL"'
    return "URL" if _MAY_HAVE_SECRET.search(value) else shlex.quote(value)
