"""Read the public surface of a checkout from its files and from `matriarch --help`.

Each reader returns a set of strings, one per item, so that compatibility is a comparison of sets. Nothing here
depends on where a module lives or on the wording of a message.
"""

from __future__ import annotations

import functools
import json
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import yaml

from tests.compat.release import Checkout

Schema = dict[str, Any]
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_MODULE_ENTRY_POINT = re.compile(r"python\W+-m\W+(matriarch[\w.]+)")
_COMMENT = re.compile(r"(?m)(^| )# .*")
_ONE_WORD_LITERAL = re.compile(r'"([\w./-]+)"')
_METADATA_KEY = re.compile(r"matriarch\.dev/(?!v\d)[\w-]+")  # excludes API versions


def walk(schema: Schema, path: str) -> Iterator[tuple[str, Schema]]:
    """Yield a JSON schema and every schema below it, each with its path."""
    yield path, schema
    for name, child in schema.get("properties", {}).items():
        yield from walk(child, f"{path}.{name}")
    for keyword, suffix in (("items", "[]"), ("additionalProperties", ".*")):
        if isinstance(schema.get(keyword), dict):
            yield from walk(schema[keyword], path + suffix)


def fields(schema: Schema, root: str) -> Iterator[str]:
    """Yield `path: type` for each field and `path = value` for each value of an enum."""
    for path, node in walk(schema, root):
        kinds = node.get("type") or node.get("$ref") or "any"
        if not isinstance(kinds, list):
            kinds = [kinds]
        yield from (f"{path}: {kind}" for kind in kinds)
        yield from (f"{path} = {value}" for value in node.get("enum", ()))


@functools.cache
def _definitions(checkout: Checkout) -> list[Schema]:
    return [yaml.load(file.read_text(), _LOADER)["spec"] for file in (checkout.root / "crds").glob("*.yaml")]


def _crd_schemas(checkout: Checkout) -> Iterator[tuple[Schema, str]]:
    for crd in _definitions(checkout):
        for version in crd["versions"]:
            if version["served"]:
                yield version["schema"]["openAPIV3Schema"], f"{version['name']}/{crd['names']['kind']}"


def crd_names(checkout: Checkout) -> set[str]:
    found = set()
    for crd in _definitions(checkout):
        names = crd["names"]
        items = [
            f"group {crd['group']}",
            f"scope {crd['scope']}",
            f"plural {names['plural']}",
            f"singular {names['singular']}",
        ]
        items += [f"short name {name}" for name in names.get("shortNames", ())]
        items += [f"category {name}" for name in names.get("categories", ())]
        items += [f"subresource {name}" for version in crd["versions"] for name in version.get("subresources", ())]
        found |= {f"{names['kind']} {item}" for item in items}
    return found


def crd_fields(checkout: Checkout) -> set[str]:
    return {item for schema, root in _crd_schemas(checkout) for item in fields(schema, root)}


def crd_required_fields(checkout: Checkout) -> set[str]:
    """Return the fields that a manifest must have. The API server fills in those with a default."""
    return {
        f"{path}.{name}"
        for schema, root in _crd_schemas(checkout)
        for path, node in walk(schema, root)
        for name in node.get("required", ())
        if "default" not in node["properties"][name]
    }


def key_paths(value: object, path: str) -> Iterator[str]:
    """Yield the path of every key in a JSON value."""
    if isinstance(value, dict):
        for key, child in value.items():
            yield f"{path}.{key}"
            yield from key_paths(child, f"{path}.{key}")
    elif isinstance(value, list):
        for child in value:
            yield from key_paths(child, f"{path}[]")


def helm_values(checkout: Checkout) -> set[str]:
    chart = checkout.root / "helm" / "matriarch"
    defaults = yaml.safe_load((chart / "values.yaml").read_text())
    schema = json.loads((chart / "values.schema.json").read_text())
    return {*key_paths(defaults, "values"), *fields(schema, "values")}


def rest_api(checkout: Checkout) -> set[str]:
    """Return routes, their parameters and status codes, and the fields of the bodies."""
    document = json.loads((checkout.root / "docs" / "reference" / "openapi.json").read_text())
    found = {item for name, schema in document["components"]["schemas"].items() for item in fields(schema, name)}
    for path, operations in document["paths"].items():
        for method in operations.keys() & {"get", "post", "put", "patch", "delete"}:
            route = f"{method.upper()} {path}"
            operation = operations[method]
            parameters = (*operations.get("parameters", ()), *operation.get("parameters", ()))
            found |= {route, *(f"{route} -> {status}" for status in operation["responses"])}
            found |= {f"{route} {parameter['in']} {parameter['name']}" for parameter in parameters}
    return found


# Reads the parser, because the help omits aliases.
_COMMANDS = r"""
import importlib, sys, typer
module = importlib.import_module(sys.argv[1].partition(":")[0])
pending = [("matriarch", typer.main.get_command(module.build_app()), None)]
for path, command, parent in pending:
    context = command.make_context(path, [], parent=parent, resilient_parsing=True)
    flags = [flag for each in command.get_params(context) for flag in (*each.opts, *each.secondary_opts)]
    print(path, *(f"{path} {flag}" for flag in flags if flag.startswith("-")), sep="\n")
    pending += [(f"{path} {name}", child, context) for name, child in getattr(command, "commands", {}).items()]
"""


def commands(checkout: Checkout) -> set[str]:
    """Return every command, and every flag after its command."""
    result = checkout.run([sys.executable, "-P", "-c", _COMMANDS, checkout.scripts()["matriarch"]])
    assert result.returncode == 0, result.stderr
    return set(result.stdout.splitlines())


def console_scripts(checkout: Checkout) -> set[str]:
    """Return the console scripts that start."""
    return {
        name for name in checkout.scripts() if checkout.run(checkout.command("version", script=name)).returncode == 0
    }


def image_entry_points(checkout: Checkout) -> set[str]:
    """Return what the images and the chart start with `python -m`."""
    files = (*checkout.root.glob("images/*/Containerfile"), *checkout.root.glob("helm/matriarch/templates/*.yaml"))
    text = "\n".join(file.read_text() for file in files)
    return set(_MODULE_ENTRY_POINT.findall(text))


@functools.cache
def _literals(checkout: Checkout) -> frozenset[str]:
    """Return the string literals without spaces. The formatter writes them all in double quotes."""
    source = "\n".join(file.read_text() for file in checkout.package.rglob("*.py"))
    return frozenset(_ONE_WORD_LITERAL.findall(_COMMENT.sub("", source)))


def conditions_and_reasons(checkout: Checkout) -> set[str]:
    """Return all string literals that are one CamelCase word. A mention in a comment or a message does not count."""
    return {text for text in _literals(checkout) if re.fullmatch(r"[A-Z][a-z]\w+", text)}


def annotations_and_labels(checkout: Checkout) -> set[str]:
    return {text for text in _literals(checkout) if _METADATA_KEY.fullmatch(text)}


def metric_names(checkout: Checkout) -> set[str]:
    """Return the literals that can name a metric. This covers those that only a real cluster produces."""
    return {text for text in _literals(checkout) if text.startswith("matriarch_")}


def settings(checkout: Checkout) -> set[str]:
    """Return the literals that can name an environment variable, or a setting in `matriarch.env` or `.env`."""
    return {text for text in _literals(checkout) if re.fullmatch(r"[A-Z][A-Z0-9_]+", text)}


def metrics(exposition: str) -> set[str]:
    """Return `name type` for each metric of a scrape and `name{label}` for each of its labels."""
    types = dict(re.findall(r"^# TYPE (\w+) (\w+)", exposition, re.MULTILINE))
    found = set()
    for name, labels in re.findall(r"^(\w+)(\{.*\})? ", exposition, re.MULTILINE):
        found.add(f"{name} {types.get(name)}")
        found |= {f"{name}{{{label}}}" for label in re.findall(r'(\w+)="', labels)}
    return found


@functools.cache
def job_protocol(checkout: Checkout) -> dict[str, Any]:
    result = checkout.run([sys.executable, "-P", str(Path(__file__).with_name("job_protocol.py"))])
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def job_kinds(checkout: Checkout) -> set[str]:
    return set(job_protocol(checkout)["kinds"])


def job_fields(checkout: Checkout) -> set[str]:
    return set(job_protocol(checkout)["fields"])


READERS: dict[str, Callable[[Checkout], set[str]]] = {
    reader.__name__: reader
    for reader in (
        crd_names,
        crd_fields,
        helm_values,
        rest_api,
        commands,
        console_scripts,
        image_entry_points,
        conditions_and_reasons,
        annotations_and_labels,
        metric_names,
        settings,
        job_kinds,
        job_fields,
    )
}
"""By their key in surface.json. An item may leave these sets only with an upgrade step."""
