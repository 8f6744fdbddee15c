"""The `status`, `list`, `promote`, `switchover` and `restart` commands."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli.commands.target import OR_INIT, database_url
from matriarch.cli.options import PROMOTION_TIMEOUT, ClusterName, Json, Name, Namespace, Yes, wants_json
from matriarch.cli.terminal import usage
from matriarch.settings.project import DATABASE_NAMES, Project

PromotionTimeout = Annotated[float, typer.Option("--timeout", min=1, help="Maximum time to wait, in seconds.")]


def status(
    name: Name = None,
    namespace: Namespace = None,
    output: Json = "text",
    watch: Annotated[bool, typer.Option("--watch", "-w", help="Keep showing changes until Ctrl-C.")] = False,
) -> None:
    """Show the health and the last backup of your project's database, or of the cluster NAME.

    Exits with 1 if the database is not ready or its backups are unhealthy.

    \b
    Examples:
      matriarch status
      matriarch status orders --watch
    """
    if name is None:
        if watch:
            usage("--watch requires NAME, a cluster in Kubernetes.")
        if not (database_url(None, None, namespace) or Project.find().lookup(*DATABASE_NAMES)):
            usage(f"Specify the NAME of a cluster, or set DATABASE_URL. {OR_INIT}")
        from matriarch.cli.project.status import show_status as show_project

        show_project(as_json=wants_json(output))
        return
    from matriarch.cli.kubernetes import cluster, status_watch

    show_status = status_watch.watch if watch else cluster.status
    show_status(name, namespace, as_json=wants_json(output))


def list_(
    namespace: Namespace = None,
    all_namespaces: Annotated[bool, typer.Option("--all-namespaces", "-A", help="List all namespaces.")] = False,
    output: Json = "text",
) -> None:
    """List the clusters in one or all namespaces."""
    from matriarch.cli.kubernetes import cluster

    cluster.list_clusters(namespace, all_namespaces=all_namespaces, as_json=wants_json(output))


def promote(
    name: ClusterName,
    instance: Annotated[str, typer.Argument(help="The instance to promote.")],
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Promote when the primary is lost and no election is possible. Writes that this instance lacks are "
            "lost.",
        ),
    ] = False,
    yes: Yes = False,
    namespace: Namespace = None,
    timeout: PromotionTimeout = PROMOTION_TIMEOUT,
    output: Json = "text",
) -> None:
    """Make the given instance the primary.

    Without --force this is a switchover, which loses no data. Exits with 1 if it is rejected or aborted.
    """
    if force:
        from matriarch.cli.commands import force_promote as forced

        forced.promote(name, instance, namespace, yes=yes, timeout=timeout, as_json=wants_json(output))
        return
    from matriarch.cli.commands import switchover as switchover_command

    switchover_command.switchover(name, instance, namespace, timeout=timeout, as_json=wants_json(output))


def switchover(
    name: ClusterName, namespace: Namespace = None, timeout: PromotionTimeout = PROMOTION_TIMEOUT, output: Json = "text"
) -> None:
    """Make the best replica the primary.

    Exits with 1 if the switchover is rejected or aborted.
    """
    from matriarch.cli.commands import switchover as switchover_command

    switchover_command.switchover(name, None, namespace, timeout=timeout, as_json=wants_json(output))


def restart(name: ClusterName, namespace: Namespace = None, output: Json = "text") -> None:
    """Start a rolling restart of a cluster.

    Pods are replaced one at a time. The primary is replaced last, after a switchover. The command does not wait.
    """
    from matriarch.cli.kubernetes import cluster as kubernetes_cluster

    kubernetes_cluster.restart(name, namespace, as_json=wants_json(output))
