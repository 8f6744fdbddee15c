"""Generate docs/reference/api.md, which lists every field of every kind, from the same schemas as the CRDs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from dev.generate.crdgen import definition
from matriarch.api.model import API_VERSION, Resource

_TOP = """\
<!-- Generated from operator/matriarch/api/ by `make generate`. Change it there. -->
# Resources

All kinds are namespaced and belong to `{version}`. Fields marked * are required. The API server does not fill in
omitted fields. The operator computes their defaults, and a DatabaseCluster shows the result in `status.effective`.
"""
_MIN_SHARED_FIELDS = 5
"""An object with this many nested fields links to an earlier table that has the same ones."""

_Row = tuple[str, str, str, str]  # the path, the mark of a required field, the type and the description


def page(kinds: Iterable[type[Resource]]) -> str:
    """Return the page as Markdown."""
    parts = [_TOP.format(version=API_VERSION)]
    earlier: dict[tuple[_Row, ...], str] = {}
    for model in kinds:
        names = definition(model)["spec"]["names"]
        schema = definition(model)["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        parts.append(f"\n## {names['kind']}\n\n{schema['description']} Short name: `{names['shortNames'][0]}`.\n")
        for section in ("spec", "status"):
            parts.append(f"\n### {names['kind']}.{section}\n\n| field | type | meaning |\n|---|---|---|\n")
            rows = list(_fields(schema["properties"][section], ""))
            parts.extend(f"| `{path}`{mark} | {kind} | {text} |\n" for path, mark, kind, text in _linked(rows, earlier))
            table = f"[{names['kind']}.{section}](#{names['kind'].lower()}{section})"
            earlier = _links_to(table, rows) | earlier  # Only the first table lists the fields.
        if rules := list(_rules(schema, "")):
            parts.append(f"\n### Rules of {names['kind']}\n\nThe API server rejects violations of these rules.\n\n")
            parts.extend(f"- {location}{text}\n" for location, text in rules)
    return "".join(parts)


def _links_to(table: str, rows: list[_Row]) -> dict[tuple[_Row, ...], str]:
    """Map the nested fields of each large object in `rows` to the sentence that links to them."""
    links: dict[tuple[_Row, ...], str] = {}
    for path, *_ in rows:
        nested = _nested(rows, path)
        if len(nested) >= _MIN_SHARED_FIELDS:
            links[nested] = f"Has the fields of `{path}` in {table}."
    return links


def _nested(rows: list[_Row], parent: str) -> tuple[_Row, ...]:
    """Return the rows below `parent`, with paths relative to it."""
    return tuple(
        (path.removeprefix(parent), mark, kind, text)
        for path, mark, kind, text in rows
        if path.startswith((f"{parent}.", f"{parent}[]."))
    )


def _linked(rows: list[_Row], earlier: dict[tuple[_Row, ...], str]) -> Iterator[_Row]:
    """Yield the rows, with a link in place of the nested fields that an earlier table lists."""
    index = 0
    while index < len(rows):
        path, mark, kind, text = rows[index]
        nested = _nested(rows, path)
        if link := earlier.get(nested):
            text = f"{text} {link}".strip()
            index = index + len(nested)
        yield path, mark, kind, text
        index += 1


def _fields(schema: dict[str, Any], path: str) -> Iterator[_Row]:
    for name, part in schema.get("properties", {}).items():
        field_path = f"{path}.{name}" if path else name
        mark = "*" if name in schema.get("required", []) else ""
        yield field_path, mark, _type(part), part.get("description", "").replace("|", "\\|")
        inner = part.get("items", part)
        yield from _fields(inner, f"{field_path}[]" if "items" in part else field_path)


def _type(part: dict[str, Any]) -> str:
    if "enum" in part:
        return " \\| ".join(f"`{value}`" for value in part["enum"])
    if part.get("x-kubernetes-int-or-string"):
        return "integer or string"
    if "type" not in part:
        return "string, number or boolean"
    kind = str(part["type"])
    if kind == "array":
        keys = part.get("x-kubernetes-list-map-keys")
        return f"list of {_type(part['items'])}" + (f", by {', '.join(keys)}" if keys else "")
    if "additionalProperties" in part:
        return f"map to {_type(part['additionalProperties'])}"
    if "minimum" in part or "maximum" in part:
        return f"{kind}, {part.get('minimum', '')}..{part.get('maximum', '')}"
    return "time" if part.get("format") == "date-time" else kind


def _rules(schema: dict[str, Any], path: str) -> Iterator[tuple[str, str]]:
    if schema.get("type") == "string":  # Its rule only checks the value's form.
        return
    for rule in schema.get("x-kubernetes-validations", []):
        location = f"{path}{rule.get('fieldPath', '')}".lstrip(".")
        yield (f"`{location}`: " if location else ""), rule["message"]
    for name, part in schema.get("properties", {}).items():
        yield from _rules(part, f"{path}.{name}")
    if "items" in schema:
        yield from _rules(schema["items"], f"{path}[]")
