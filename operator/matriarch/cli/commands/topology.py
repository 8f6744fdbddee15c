"""`matriarch topology`: convert a database to multi-primary or sharded."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import modes, terminal
from matriarch.cli.commands.target import NO_DATABASE, database_url
from matriarch.cli.options import Json, Name, Namespace, wants_json
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App
from matriarch.common.console import warn
from matriarch.common.plural import counted

topology_app = App("Convert a database to multi-primary or sharded.")

_MODE_OF_OPTION = {
    "writers": "multi-primary",
    **dict.fromkeys(("engine", "shards", "buckets", "table", "unenforced"), "sharded"),
}


@topology_app.command()
def plan(
    context: typer.Context,
    mode: Annotated[str, typer.Option("--mode", help="multi-primary or sharded.")],
    name: Name = None,
    url: Annotated[
        str | None, typer.Option("--url", help="postgresql://…, instead of NAME. Defaults to DATABASE_URL.")
    ] = None,
    new: Annotated[str | None, typer.Option("--as", help="Name of the new cluster. Defaults to NAME-MODE.")] = None,
    backup: Annotated[str | None, typer.Option("--backup", help="Convert this Backup instead of a new one.")] = None,
    writers: Annotated[int, typer.Option("--writers", min=2, max=3, help="Number of writers.")] = 2,
    engine: Annotated[str | None, typer.Option("--engine", help="citus or fdw. Defaults to citus.")] = None,
    shards: Annotated[int, typer.Option("--shards", min=1, max=32, help="Number of shards.")] = 2,
    buckets: Annotated[int, typer.Option("--buckets", min=1, max=128, help="The most shards, for good.")] = 12,
    table: Annotated[
        list[str] | None,
        typer.Option(
            "--table", help="Shard TABLE=COLUMN or SCHEMA.TABLE=COLUMN. Repeat it, or omit it for a proposal."
        ),
    ] = None,
    unenforced: Annotated[
        bool, typer.Option("--unenforced", help="Accept that some keys are not enforced across shards.")
    ] = False,
    allow_triggers: Annotated[
        bool, typer.Option("--allow-triggers", help="Accept that Citus runs triggers on the shards.")
    ] = False,
    change: Annotated[
        str | None,
        typer.Option("--change", help="Print only one change that the application needs: sql, prisma or django."),
    ] = None,
    image: Annotated[str | None, typer.Option("--image", help="Image of the new cluster, as for Citus.")] = None,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Print the manifests that convert a database, and all obstacles. Nothing is changed.

    For Citus, it also prints what to change in the application. Exits with 1 if there are obstacles, except with
    --change.
    """
    from matriarch.cli.conversion import command
    from matriarch.cli.conversion.survey import PlanOptions, parse_engine, parse_tables

    as_json = wants_json(output)
    url = database_url(name, url, namespace)
    if mode not in ("multi-primary", "sharded"):
        usage(f"--mode must be multi-primary or sharded, not {mode}.")
    modes.refuse(context, {k: f"--{k} requires --mode {v}." for k, v in _MODE_OF_OPTION.items() if v != mode})
    needs_citus = allow_triggers or change is not None
    if needs_citus and (mode != "sharded" or engine == "fdw"):
        usage("--allow-triggers and --change require --mode sharded with the engine citus.")
    if change is not None and change not in command.CHANGE_TITLES:
        usage(f"--change must be sql, prisma or django, not {change}.")
    if change is not None and as_json:
        usage("--change cannot be combined with JSON output, which has all changes under `changes`.")
    if shards > buckets:
        usage("--shards must not exceed --buckets, because every shard needs a bucket.")
    options = PlanOptions(
        mode=mode,
        count=shards if mode == "sharded" else writers,
        engine=parse_engine(engine) or ("citus" if needs_citus else None),
        buckets=buckets,
        tables=parse_tables(table or ()),
        unenforced=unenforced,
        allow_triggers=allow_triggers,
        image=image,
        target=new,
        backup=backup,
    )
    if name is not None:
        result = command.plan_cluster(name, namespace, options)
    elif modes.is_sqlite(url):
        usage("Only PostgreSQL can be converted. Use `matriarch move` first.")
    else:
        result = command.plan_url(url or usage(NO_DATABASE), options)
    if change is None:
        command.show_plan(result, as_json=as_json)
    else:
        command.show_change(result, change)


@topology_app.command()
def export(
    sources: Annotated[
        list[str],
        typer.Option("--url", help="postgresql:// URL of the coordinator. For writers, repeat it for each."),
    ],
    to: Annotated[str, typer.Option("--to", help="postgresql:// URL of an ordinary database with the same tables.")],
    replace: Annotated[bool, typer.Option("--replace", help="Delete the target's rows, such as seed rows.")] = False,
    output: Json = "text",
) -> None:
    """Copy all rows back into an ordinary database.

    Stop the application, and deploy its migrations on the target first. Every table is compared before the commit, and
    either all rows are copied or none. The source is not changed.
    """
    from matriarch.common.progress import ProgressTracker
    from matriarch.sql.server import Server
    from matriarch.topology.export import run

    tracker = ProgressTracker()
    as_json = wants_json(output)
    *origins, target = [Server.from_url(url) for url in (*sources, to)]
    result = terminal.run(
        run.export(origins, target, tracker, replace=replace),
        line=lambda: f"{tracker.current}: {tracker.note}".removesuffix(": "),
        interrupted="either all rows were copied or none",
    )
    if as_json:
        terminal.show_json({"rows": result.rows, "warnings": result.warnings})
        return
    terminal.show(terminal.table(("TABLE", "ROWS"), ((name, f"{rows:,}") for name, rows in result.rows.items())))
    terminal.show(f"Copied and compared {counted(sum(result.rows.values()), 'row', ',')}.")
    warn(*result.warnings)
