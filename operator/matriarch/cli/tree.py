"""The classes of the command tree, which give all commands the same help layout and the same Kubernetes options."""

from __future__ import annotations

import atexit
import copy
import functools
import gc
import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from typing import Annotated, Any, get_type_hints

import typer
from typer.core import TyperCommand, TyperGroup

from matriarch.cli.kubernetes.kubeconfig import KubeconfigChoice, using
from matriarch.cli.terminal import fail, usage
from matriarch.common.errors import MatriarchError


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
        register = super().command(name, cls=_Command, **settings)
        return lambda function: register(_Callback(function)).function

    def add_section(self, heading: str, commands: Mapping[str, Callable[..., None] | App]) -> None:
        """Add commands by name. The help lists them under `heading`, in this order."""
        for name, command in commands.items():
            if isinstance(command, App):
                self.add_typer(command, name=name, rich_help_panel=heading)
            else:
                self.command(name, rich_help_panel=heading)(command)


class _Callback:
    """A command's function as Typer sees it: each field of a dataclass parameter is an option of its own."""

    def __init__(self, function: Callable[..., None]) -> None:
        self.function = function
        self.__name__, self.__doc__, self.__annotations__ = function.__name__, function.__doc__, {}

    @property
    def __signature__(self) -> inspect.Signature:
        flat: list[inspect.Parameter] = []
        for each in _parameters(self.function):
            flat += _parameters(each.annotation) if _is_group(each) else [each]
        return inspect.Signature(sorted(flat, key=lambda each: each.name == "output"))  # The help lists it last.

    def __call__(self, **values: Any) -> None:
        for each in _parameters(self.function):
            if _is_group(each):
                fields = {field.name: values.pop(field.name) for field in _parameters(each.annotation)}
                values[each.name] = each.annotation(**fields)
        self.function(**values)


def _is_group(parameter: inspect.Parameter) -> bool:
    return is_dataclass(parameter.annotation)


@functools.cache
def _parameters(function: Callable[..., object]) -> list[inspect.Parameter]:
    types, parameters = get_type_hints(function, include_extras=True), inspect.signature(function).parameters
    return [each.replace(annotation=types[name], kind=each.KEYWORD_ONLY) for name, each in parameters.items()]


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
        try:
            with using(KubeconfigChoice(file, context, ctx.params.get("namespace"))):
                return super().invoke(ctx)
        except MatriarchError as error:  # raised outside the main work, for example by a bad store URL or key file
            fail(error)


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
