"""The `doctor` command."""

from __future__ import annotations

import difflib
from pathlib import Path
from typing import Annotated, get_args

import typer

from matriarch.cli import modes, terminal
from matriarch.cli.commands.migrate import ToolName
from matriarch.cli.commands.target import NO_DATABASE, Url, database_url
from matriarch.cli.doctor.check import Area
from matriarch.cli.options import Endpoint, Json, Name, Namespace, Store, wants_json
from matriarch.settings.project import Project

AREAS: tuple[Area, ...] = get_args(Area)

_STANDALONE_ONLY = {
    name: f"--{name} does not apply to a cluster in Kubernetes, whose Backups and Migrations are checked."
    for name in ("store", "endpoint", "migrations", "tool")
}


def doctor(
    context: typer.Context,
    area: Annotated[
        str | None, typer.Argument(help="migrations, backups, replication or performance. Defaults to all of them.")
    ] = None,
    name: Name = None,
    *,
    url: Url = None,
    store: Store = None,
    endpoint: Endpoint = None,
    migrations: Annotated[
        Path | None, typer.Option(help="Directory of the migrations, if not prisma/migrations.")
    ] = None,
    tool: ToolName = "prisma",
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Diagnose migrations, backups, replication and performance, and show the next step for each problem.

    Exits with 1 if a check fails.

    \b
    Examples:
      matriarch doctor
      matriarch doctor backups orders
    """
    import msgspec

    from matriarch.cli import insights_output as out

    areas, name = _split_arguments(area, name, standalone=url is not None or store is not None)
    as_json = wants_json(output)
    url = database_url(name, url, namespace)
    if name is not None:
        modes.refuse(context, _STANDALONE_ONLY)
        from matriarch.cli.kubernetes.doctor import diagnose as diagnose_cluster

        diagnosis = diagnose_cluster(name, namespace, areas)
    else:
        flags_suffice = (url and areas != ("backups",)) or (store and "backups" in areas)
        project = Project.find().beside_flags() if flags_suffice else Project.find()
        choice = project.database(url)
        url = choice.url if choice else None
        uses_settings = store is None and (project.is_initialized or not flags_suffice) and project.has_store
        has_store = store is not None or uses_settings
        if areas == ("backups",) and not has_store:
            terminal.usage("No backups are given. Name a cluster, or add --store.")
        if url is None and (not has_store or "backups" not in areas):
            terminal.usage(NO_DATABASE)
        from matriarch.cli.standalone.doctor import Subject, diagnose

        if not modes.given(context, "tool"):
            tool = project.tool or tool
        databases = tuple(choice.names) if choice and (choice.file or uses_settings) else ()
        is_project = uses_settings and not modes.given(context, "url")
        subject = Subject(
            url=url,
            store=store,
            endpoint=endpoint,
            migrations=migrations or project.migrations,
            tool=tool,
            uses_configured_stores=uses_settings,
            databases=databases,
            is_project=is_project,
        )
        diagnosis = out.read(diagnose(subject, areas), "Running the checks")

    checks = []
    for checked_area, results in diagnosis.checks.items():
        checks += [{"area": checked_area, **msgspec.to_builtins(check)} for check in results]
    healthy = all(check["result"] != "fail" for check in checks)
    document = {"assessment": msgspec.to_builtins(diagnosis.assessment), "healthy": healthy, "checks": checks}
    out.show_report(document, out.format_diagnosis(diagnosis), ok=healthy, as_json=as_json)


def _split_arguments(first: str | None, second: str | None, *, standalone: bool) -> tuple[tuple[Area, ...], str | None]:
    """Return the areas and the cluster. Either argument may be missing, and they may come in either order."""
    for word, cluster in ((first, second), (second, first)):
        if chosen := tuple(area for area in AREAS if area == word):
            return chosen, cluster
    modes.refuse_url_as_name(first, "--url")
    if first is not None and (second is not None or standalone):
        similar = "".join(f" Did you mean {area}?" for area in difflib.get_close_matches(first, AREAS, 1))
        terminal.usage(f"{first} is not an area. The areas are {', '.join(AREAS)}.{similar}")
    return AREAS, first
