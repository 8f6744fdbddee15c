"""Building blocks of the resource models: the pydantic base class, validation rules and list types.

`crdgen` turns the models into CustomResourceDefinitions, and the controller parses API objects with them. Parsing
ignores unknown fields, so that an operator that was rolled back still works with newer CRDs. The API server detects
misspelt fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, GetJsonSchemaHandler, WithJsonSchema
from pydantic.alias_generators import to_camel
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema

from matriarch.common.units import QUANTITY

GROUP = "matriarch.dev"
VERSION = "v1alpha1"
API_VERSION = f"{GROUP}/{VERSION}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """A validation that a schema cannot express, in CEL for the API server and in Python for the controller.

    The controller repeats the check because the API server accepts an invalid stored value as long as it is unchanged.
    `message` states what is wrong, why, and what to do. `message_cel` builds the same text when it must include a
    value. A rule that reads `oldSelf` has no Python version, because only the API server knows the old object.
    """

    cel: str
    message: str
    message_cel: str | None = None
    broken: Callable[[Any], str | bool | None] | None = None
    """The Python check. A true result means a violation; a string result replaces the message."""
    field: str | None = None
    """Path of the field to blame, relative to the model, such as `.sync.number`."""

    def as_schema(self) -> dict[str, str]:
        """Return the entry for `x-kubernetes-validations`."""
        entry = {"rule": self.cel, "message": self.message}
        if self.message_cel:
            entry["messageExpression"] = self.message_cel
        if self.field:
            entry["fieldPath"] = self.field
        return entry


class Model(BaseModel):
    """An immutable part of a resource. Fields are camelCase in JSON and snake_case in Python."""

    model_config = ConfigDict(
        alias_generator=to_camel,
        populate_by_name=True,
        extra="ignore",
        frozen=True,
        defer_build=True,  # Most models are parsed only as part of a resource, and need no validator of their own.
    )
    rules: ClassVar[tuple[Rule, ...]] = ()

    @classmethod
    def __get_pydantic_json_schema__(cls, schema: CoreSchema, handler: GetJsonSchemaHandler) -> JsonSchemaValue:
        json_schema = handler(schema)
        if cls.rules:
            handler.resolve_ref_schema(json_schema)["x-kubernetes-validations"] = [
                rule.as_schema() for rule in cls.rules
            ]
        return json_schema


@dataclass(frozen=True, slots=True)
class Column:
    """One column of `kubectl get`; `priority` 1 shows it only with `-o wide`."""

    name: str
    path: str
    type: str = "string"
    priority: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """The names and printer columns of a resource."""

    kind: str
    plural: str
    short: str
    columns: tuple[Column, ...]
    scale: bool = False
    longest_name: int = 63
    """Maximum name length. The names of other objects are derived from the name."""
    selectable: tuple[str, ...] = ()
    """Paths that field selectors can use (Kubernetes 1.31 and later)."""


class Metadata(Model):
    """The parts of the object's metadata that the controller reads."""

    name: str
    namespace: str = ""
    uid: str = ""
    generation: int = 0
    resource_version: str = ""
    creation_timestamp: str = ""
    deletion_timestamp: str | None = None
    labels: dict[str, str] = Field(default_factory=dict)
    annotations: dict[str, str] = Field(default_factory=dict)


class Resource(Model):
    """A top-level object. Subclasses define `about`, `spec` and `status`."""

    about: ClassVar[Kind]
    api_version: str = API_VERSION
    kind: str = ""
    metadata: Metadata

    @property
    def reference(self) -> dict[str, Any]:
        """A manifest with only the fields that identify this object."""
        metadata = {"name": self.metadata.name, "namespace": self.metadata.namespace, "uid": self.metadata.uid}
        return {"apiVersion": self.api_version, "kind": self.about.kind, "metadata": metadata}


def refusals(part: Model, path: str = "") -> list[str]:
    """Run the Python checks of `part` and its children. Return violations as `field: message`, outermost first."""
    problems = []
    for rule in part.rules:
        verdict = rule.broken(part) if rule.broken else None
        if verdict:
            where = f"{path}{rule.field or ''}".lstrip(".")
            problems.append(f"{where}: {verdict if isinstance(verdict, str) else rule.message}")
    for name, child in _children(part):
        problems.extend(refusals(child, f"{path}.{name}" if path else name))
    return problems


def _children(part: Model) -> Iterator[tuple[str, Model]]:
    for name, info in type(part).model_fields.items():
        value = getattr(part, name)
        alias = info.alias or name
        if isinstance(value, Model):
            yield alias, value
        elif isinstance(value, list):
            yield from ((f"{alias}[{i}]", item) for i, item in enumerate(value) if isinstance(item, Model))


@dataclass(frozen=True, slots=True)
class Expected:
    """Annotates a string with a pattern. The API server then reports `message` instead of the regular expression."""

    message: str

    def __get_pydantic_json_schema__(self, schema: CoreSchema, handler: GetJsonSchemaHandler) -> JsonSchemaValue:
        json_schema = handler(schema)
        rule = Rule(cel=f"self.matches(r'{json_schema.pop('pattern')}')", message=self.message)
        return {**json_schema, "x-kubernetes-validations": [rule.as_schema()]}


def at_least(field: str, minimum: str) -> str:
    """Return CEL for the minimum of an optional `Quantity`. The field's own rule reports a malformed value."""
    value = f"self.{field}"
    comparison = f"quantity({value}).compareTo(quantity('{minimum}')) >= 0"
    return f"!has({value}) || !{value}.matches(r'{QUANTITY}') || {comparison}"


def list_map(*keys: str) -> dict[str, Any]:
    """Return `json_schema_extra` for a list that server-side apply merges item by item, by `keys`."""
    return {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": list(keys)}


LIST_SET: dict[str, Any] = {"x-kubernetes-list-type": "set"}
LIST_ATOMIC: dict[str, Any] = {"x-kubernetes-list-type": "atomic"}

Time = Annotated[str, WithJsonSchema({"type": "string", "format": "date-time"})]
"""RFC 3339, UTC."""

Int64 = Annotated[int, WithJsonSchema({"type": "integer", "format": "int64"})]

ObjectName = Annotated[str, Field(min_length=1, max_length=253, pattern=r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")]
"""Name of an object in the same namespace."""

ClusterName = Annotated[str, Field(min_length=1, max_length=40, pattern=r"^[a-z]([-a-z0-9]*[a-z0-9])?$")]

InstanceName = Annotated[str, Field(min_length=3, max_length=42, pattern=r"^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$")]

SecretKey = Annotated[str, Field(min_length=1, max_length=253, pattern=r"^[-._a-zA-Z0-9]+$")]

Quantity = Annotated[
    str,
    Field(min_length=1, max_length=32, pattern=QUANTITY),
    Expected("must be a size such as 10Gi or 500Mi, without a space or a final B"),
]
"""A Kubernetes quantity in its original spelling."""


def int_or_string(max_length: int, pattern: str | None = None) -> Any:
    """Return annotations for a field that accepts both `2` and `"2"` and parses to a string."""
    schema: dict[str, Any] = {"x-kubernetes-int-or-string": True, "maxLength": max_length}
    if pattern:
        schema["pattern"] = pattern
    return (BeforeValidator(_text), WithJsonSchema(schema))


def resource_amount(**constraints: object) -> Any:
    """Return annotations for a request or a limit: an integer, or a string that meets the schema's `constraints`.

    A rule cannot explain `cpu: 0.5`, because the API server runs none after a type error. The explanation is therefore
    an alternative "supported value", which the server prints. It exceeds maxLength, so it is never accepted.
    """
    explanation = {"enum": ["a quantity such as 500m, 2 or 4Gi; quote a fraction, as in '0.5'"]}
    alternatives = [explanation, {"multipleOf": 1, **constraints}]
    schema = {"x-kubernetes-int-or-string": True, "maxLength": 32, "allOf": [{"anyOf": alternatives}]}
    return (BeforeValidator(_text), WithJsonSchema(schema))


def scalar(max_length: int) -> Any:
    """Return annotations for a field that accepts a string, a number or a boolean, and parses to a string.

    A structural schema has no unions, so the field has no type. Its bounds are ones that no list and no map can meet.
    As in `resource_amount`, an alternative makes the API server print an explanation.
    """
    no_collections = {"minItems": 1, "maxItems": 0, "minProperties": 1, "maxProperties": 0}
    explanation = {"enum": ["one value; write a list as a string, such as 'auto_explain,pgaudit'"]}
    schema = {
        "x-kubernetes-preserve-unknown-fields": True,
        "maxLength": max_length,
        "allOf": [{"anyOf": [explanation, no_collections]}],
    }
    return (BeforeValidator(_text), WithJsonSchema(schema))


def _text(value: object) -> object:
    if isinstance(value, bool):
        return "on" if value else "off"
    return str(value) if isinstance(value, int | float) else value
