"""Convert frozen dataclasses to and from JSON values, with strict validation.

This covers the backup engine's Job payloads and manifests. An unknown field, a missing field or a value of the wrong
type is rejected, and the error gives its path. Only the standard library is used, because the controller also imports
the payload classes.
"""

from __future__ import annotations

import dataclasses
import enum
import types
import typing
from functools import cache
from typing import Any, TypeVar

T = TypeVar("T")

LEFT_OUT = {"left out": True}
"""Metadata for a field added in a later release. It is omitted at its default, so older releases can read the rest."""
_PLAIN = (str, int, bool)


def encode(value: Any) -> Any:
    """Convert a value to JSON types. Dataclasses become objects in field order, and tuples become arrays."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {name: encode(item) for name, item in members(value).items()}
    if isinstance(value, (tuple, list)):
        return [encode(item) for item in value]
    if isinstance(value, dict):
        return {key: encode(item) for key, item in value.items()}
    return value.value if isinstance(value, enum.Enum) else value


def members(value: Any) -> dict[str, Any]:
    """Return the fields of a dataclass that are serialized, without encoding their values.

    This suits the `default` hook of `json`, which converts one object at a time.
    """
    return {f.name: getattr(value, f.name) for f in dataclasses.fields(value) if _is_serialized(f, value)}


def _is_serialized(field: dataclasses.Field[Any], value: Any) -> bool:
    return not field.metadata.get("left out") or getattr(value, field.name) != field.default


def decode(kind: type[T], value: Any, path: str = "$") -> T:
    """Convert a JSON value to `kind`. Raise ValueError with the path of the first invalid field."""
    return typing.cast(T, _decode(kind, value, path))


@cache
def _hints(kind: type) -> dict[str, Any]:
    return typing.get_type_hints(kind)


@cache
def _required(kind: type) -> dict[str, bool]:
    """Map each field name to whether the field is required, that is, has no default."""
    missing = dataclasses.MISSING
    return {f.name: f.default is missing and f.default_factory is missing for f in dataclasses.fields(kind)}


def _decode(kind: Any, value: Any, path: str) -> Any:
    if type(value) is kind and kind in _PLAIN:  # fast path: a large server's file map has millions of these
        return value
    if dataclasses.is_dataclass(kind):
        return _decode_dataclass(typing.cast(type, kind), value, path)
    origin = typing.get_origin(kind)
    args = typing.get_args(kind)
    if origin is typing.Literal:
        if value not in args:
            raise ValueError(f"{path}: must be one of {', '.join(map(str, args))}")
        return value
    if origin in (typing.Union, types.UnionType):
        if value is None:
            return None
        (inner,) = (a for a in args if a is not type(None))
        return _decode(inner, value, path)
    if origin is tuple:
        if not isinstance(value, list):
            raise ValueError(f"{path}: must be a list")
        return tuple(_decode(args[0], item, f"{path}[{i}]") for i, item in enumerate(value))
    if origin is dict:
        if not isinstance(value, dict):
            raise ValueError(f"{path}: must be an object")
        return {key: _decode(args[1], item, f"{path}.{key}") for key, item in value.items()}
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return kind(value)
    if kind is Any:
        return value
    # In Python a bool is an int, but in JSON it is not.
    if not isinstance(value, kind) or (kind is int and isinstance(value, bool)):
        raise ValueError(f"{path}: must be {kind.__name__}, not {type(value).__name__}")
    return value


def _decode_dataclass(kind: type, value: Any, path: str) -> Any:
    if not isinstance(value, dict):
        raise ValueError(f"{path}: must be an object")
    fields = _required(kind)
    if unknown := sorted(value.keys() - fields.keys()):
        raise ValueError(f"{path}.{unknown[0]}: unknown field")
    hints = _hints(kind)
    arguments = {name: _decode(hints[name], item, f"{path}.{name}") for name, item in value.items()}
    for name, required in fields.items():
        if required and name not in arguments:
            raise ValueError(f"{path}.{name}: is missing")
        if arguments.get(name, 0) is None and not _optional(hints[name]):
            raise ValueError(f"{path}.{name}: must not be null")
    return kind(**arguments)


def _optional(kind: Any) -> bool:
    return type(None) in typing.get_args(kind) or kind in (Any, type(None))
