"""Convert JSON arrays to PostgreSQL's array literals, and split such literals. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Callable

from matriarch.move.column_type import JSON_TYPES, ColumnType
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, Value, to_text

_BOUNDS = re.compile(r"\s*(\[[-+\d:]+\])+\s*=")
_ELEMENT = re.compile(r'"((?>[^"\\]|\\.)*+)"|((?:[^\s{},"\\]|\\.)(?>[^{},"\\]|\\.)*+)', re.DOTALL)
_SEPARATOR = re.compile(r"\s*[\[,\]]\s*")
_ESCAPED_CHARACTER = re.compile(r"\\(.)", re.DOTALL)
_DECODER = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=str)  # Numbers keep their digits.


def to_array(element: ColumnType, convert: Callable[[Value], str], value: Value) -> str:
    """Convert each element of a JSON array. Other text is left for PostgreSQL to read as an array literal."""
    text = to_text(value)
    if not text.lstrip().startswith("[") or _BOUNDS.match(text):
        return text
    if element.name == "bytea":
        raise ConversionError(Problem.WRONG_TYPE, "the encoding of bytes in a JSON array is unknown")

    def write(item: object) -> str:
        if item is None:
            return "NULL"
        if isinstance(item, list):
            return "{" + ",".join(map(write, item)) + "}"
        if isinstance(item, dict):
            raise ConversionError(Problem.WRONG_TYPE, "an element of the array is a JSON object")
        converted = convert(item if isinstance(item, str) else json.dumps(item))
        return '"' + converted.replace("\\", "\\\\").replace('"', '\\"') + '"'

    try:
        items = _DECODER.decode(text)
        literal = write(_json_elements(text, len(items)) if element.name in JSON_TYPES else items)
        literal.encode()  # Fails if an escape was half of a surrogate pair.
    except (ValueError, RecursionError):
        raise ConversionError(Problem.INVALID_VALUE, "the text is not a valid JSON array") from None
    return literal


def _json_elements(text: str, count: int) -> list[str]:
    """Return the elements of a valid JSON array as they are written."""
    elements = []
    end = 0
    for _ in range(count):
        separator = _SEPARATOR.match(text, end)
        assert separator is not None
        _, end = _DECODER.raw_decode(text, separator.end())
        elements.append(text[separator.end() : end])
    return elements


def split_literal(text: str) -> list[str | None]:
    """Return the elements of a valid array literal, of all dimensions."""
    bounds = _BOUNDS.match(text)
    elements: list[str | None] = []
    for quoted, bare in _ELEMENT.findall(text, bounds.end() if bounds else 0):
        if bare.strip().upper() == "NULL":
            elements.append(None)
        else:
            escaped = quoted or bare.rstrip(" \t\r\n")
            elements.append(_ESCAPED_CHARACTER.sub(r"\1", escaped))
    return elements
