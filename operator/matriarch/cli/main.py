"""Entry point of `matriarch` and `kubectl matriarch`. The same commands work with or without Kubernetes.

Imports take most of a short command's time. So only the invoked command is loaded, and each command imports the modules
that do its work when it runs.
"""

from __future__ import annotations

import atexit
import gc
import io
import pkgutil
import sys
from typing import Annotated

import typer

from matriarch.cli.commands import completion
from matriarch.cli.commands.version import version
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App

_SUMMARY = """Back up, restore and migrate PostgreSQL and SQLite databases, and operate their clusters on Kubernetes.

    A command works on the project in this folder, on the cluster NAME in Kubernetes, or on --url and --store.

    \b
    Where to start:
      New to Matriarch?          matriarch demo
      Protect your project       matriarch init
      Is a cluster healthy?      matriarch status NAME
      Is something wrong?        matriarch doctor NAME
      Is it slow?                matriarch insights NAME
      What is running now?       matriarch activity NAME
      What takes the space?      matriarch inspect tables NAME
      Is it secure?              matriarch audit NAME
    """

# The help's headings with their commands. Each is a function or an `App`, in a module of `matriarch.cli.commands`.
_SECTIONS = {
    "Get started": {
        "init": "init:init",
        "demo": "demo:demo",
        "dashboard": "dashboard:dashboard",
        "serve": "serve:serve",
        "import-settings": "import_settings:import_settings",
    },
    "Check and diagnose": {
        "status": "cluster:status",
        "list": "cluster:list_",
        "doctor": "diagnostics.doctor:doctor",
        "insights": "diagnostics.analysis:insights",
        "activity": "diagnostics.analysis:activity",
        "inspect": "diagnostics.analysis:inspect",
        "audit": "diagnostics.analysis:audit",
        "forecast": "diagnostics.analysis:forecast",
        "logs": "diagnostics.logs:logs",
        "report": "diagnostics.report:report",
    },
    "Back up and restore": {
        "backup": "backups.backup:backup",
        "backups": "backups.backup:backups",
        "restore": "backups.restore:restore",
        "undo": "backups.undo:undo",
        "verify": "backups.backup:verify",
        "drill": "backups.restore:drill",
        "expire": "backups.backup:expire",
        "delete-backup": "backups.backup:delete_backup",
        "wal": "backups.restore:wal",
        "keys": "backups.keys:keys_app",
    },
    "Work with schema and data": {
        "psql": "connect:psql",
        "connect": "connect:connect",
        "copy": "copy:copy",
        "move": "move:move",
        "maintain": "maintain:maintain",
        "migrate": "migrate:migrate_app",
        "import": "online_import:import_app",
        "topology": "topology:topology_app",
    },
    "Switch over and recover": {
        "switchover": "cluster:switchover",
        "promote": "cluster:promote",
        "restart": "cluster:restart",
        "recover": "recover:recover",
        "site": "site:site_app",
        "writers": "writers:writers_app",
    },
    "This program": {"completion": "completion:completion", "version": "version:version"},
}


def _exit_with_version(requested: bool) -> None:
    if requested:
        version()
        raise typer.Exit


def _options(
    _version: Annotated[
        bool, typer.Option("--version", is_eager=True, callback=_exit_with_version, help="Show the version and exit.")
    ] = False,
) -> None:
    pass


def build_app(invoked: str | None = None) -> App:
    """Return the tree of commands. If `invoked` names a command, the others are left out."""
    is_known = any(invoked in commands for commands in _SECTIONS.values())
    app = App(_SUMMARY)
    app.callback()(_options)
    for heading, commands in _SECTIONS.items():
        for name, location in commands.items():
            if name == invoked or not is_known:
                app.add_to_section(heading, name, pkgutil.resolve_name(f"matriarch.cli.commands.{location}"))
    return app


def main() -> None:
    # An empty argument would select a default: the current directory, any replica or all clusters.
    arguments = sys.argv[1:]
    if arguments[:1] == ["psql"] and "--" in arguments:  # psql's own options may be empty, such as a separator
        arguments = arguments[: arguments.index("--")]
    if "" in arguments:
        usage("An argument is empty. Check for an unset shell variable.")
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # In a pipe, results would follow later messages on stderr.
    completion.prepare_completion()
    gc.set_threshold(20_000)  # Imports and parsed documents create many objects, and almost no garbage.
    atexit.register(gc.freeze)  # The last collections would only free memory.
    app = build_app(arguments[0] if arguments else None)
    app(complete_var=completion.COMPLETE_VARIABLE)


if __name__ == "__main__":
    main()
