"""The `import` commands."""

from __future__ import annotations

import copy
import functools
from collections.abc import Callable
from typing import Annotated, Any, get_args, get_type_hints

import typer

from matriarch.cli import modes
from matriarch.cli.options import Json, Name, Namespace, Yes, wants_json
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App
from matriarch.postgres.providers import LeftOut

import_app = App(
    "Bring in a live PostgreSQL database with a short pause.\n\nRun check, start, cutover and finish, always with the "
    "same --url and --to. To continue an interrupted command, run it again."
)

_ACTIONS = {
    "check": "List every obstacle with its fix. Changes nothing.",
    "start": "Copy the database, and return once the target follows it.",
    "status": "Show the phase, the progress of each table, and the lag.",
    "verify": "Compare the schema and all rows at one consistent point.",
    "cutover": "Verify, close the source, and open the target.",
    "rollback": "Return to the source, with the writes since the cut-over.",
    "finish": "Remove the replication after a cut-over or rollback.",
    "cancel": "Give up before the cut-over, and clean up the source.",
}
_COPYING = ("check", "start")
# The commands whose help lists an option. All accept it, so that a script can pass the same options to each.
_LISTED_BY = {
    "from_peer": _COPYING,
    "to_peer": (*_COPYING, "cutover"),
    "offline": _COPYING,
    "no_rollback": (*_COPYING, "cutover"),
    "exclude_schema": _COPYING,
    "exclude_table": _COPYING,
    "exclude_extension": _COPYING,
    "dry_run": ("start",),
    "timeout": _ACTIONS.keys() - {"status"},
    "yes": _ACTIONS.keys() - {"check", "status"},
}
_URLS_ONLY = {
    "from_peer": "--from-peer requires --to. In Kubernetes, the cluster connects to the URL of --url.",
    "to_peer": "--to-peer requires --to. In Kubernetes, the Import resource has the address of the cluster.",
}


def run_action(
    context: typer.Context,
    name: Name = None,
    source: Annotated[
        str | None,
        typer.Option("--url", help="postgresql:// URL of the source. With NAME, also a cluster's name."),
    ] = None,
    to: Annotated[str | None, typer.Option("--to", help="postgresql:// URL of an empty database.")] = None,
    from_peer: Annotated[
        str | None, typer.Option("--from-peer", help="The source's URL for the target's server. Defaults to --url.")
    ] = None,
    to_peer: Annotated[
        str | None, typer.Option("--to-peer", help="The target's URL for the source's server. Defaults to --to.")
    ] = None,
    offline: Annotated[
        bool, typer.Option("--offline", help="Start without replication. The cut-over then takes as long as a copy.")
    ] = False,
    no_rollback: Annotated[bool, typer.Option("--no-rollback", help="Cut over without replicating back.")] = False,
    exclude_schema: Annotated[
        list[str] | None, typer.Option("--exclude-schema", help="Leave out this schema. Repeatable.")
    ] = None,
    exclude_table: Annotated[
        list[str] | None, typer.Option("--exclude-table", help="Leave out this table, as schema.table. Repeatable.")
    ] = None,
    exclude_extension: Annotated[
        list[str] | None, typer.Option("--exclude-extension", help="Leave out this extension. Repeatable.")
    ] = None,
    timeout: Annotated[
        float | None,
        typer.Option(
            "--timeout",
            min=1,
            max=86400,
            help="Seconds to wait for open transactions or stalled replication; 60 by default. With NAME, "
            "for the result; by default, as long as the Import makes progress.",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only run `check`.")] = False,
    yes: Yes = False,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    action = str(context.info_name)
    as_json = wants_json(output)
    if dry_run:
        if action not in _COPYING:
            usage(f"`import {action}` has no --dry-run.")
        action = "check"
    left_out = LeftOut(*(tuple(names or ()) for names in (exclude_schema, exclude_table, exclude_extension))) or None
    modes.check_name(name, "--to")
    if name is not None and to is None:
        modes.refuse(context, _URLS_ONLY)

        from matriarch.cli.kubernetes.online_import import ImportArguments, run

        arguments = ImportArguments(
            action=action,
            name=name,
            source=source,
            yes=yes,
            offline=offline,
            rollback=not no_rollback,
            left_out=left_out,
        )
        run(arguments, namespace, as_json=as_json, timeout=timeout)
        return
    if name is not None or source is None or to is None:
        usage("Pass --url URL and --to URL, or the NAME of a cluster in place of --to.")
    modes.refuse(context, {"namespace": "--namespace requires NAME, in Kubernetes."})

    from matriarch.cli.standalone import online_import
    from matriarch.online_import.model import Options

    options = Options(
        offline=offline,
        rollback=not no_rollback,
        left_out=left_out,
        source_conninfo=online_import.peer_conninfo(from_peer),
        target_conninfo=online_import.peer_conninfo(to_peer),
        timeout=timeout or 60.0,
    )
    online_import.run(action, source, to, options, yes=yes, as_json=as_json)


_PARAMETERS = get_type_hints(run_action, include_extras=True)


def _command(action: str) -> Callable[..., None]:
    """Return `run_action` with the options of other commands hidden."""

    @functools.wraps(run_action)
    def command(**values: Any) -> None:
        run_action(**values)

    hidden = {name: _hidden(_PARAMETERS[name]) for name, actions in _LISTED_BY.items() if action not in actions}
    command.__annotations__ = _PARAMETERS | hidden
    return command


def _hidden(annotation: Any) -> Any:
    kind, option = get_args(annotation)
    option = copy.copy(option)
    option.hidden = True
    return Annotated[kind, option]


for _action, _summary in _ACTIONS.items():
    import_app.command(_action, help=_summary)(_command(_action))
