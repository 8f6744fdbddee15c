"""The output of `restore --dry-run`."""

from __future__ import annotations

from matriarch.cli.options import OutputOptions
from matriarch.cli.terminal import show_result
from matriarch.common.console import printable


def show_preview(
    backup: str, destination: str, options: OutputOptions, *, replaces: bool, state_time: str | None = None
) -> None:
    source = f"the state of {state_time}" if state_time else backup
    text = f"Would restore {source} to {destination}{', replacing its data' if replaces else ''}. Nothing was changed."
    document = {"dry_run": True, "backup_name": backup, "destination": destination, "replaces": replaces}
    if state_time:
        document["state_time"] = state_time
    show_result(document, printable(text), as_json=options.as_json)
