"""The base classes of everything that is read from JSON. msgspec validates and converts them.

Decoding raises a ValueError with the path of the invalid field. `msgspec.to_builtins` leaves tuples as they are.
"""

from __future__ import annotations

import dataclasses
from typing import Any, TypeVar, dataclass_transform

import msgspec

T = TypeVar("T")


class _AlsoDataclass(msgspec.StructMeta):
    """Let `dataclasses.replace` and `asdict` take a Struct, as mypy assumes. It cannot check msgspec's `replace`."""

    def __init__(cls: Any, *args: Any, **kwargs: Any) -> None:  # noqa: N805
        dataclasses.dataclass(cls, init=False, repr=False, eq=False, match_args=False)


@dataclass_transform(frozen_default=True)
class Record(msgspec.Struct, metaclass=_AlsoDataclass, frozen=True, forbid_unknown_fields=True):
    """A Job's payload or result, or stored data such as a manifest. An unknown field is refused, never ignored.

    A stored record that gains a field sets `omit_defaults`, so that earlier releases can read what does not use it.
    """


@dataclass_transform(frozen_default=True)
class Document(msgspec.Struct, metaclass=_AlsoDataclass, frozen=True, rename="camel"):
    """A document with camelCase keys. Unknown keys are ignored, because its writer may be newer than its reader."""


class MutableDocument(msgspec.Struct, metaclass=_AlsoDataclass, rename="camel"):
    """A Document that is filled in while its work runs."""


class SecretDocument(Document):
    """A Document with passwords or keys, which must not appear in logs and tracebacks."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


def always_written(*, default: T) -> T:
    """Give a field a default that `omit_defaults` does not omit, because the stored format has its key."""
    return msgspec.field(default_factory=lambda: default)


def without_defaults(value: Any) -> Any:
    """Convert a Job's payload or result to JSON data, without the fields that equal their default.

    An image of the previous release then understands every payload that needs no new feature. msgspec's own
    `omit_defaults` would send an equal value that is not the same object, such as a string from a resource.
    """
    if isinstance(value, Record):
        items = ((field, getattr(value, field.name)) for field in msgspec.structs.fields(value))
        return {field.name: without_defaults(item) for field, item in items if item != field.default}
    if isinstance(value, tuple):
        return [without_defaults(item) for item in value]
    return value
