"""The classes of the command tree, which give all commands the same help layout and the same Kubernetes options."""

from __future__ import annotations

import atexit
import copy
import functools
import gc
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any

import typer
from typer.core import TyperCommand, TyperGroup

from matriarch.cli.kubernetes.kubeconfig import KubeconfigChoice, using
from matriarch.cli.terminal import usage


class App(typer.Typer):
    """A group of commands. Use it instead of `typer.Typer`."""

    def __init__(self, summary: str) -> None:
        super().__init__(
            cls=_Group,
            help=summary,
            no_args_is_help=True,
            add_completion=False,
            pretty_exceptions_enable=False,
            rich_markup_mode=None,
            context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
        )

    def __call__(self, **settings: Any) -> Any:
        """Run the process's command line. Most commands are short, so the time to start and to exit matters."""
        atexit.register(gc.freeze)  # The last collections would only free memory.
        app = copy.copy(self)
        # Typer builds a validator for every option of every command that it is given.
        if invoked := [command for command in self.registered_commands if [command.name] == sys.argv[1:2]]:
            app.registered_commands, app.registered_groups = invoked, []
        return typer.Typer.__call__(app, **settings)

    def command(self, name: str | None = None, **settings: Any) -> Callable[[Any], Any]:
        return super().command(name, cls=_Command, **settings)

    def add_section(self, heading: str, commands: Mapping[str, Callable[..., None] | App]) -> None:
        """Add commands by name. The help lists them under `heading`, in this order."""
        for name, command in commands.items():
            if isinstance(command, App):
                self.add_typer(command, name=name, rich_help_panel=heading)
            else:
                self.command(name, rich_help_panel=heading)(command)


class _Group(TyperGroup):
    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """List the commands by section, each with the whole first paragraph of its help."""
        width = max(map(len, self.commands))
        sections: dict[str | None, list[tuple[str, str]]] = {}
        for name, command in self.commands.items():
            summary = " ".join((command.help or "").partition("\n\n")[0].split())
            sections.setdefault(getattr(command, "rich_help_panel", None), []).append((name.ljust(width), summary))
        with formatter.section("Commands"):
            for number, (heading, rows) in enumerate(sections.items()):
                if number:
                    formatter.write_paragraph()
                if heading:  # Only commands are indented by two spaces, so that scripts can still find them.
                    formatter.write(f" {heading}:\n")
                formatter.write_dl(rows)


class _Command(TyperCommand):
    """A command that takes --namespace also gets --context and --kubeconfig, which apply while it runs."""

    def __init__(self, name: str | None, **settings: Any) -> None:
        super().__init__(name, **settings)
        names = [parameter.name for parameter in self.params]
        if "namespace" in names:
            after = names.index("namespace") + 1
            self.params[after:after] = _kubeconfig_options()

    def invoke(self, ctx: Any) -> Any:
        file, context = ctx.params.pop("kubeconfig", None), ctx.params.pop("kube_context", None)
        if context == "" and ctx.find_root().invoked_subcommand in ("recover", "site"):
            context = None  # 0.3.0 had the option only on these commands, and read it as kubectl does.
        if "" in (file, context):  # as in --context=$UNSET, which must not select the current context
            usage("--context or --kubeconfig is empty. Check for an unset shell variable.")
        with using(KubeconfigChoice(file, context, ctx.params.get("namespace"))):
            return super().invoke(ctx)


@functools.cache
def _kubeconfig_options() -> Sequence[Any]:
    declarations = typer.Typer(add_completion=False, rich_markup_mode=None)

    @declarations.command()
    def options(
        kube_context: Annotated[
            str | None, typer.Option("--context", help="Defaults to the current kubeconfig context.")
        ] = None,
        kubeconfig: Annotated[
            str | None, typer.Option("--kubeconfig", metavar="FILE", help="Defaults to KUBECONFIG, or ~/.kube/config.")
        ] = None,
    ) -> None:
        pass

    return typer.main.get_command(declarations).params
