"""The `import` commands."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.options import Json, Name, Namespace, Yes, wants_json
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App

import_app = App(
    "Bring in a live PostgreSQL database with a short pause.\n\nRun check, start, cutover and finish, always with the "
    "same --from and --to. To continue an interrupted command, run it again."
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
_URLS_ONLY = {
    "from_peer": "--from-peer requires --to. In Kubernetes, the cluster connects to the URL of --from.",
    "to_peer": "--to-peer requires --to. In Kubernetes, the Import resource has the address of the cluster.",
}


def run_action(
    context: typer.Context,
    name: Name = None,
    source: Annotated[
        str | None, typer.Option("--from", help="postgresql:// URL of the source. With NAME, also a cluster's name.")
    ] = None,
    to: Annotated[str | None, typer.Option("--to", help="postgresql:// URL of an empty database.")] = None,
    from_peer: Annotated[
        str | None, typer.Option("--from-peer", help="The source's URL for the target's server. Defaults to --from.")
    ] = None,
    to_peer: Annotated[
        str | None, typer.Option("--to-peer", help="The target's URL for the source's server. Defaults to --to.")
    ] = None,
    offline: Annotated[
        bool, typer.Option("--offline", help="Start without replication. The cut-over then takes as long as a copy.")
    ] = False,
    no_rollback: Annotated[bool, typer.Option("--no-rollback", help="Cut over without replicating back.")] = False,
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
    yes: Yes = False,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    action, as_json = str(context.info_name), wants_json(output)
    modes.check_name(name, "--to")
    if name is not None and to is None:
        modes.refuse(context, _URLS_ONLY)

        from matriarch.cli.kubernetes.online_import import ImportArguments, run

        arguments = ImportArguments(
            action=action, name=name, source=source, yes=yes, offline=offline, rollback=not no_rollback
        )
        run(arguments, namespace, as_json=as_json, timeout=timeout)
        return
    if name is not None or source is None or to is None:
        usage("Pass --from URL and --to URL, or the NAME of a cluster in place of --to.")
    modes.refuse(context, {"namespace": "--namespace requires NAME, in Kubernetes."})

    from matriarch.cli.standalone import online_import
    from matriarch.online_import.model import Options

    options = Options(
        offline=offline,
        rollback=not no_rollback,
        source_conninfo=online_import.peer_conninfo(from_peer),
        target_conninfo=online_import.peer_conninfo(to_peer),
        timeout=timeout or 60.0,
    )
    online_import.run(action, source, to, options, yes=yes, as_json=as_json)


for _action, _summary in _ACTIONS.items():
    import_app.command(_action, help=_summary)(run_action)
