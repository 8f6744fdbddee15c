"""Entry point of `matriarch` and `kubectl matriarch`. The same commands work with or without Kubernetes.

Each command imports its modules when it runs, so that `--help` and shell completion start quickly.
"""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from matriarch import __version__
from matriarch.cli.commands import (
    cluster,
    completion,
    connect,
    copy,
    dashboard,
    demo,
    import_settings,
    init,
    maintain,
    move,
    recover,
    serve,
)
from matriarch.cli.commands.backups import backup, restore, undo
from matriarch.cli.commands.backups.keys import keys_app
from matriarch.cli.commands.diagnostics import analysis, doctor, logs, report
from matriarch.cli.commands.migrate import migrate_app
from matriarch.cli.commands.online_import import import_app
from matriarch.cli.commands.site import site_app
from matriarch.cli.commands.topology import topology_app
from matriarch.cli.commands.writers import writers_app
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App

app = App(
    """Back up, restore and migrate PostgreSQL and SQLite databases, and operate their clusters on Kubernetes.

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
)


def version() -> None:
    """Show the version of this program."""
    typer.echo(__version__)


def _exit_with_version(requested: bool) -> None:
    if requested:
        version()
        raise typer.Exit


@app.callback()
def _options(
    _version: Annotated[
        bool, typer.Option("--version", is_eager=True, callback=_exit_with_version, help="Show the version and exit.")
    ] = False,
) -> None:
    pass


app.add_section(
    "Get started",
    {
        "init": init.init,
        "demo": demo.demo,
        "dashboard": dashboard.dashboard,
        "serve": serve.serve,
        "import-settings": import_settings.import_settings,
    },
)
app.add_section(
    "Check and diagnose",
    {
        "status": cluster.status,
        "list": cluster.list_,
        "doctor": doctor.doctor,
        "insights": analysis.insights,
        "activity": analysis.activity,
        "inspect": analysis.inspect,
        "audit": analysis.audit,
        "forecast": analysis.forecast,
        "logs": logs.logs,
        "report": report.report,
    },
)
app.add_section(
    "Back up and restore",
    {
        "backup": backup.backup,
        "backups": backup.backups,
        "restore": restore.restore,
        "undo": undo.undo,
        "verify": backup.verify,
        "drill": restore.drill,
        "expire": backup.expire,
        "delete-backup": backup.delete_backup,
        "wal": restore.wal,
        "keys": keys_app,
    },
)
app.add_section(
    "Work with schema and data",
    {
        "psql": connect.psql,
        "connect": connect.connect,
        "copy": copy.copy,
        "move": move.move,
        "maintain": maintain.maintain,
        "migrate": migrate_app,
        "import": import_app,
        "topology": topology_app,
    },
)
app.add_section(
    "Switch over and recover",
    {
        "switchover": cluster.switchover,
        "promote": cluster.promote,
        "restart": cluster.restart,
        "recover": recover.recover,
        "site": site_app,
        "writers": writers_app,
    },
)
app.add_section("This program", {"completion": completion.completion, "version": version})


def main() -> None:
    # An empty argument would select a default: the current directory, any replica or all clusters.
    arguments = sys.argv[1:]
    if arguments[:1] == ["psql"] and "--" in arguments:  # psql's own options may be empty, such as a separator
        arguments = arguments[: arguments.index("--")]
    if "" in arguments:
        usage("An argument is empty. Check for an unset shell variable.")
    completion.prepare_completion()
    app(complete_var=completion.COMPLETE_VARIABLE)


if __name__ == "__main__":
    main()
