"""What to do about a refused or failed deploy, for the command and for a Migration. Pure.

How a Migration runs again is not here. The controller adds that; see `decide/migration/advice.py`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable

from matriarch.common.errors import NextStep
from matriarch.decide.migration.advice import RESOLVE

ALLOW_MISSING = NextStep(
    command="If they were removed on purpose, use --allow-missing.",
    resource="If they were removed on purpose, set allowMissing.",
)
ACCEPT_MISSING = NextStep(
    command="If they were squashed or removed on purpose, record that with `matriarch migrate resolve --accept-missing "
    "'*'`.",
    resource=f"If they were squashed or removed on purpose, set the annotation {RESOLVE}=accept-missing/*, "
    "after removing it if it has that value.",
)
ADOPT = NextStep(
    command="Run `matriarch migrate adopt`, so that nothing runs twice.",
    resource=f"Set the annotation {RESOLVE}=adopt, so that nothing runs twice.",
)

# PostgreSQL has no SQLSTATE for these errors, and a history records only their text.
_EXTENSION = re.compile(r'to create extension "([^"]+)"|extension "([^"]+)" (?:must be preloaded|is not available)')


def allow_step(entries: Iterable[str], *, has_files: bool = True) -> NextStep:
    """Name the ways to allow these losses. Another tool's command has no files that we read."""
    unique = list(dict.fromkeys(entries))
    quoted = [shlex.quote(entry) for entry in unique]
    options = " ".join(f"--allow-destructive {entry}" for entry in quoted)
    step = NextStep(
        command=f"If that is intended, add {options} to the command.",
        resource=f"If that is intended, add {', '.join(quoted)} to allowDestructive.",
    )
    objects = [entry.partition(":")[2] for entry in unique]
    if has_files and all(objects):
        in_file = f"Or allow each loss in its migration's file, as in `-- matriarch: allow-destructive {objects[0]}`."
        step += NextStep(command=in_file, resource=in_file)
    return step


def accept_edit_step(name: str) -> NextStep:
    return NextStep(
        command="If an edit was intended and need not run here, record that with `matriarch migrate resolve "
        f"--accept-edit {shlex.quote(name)}`.",
        resource=f"If an edit was intended and need not run here, set the annotation {RESOLVE}=accept-edit/{name}, "
        "after removing it if it has that value.",
    )


def resolve_step(error: str, *, is_rolled_back: bool) -> NextStep:
    """Return the step for a migration that the history records as failed with the database's `error`."""
    if is_rolled_back:
        return NextStep(
            command="Correct or remove the file. To run it unchanged, repair the cause, then run `matriarch migrate "
            "resolve` with --rolled-back.",
            resource=declare_extension(error),
        )
    return NextStep(
        command="Repair the database, then run `matriarch migrate resolve` with --rolled-back or --applied, or restore "
        "the backup.",
        resource=f"Repair the database, then resolve it, or restore the backup. {declare_extension(error)}".strip(),
    )


def adopt_after(tool: str) -> NextStep:
    """Return the step for a file that only another tool can run."""
    return NextStep(
        command=f"Apply it with {tool} and run `matriarch migrate adopt`.",
        resource=f"Apply it with {tool} and set the annotation {RESOLVE}=adopt, or use `tool: command`.",
    )


def declare_extension(error: str) -> str:
    """Return a Migration's advice if the database's `error` is about an extension that its role cannot create."""
    if (extension := _EXTENSION.search(error)) is None:
        return ""
    return (
        f"Declare {extension[1] or extension[2]} in spec.extensions of this database's Database resource, and write "
        "CREATE EXTENSION IF NOT EXISTS in the migration."
    )
