"""Derive an index's mappings from the column types, and find fields that cannot hold their column's values. Pure.

Left alone, the engine takes a field's type from its first value. The derived mappings fill only the gaps that the
user's mappings and index templates leave, and support the same queries as dynamic mappings, such as `title.keyword`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

Json: TypeAlias = dict[str, Any]

_TEMPLATE_PREFIX = "matriarch:"
_KEYWORD = {"fields": {"keyword": {"type": "keyword", "ignore_above": 256}}}
_LENIENT = {"ignore_malformed": True}  # The engine has no NaN, infinity or BC. The rest of such a row is indexed.
_AUTOMATIC_TYPES = ("text", "long", "float", "double", "date", "boolean", "object")  # Any other is the user's choice.


@dataclass(frozen=True, slots=True)
class FieldType:
    mapping: Json
    detected_as: tuple[str, ...] = ()  # what dynamic mapping can make of a value, where that needs a correction
    also_fits: tuple[str, ...] = ()  # other types that lose nothing


_NUMBERS = ("long", "double", "string")
_TEXT = FieldType({"type": "text", **_KEYWORD}, ("date",))
_DECIMAL = FieldType({"type": "double", **_LENIENT, **_KEYWORD}, _NUMBERS)  # The keyword has all digits.
_DATE = FieldType({"type": "date", **_LENIENT}, ("date", "string"))
_BIGINT = FieldType({"type": "long"})
_TYPES = {
    "bool": FieldType({"type": "boolean"}),
    "int2": FieldType({"type": "long"}, also_fits=("float", "double")),
    "int4": FieldType({"type": "long"}, also_fits=("double",)),
    "int8": _BIGINT,
    "float4": FieldType({"type": "float", **_LENIENT}, _NUMBERS, ("double",)),
    "float8": FieldType({"type": "double", **_LENIENT}, _NUMBERS),
    "date": _DATE,
    "timestamp": _DATE,
    "timestamptz": _DATE,
}
_INSIDE_JSON = {"long": _DECIMAL.mapping, "double": _DECIMAL.mapping, "date": _DATE.mapping | _KEYWORD}

Fields: TypeAlias = Mapping[str, FieldType | None]  # by column; None for JSON, whose structure is unknown


def field_type(type_name: str, modifier: int) -> FieldType | None:
    """Return the field for a PostgreSQL base type and its `atttypmod`."""
    if type_name in ("json", "jsonb"):
        return None
    if type_name != "numeric":
        return _TYPES.get(type_name, _TEXT)
    if modifier < 0:
        return _DECIMAL
    precision, scale = divmod(modifier - 4, 1 << 16)
    if scale == 0 and precision == 19:  # the usual type of 64-bit IDs from other databases
        return _BIGINT
    fits = ("float",) * (precision <= 6) + ("double",) * (precision <= 15) + ("long",) * (scale == 0)
    mapping = {"type": "long", **_LENIENT} if scale == 0 and precision < 19 else _DECIMAL.mapping
    return FieldType(mapping, _NUMBERS, fits)


def mapped_types(mappings: Json) -> dict[str, str]:
    """Return the type of every field by its dotted path."""
    types = {}
    properties = mappings.get("properties")
    if isinstance(properties, dict):
        for name, field in properties.items():
            if isinstance(field, dict):  # The spec's mappings are not validated once the index exists.
                types[name] = field.get("type", "object")
                types |= {f"{name}.{path}": kind for path, kind in mapped_types(field).items()}
    return types


def missing_mappings(fields: Fields, mappings: Json, *, on_first_value: bool) -> Json:
    """Return what to add to an index that has `mappings`.

    With `on_first_value`, or if the user has rules for dynamic mapping, the columns get dynamic templates that come
    after the user's. The engine then decides which one applies.
    """
    if str(mappings.get("dynamic", True)).lower() != "true" or mappings.get("enabled") is False:
        return {}
    templates = [t for t in mappings.get("dynamic_templates", ()) if not next(iter(t)).startswith(_TEMPLATE_PREFIX)]
    on_first_value = on_first_value or bool(templates or mappings.get("numeric_detection"))
    mapped = mapped_types(mappings)
    properties = {}
    for column, field in fields.items():
        if field is None:
            templates += _templates(column, r"(\..*)?", _INSIDE_JSON)
        elif column in mapped or _has_detection_rule(field, mappings):
            continue
        elif on_first_value:
            templates += _templates(column, "", dict.fromkeys(field.detected_as, field.mapping))
        else:
            properties[column] = field.mapping
    return {"dynamic_templates": templates, "properties": properties}


def _has_detection_rule(field: FieldType, mappings: Json) -> bool:
    """Return whether the user has asked the engine to find dates or numbers in text."""
    rules = ("dynamic_date_formats", "date_detection", "numeric_detection")
    return field == _TEXT and any(mappings.get(rule) for rule in rules)


def _templates(column: str, suffix: str, by_detected_type: Mapping[str, Json]) -> Iterator[Json]:
    for detected, mapping in by_detected_type.items():
        match = {"match_pattern": "regex", "path_match": re.escape(column) + suffix, "match_mapping_type": detected}
        yield {f"{_TEMPLATE_PREFIX}{column}:{detected}": {**match, "mapping": mapping}}


def lossy_fields(fields: Fields, mappings: Json, spec: Json, predefined: Collection[str]) -> dict[str, str]:
    """Describe each field that rounds or rejects values of its column, unless the user chose its type."""
    declared = mapped_types(spec)
    lossy = {}
    json_prefixes = tuple(f"{column}." for column, field in fields.items() if field is None)
    for path, kind in mapped_types(mappings).items():
        if kind not in _AUTOMATIC_TYPES or declared.get(path) == kind or path in predefined:
            continue
        if field := fields.get(path):
            if kind not in (field.mapping["type"], *field.also_fits) and not _has_detection_rule(field, mappings):
                lossy[path] = f"{path} is {kind} instead of {field.mapping['type']}"
        elif kind in ("long", "float"):
            for prefix in filter(f"{path}.".startswith, json_prefixes):  # Keys are row content, and are not shown.
                lossy[path] = f"numbers in {prefix[:-1]} are {kind} instead of double"
    return lossy
