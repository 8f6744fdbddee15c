"""Convert dataclasses to and from JSON documents with camelCase keys, as the REST API and the monitors send them.

Unlike `jsonclass`, this ignores unknown keys, because a monitor may be newer than its reader.
"""

from __future__ import annotations

import dataclasses
import re
import typing
from typing import Any, TypeVar

T = TypeVar("T")


def camel_case(name: str) -> str:
    return re.sub(r"_([a-z])", lambda match: match[1].upper(), name)


def to_document(value: Any) -> Any:
    """Return `value` as JSON data. The keys of dictionaries stay as they are."""
    if dataclasses.is_dataclass(value):
        return {
            camel_case(member.name): to_document(getattr(value, member.name)) for member in dataclasses.fields(value)
        }
    if isinstance(value, list | tuple):
        return [to_document(item) for item in value]
    if isinstance(value, dict):
        return {key: to_document(item) for key, item in value.items()}
    return value


def from_document(kind: type[T], document: Any) -> T:
    """Build the dataclass `kind`. Raises ValueError if the document has the wrong structure."""
    try:
        return typing.cast(T, _build(kind, document))
    except (TypeError, AttributeError) as error:
        raise ValueError(f"not a valid {kind.__name__}: {error}") from error


def _build(kind: Any, value: Any) -> Any:
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        hints = {camel_case(name): (name, hint) for name, hint in typing.get_type_hints(kind).items()}
        return kind(**{hints[key][0]: _build(hints[key][1], item) for key, item in value.items() if key in hints})
    if typing.get_origin(kind) is tuple:
        return tuple(_build(typing.get_args(kind)[0], item) for item in value)
    options = typing.get_args(kind)
    if value is not None and options[1:] == (type(None),):  # `X | None`
        return _build(options[0], value)
    return value
