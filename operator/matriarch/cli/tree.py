"""The classes of the command tree, which give all commands the same help layout and the same Kubernetes options."""

from __future__ import annotations

import contextlib
import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from itertools import pairwise, takewhile
from typing import Annotated, Any, TypeVar, get_type_hints

import typer
from typer.core import TyperCommand, TyperGroup

from matriarch.cli.kubernetes.kubeconfig import KubeconfigChoice, using
from matriarch.cli.terminal import fail, failing_as_json, usage
from matriarch.cli.value_names import value_name
from matriarch.common.errors import MatriarchError
from matriarch.settings.store_syntax import BUCKET_SCHEMES, clean_endpoint, refuse_keys

_LISTED_FIRST = ("--url", "--store", "--backup", "--to", "--dry-run", "--yes")
_LISTED_LAST = ("--scratch", "--key-file", "--endpoint", "--namespace", "--context", "--kubeconfig", "--output")
_JSON_WORDS = ("-o=json", "-ojson", "--output=json")
_OTHER_OPTIONS = "Other options"
_OPTION_SECTIONS: dict[object, Mapping[str, Sequence[str]]] = {}

_Function = TypeVar("_Function", bound=Callable[..., None])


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

    def command(self, name: str | None = None, **settings: Any) -> Callable[[Any], Any]:
        register = super().command(name, cls=_Command, **settings)
        return lambda function: register(_Callback(function)).function

    def add_to_section(self, heading: str, name: str, command: Callable[..., None] | App) -> None:
        """Add a command. The help lists it under `heading`, after those that were added earlier."""
        if isinstance(command, App):
            self.add_typer(command, name=name, rich_help_panel=heading)
        else:
            self.command(name, rich_help_panel=heading)(command)


def option_sections(sections: Mapping[str, Sequence[str]]) -> Callable[[_Function], _Function]:
    """Decorate a command whose help lists its options under headings. `sections` has the flags of each, in order."""

    def decorate(function: _Function) -> _Function:
        _OPTION_SECTIONS[function] = sections
        return function

    return decorate


class _Callback:
    """A command's function as Typer sees it: each field of a dataclass parameter is an option of its own."""

    def __init__(self, function: Callable[..., None]) -> None:
        self.function = function
        self.__name__ = function.__name__
        self.__doc__ = function.__doc__
        self.__annotations__ = {}

    @property
    def __signature__(self) -> inspect.Signature:
        flat: list[inspect.Parameter] = []
        for each in _parameters(self.function):
            flat += _parameters(each.annotation) if _is_group(each) else [each]
        return inspect.Signature(flat)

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
    types = get_type_hints(function, include_extras=True)
    parameters = inspect.signature(function).parameters
    return [each.replace(annotation=types[name], kind=each.KEYWORD_ONLY) for name, each in parameters.items()]


class _Group(TyperGroup):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Read `help COMMAND…` as `COMMAND… --help`. Options are dropped, since one could take --help as its value."""
        if args[:1] == ["help"]:
            args = [*takewhile(lambda word: not word.startswith("-"), args[1:]), "--help"]
        return super().parse_args(ctx, args)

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
        if any(parameter.name == "namespace" for parameter in self.params):
            self.params += _kubeconfig_options()
        self.params.sort(key=_position)
        for option in filter(_needs_value_name, self.params):
            option.metavar = value_name(option.opts[0], getattr(option, "help", None) or "")
        self.sections = _OPTION_SECTIONS.get(getattr(self.callback, "function", None), {})
        if self.sections:
            self.params.sort(key=self._position_in_sections)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        asks_for_json = any(word in _JSON_WORDS for word in (*args, *map("=".join, pairwise(args))))
        has_formats = any(parameter.name == "output" for parameter in self.params)
        with failing_as_json() if asks_for_json and has_formats else contextlib.nullcontext():
            return self._parse_args(ctx, args)

    def _parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        try:
            for argument in args:  # A URL in the wrong place would be quoted as an invalid argument.
                if argument.lower().startswith(BUCKET_SCHEMES) and "://" in argument:
                    refuse_keys(argument)
        except MatriarchError as error:
            fail(error)
        return super().parse_args(ctx, args)

    def _position_in_sections(self, parameter: Any) -> int:
        if parameter.param_type_name == "argument":
            return -1
        flags = [flag for section in self.sections.values() for flag in section]
        return flags.index(parameter.opts[0]) if parameter.opts[0] in flags else len(flags)

    def _heading(self, parameter: Any) -> str:
        if parameter.param_type_name == "argument":
            return "Arguments"
        for heading, flags in self.sections.items():
            if parameter.opts[0] in flags:
                return heading
        return _OTHER_OPTIONS

    def format_options(self, ctx: Any, formatter: Any) -> None:
        if not self.sections:
            super().format_options(ctx, formatter)
            return
        rows: dict[str, list[tuple[str, str]]] = {}
        for parameter in self.get_params(ctx):
            if record := parameter.get_help_record(ctx):
                rows.setdefault(self._heading(parameter), []).append(record)
        for heading, records in rows.items():
            with formatter.section(heading):
                formatter.write_dl(records)

    def invoke(self, ctx: Any) -> Any:
        with failing_as_json() if ctx.params.get("output") == "json" else contextlib.nullcontext():
            return self._invoke(ctx)

    def _invoke(self, ctx: Any) -> Any:
        file = ctx.params.pop("kubeconfig", None)
        context = ctx.params.pop("kube_context", None)
        if "" in (file, context):  # as in --context=$UNSET, which must not select the current context
            usage("--context or --kubeconfig is empty. Check for an unset shell variable.")
        try:
            # Commands repeat these two in their advice, in files and in resources.
            refuse_keys(ctx.params.get("store") or "")
            if "endpoint" in ctx.params:
                ctx.params["endpoint"] = clean_endpoint(ctx.params["endpoint"])
            command = ctx.command_path.removeprefix(f"{ctx.find_root().command_path} ")
            argument = ctx.params.get("name") or ctx.params.get("area")
            with using(KubeconfigChoice(file, context, ctx.params.get("namespace"), command, argument)):
                return super().invoke(ctx)
        except MatriarchError as error:  # raised outside the main work, for example by a bad store URL or key file
            fail(error)


def _needs_value_name(parameter: Any) -> bool:
    takes_value = parameter.param_type_name == "option" and not parameter.is_flag
    return takes_value and parameter.metavar is None and not parameter.type_descriptor.is_choice


def _position(parameter: Any) -> int:
    """Order the help: arguments and required options, the common options, the command's own, and the general ones."""
    if parameter.param_type_name == "argument":
        return -2
    order = (*_LISTED_FIRST, "own", *_LISTED_LAST)
    flag = parameter.opts[0]
    if flag in order:
        return order.index(flag)
    return -1 if parameter.required else order.index("own")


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
