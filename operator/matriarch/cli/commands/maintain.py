"""The `maintain` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import modes, terminal
from matriarch.cli.commands.target import NO_DATABASE, OR_INIT, Url, database_url
from matriarch.cli.options import Endpoint, Json, Namespace, Store, Timeout, wants_json
from matriarch.common.errors import Refused
from matriarch.settings.project import Project

_STANDALONE_ONLY = {
    "cleanup": "--cleanup requires --url. For a cluster, declare spec.cleanup in its MaintenanceSchedule.",
    "store": "--store requires --url. A cluster's own stores are checked.",
    "endpoint": "--endpoint requires --url and --store.",
}


def maintain(
    context: typer.Context,
    name: Annotated[str | None, typer.Argument(help="A cluster or a MaintenanceSchedule in Kubernetes.")] = None,
    *,
    url: Url = None,
    task: Annotated[
        list[str] | None,
        typer.Option(
            "--task",
            "-t",
            help="A task such as analyze or reindex, or daily, weekly, monthly, quarterly or all. Can be repeated. "
            "Defaults to daily.",
        ),
    ] = None,
    cleanup: Annotated[
        list[str] | None,
        typer.Option(
            metavar="TABLE.COLUMN[:DAYS]",
            help="With --url: delete the rows whose time has passed, or passed DAYS ago. Append :unit=seconds for a "
            "Unix time, or :zone=UTC for times without an offset. Can be repeated.",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Run the checks, and only list the changes.")] = False,
    last: Annotated[bool, typer.Option("--last", help="Run nothing, and show the latest report.")] = False,
    store: Store = None,
    endpoint: Endpoint = None,
    timeout: Timeout = 3 * 3600,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Run maintenance tasks now, whatever the window, and show the report.

    Exits with 1 if a task fails or does not finish, or a finding needs attention.
    """

    from matriarch.cli import insights_output as out
    from matriarch.decide.maintenance.report import format_report
    from matriarch.decide.maintenance.tasks import select_tasks

    as_json = wants_json(output)
    url = database_url(name, url, namespace)
    words = task or []
    try:
        tasks = select_tasks(words)
    except Refused as error:
        terminal.usage(str(error))
    if last and (words or cleanup or dry_run):
        terminal.usage("--last excludes --task, --cleanup and --dry-run.")
    if not 0 < timeout <= 7 * 86_400:
        terminal.usage("--timeout must be positive, and at most a week.")
    project = Project.find()
    if name is None and url is None and project.is_initialized and (choice := project.database(None)):
        url = choice.url
    if name is not None:
        modes.refuse(context, _STANDALONE_ONLY)
        from matriarch.cli.kubernetes.maintain import last_report, request_run

        report = last_report(name, namespace) if last else request_run(name, namespace, words, timeout, dry_run=dry_run)
    elif not url:
        terminal.usage(f"{NO_DATABASE} {OR_INIT}")
    elif last:
        from matriarch.local.maintenance_report import load_report

        missing = Refused("This database has no maintenance report on this machine.", reason="NotFound")
        report = load_report(url) or terminal.fail(missing)
    else:
        from matriarch.cli.standalone.maintain import Options, maintain_database
        from matriarch.local.maintenance_report import save_report

        uses_settings = store is None and project.is_initialized and not modes.given(context, "url")
        options = Options(tasks, tuple(cleanup or ()), dry_run, timeout, store, endpoint, uses_settings)
        report = maintain_database(url, options)
        save_report(url, report)
    out.show_report(report, format_report(report), ok=report.result == "Clean", as_json=as_json)
