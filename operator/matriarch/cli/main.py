"""`matriarch` and `kubectl matriarch`: one grammar, with Kubernetes or without.

Each command imports what it needs when it runs, so that `--help` and shell completion answer at once.
"""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from matriarch import __version__
from matriarch.cli.commands import backup, import_settings, restore
from matriarch.cli.commands.keys import keys_app
from matriarch.cli.options import Json, Namespace, wants_json
from matriarch.cli.terminal import fail, usage
from matriarch.common.errors import MatriarchError

app = typer.Typer(
    name="matriarch",
    help="PostgreSQL clusters on Kubernetes: status, backup, restore, switchover. "
    "With --store and --url it works without Kubernetes.",
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
)

app.add_typer(keys_app, name="keys")
for _command in (
    backup.backup,
    backup.backups,
    backup.verify,
    backup.delete_backup,
    backup.expire,
    restore.restore,
    restore.drill,
    restore.wal,
    import_settings.import_settings,
):
    app.command()(_command)


@app.command()
def status(
    name: Annotated[str, typer.Argument(help="a DatabaseCluster")], namespace: Namespace = None, output: Json = "text"
) -> None:
    """Is it well, who leads, when was it backed up. Exit code 0 well, 1 not."""
    from matriarch.cli.kubernetes import cluster

    cluster.status(name, namespace, as_json=wants_json(output))


@app.command("list")
def list_(
    namespace: Namespace = None,
    all_namespaces: Annotated[bool, typer.Option("--all-namespaces", "-A")] = False,
    output: Json = "text",
) -> None:
    """All clusters of a namespace, or of all."""
    from matriarch.cli.kubernetes import cluster

    cluster.list_clusters(namespace, all_namespaces=all_namespaces, as_json=wants_json(output))


@app.command()
def promote(
    name: Annotated[str, typer.Argument(help="a DatabaseCluster")],
    instance: Annotated[str, typer.Argument(help="the instance that is to be the primary")],
    force: Annotated[
        bool, typer.Option("--force", help="the primary is lost and nobody can be elected: give up what only it had")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="do not ask")] = False,
    namespace: Namespace = None,
) -> None:
    """Make this instance the primary, by a switchover that loses nothing. Exit code 1: it was refused or given up."""
    if force:
        from matriarch.cli.commands import force_promote as forced

        forced.promote(name, instance, namespace, yes=yes)
        return
    from matriarch.cli.commands import switchover as switchover_command

    switchover_command.switchover(name, instance, namespace)


@app.command()
def switchover(name: Annotated[str, typer.Argument(help="a DatabaseCluster")], namespace: Namespace = None) -> None:
    """Make the best replica the primary. Exit code 1: it was refused or given up."""
    from matriarch.cli.commands import switchover as switchover_command

    switchover_command.switchover(name, None, namespace)


@app.command()
def restart(name: Annotated[str, typer.Argument(help="a DatabaseCluster")], namespace: Namespace = None) -> None:
    """Replace every instance's Pod, one after the other, the primary last by a switchover. Does not wait."""
    from matriarch.cli.kubernetes import cluster as kubernetes_cluster

    kubernetes_cluster.restart(name, namespace)


@app.command()
def version() -> None:
    """The version of this program."""
    typer.echo(__version__)


def main() -> None:
    if "" in sys.argv[1:]:  # it would mean what is meant without it: this folder, any replica, all clusters
        usage("An argument is empty: is a variable unset?")
    try:
        app()
    except MatriarchError as error:  # before a command's own work began: a store's address, a key's file
        fail(error)


if __name__ == "__main__":
    main()
