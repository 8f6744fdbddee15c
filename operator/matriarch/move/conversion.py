"""Convert one SQLite value to the text of a PostgreSQL type. Pure.

SQLite types values, not columns, so every value is examined by itself. A converter returns exactly the text that
PostgreSQL prints for the stored value, which lets the move compare checksums. The exceptions are the types for which
`ColumnType.parsed_by_server` is true. Converters never receive NULL, and raise `ConversionError` rather than alter a
value.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal

from matriarch.move import datetimes
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, InvalidText, Value, wrong_type

Converter = Callable[[Value], str]

INTEGER_BITS = {"int2": 16, "int4": 32, "int8": 64}
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,30}")
_NUMBER = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]{1,3})?")
_STRING_TYPES = ("text", "varchar", "bpchar")
_VARHDRSZ = 4  # PostgreSQL adds this to the type modifier of strings and numerics.


@dataclass(frozen=True, slots=True)
class ColumnType:
    """The type of a target column. For a domain, `name` and `modifier` describe its base type."""

    name: str  # pg_type.typname of a built-in type, "enum" or "other"
    modifier: int = -1  # pg_attribute.atttypmod
    sql: str = ""  # the declared type, as written in a cast
    labels: frozenset[str] = frozenset()  # of an enum
    domain: bool = False

    @property
    def parsed_by_server(self) -> bool:
        """Whether PostgreSQL may print a converted value differently."""
        exact = (*INTEGER_BITS, *_STRING_TYPES, *datetimes.TYPES, "bool", "bytea", "numeric", "enum")
        return self.domain or self.name not in exact

    @property
    def validated_by_server(self) -> bool:
        """Whether PostgreSQL may still reject a converted value."""
        return self.parsed_by_server and (self.domain or self.name not in ("float4", "float8"))

    @property
    def is_small(self) -> bool:
        """Whether a valid value takes only a few bytes."""
        return self.name in (*INTEGER_BITS, *datetimes.TYPES, "bool", "float4", "float8")


def converter_for(target: ColumnType) -> Converter:
    name, modifier = target.name, target.modifier
    if name in INTEGER_BITS:
        return _integer_converter(INTEGER_BITS[name])
    if name in datetimes.TYPES:
        return datetimes.converter_for(name, digits=6 if modifier < 0 else modifier)
    if name in _STRING_TYPES and modifier >= 0:
        return _string_converter(modifier - _VARHDRSZ, padded=name == "bpchar")
    if name == "numeric":
        return _numeric_converter(modifier)
    if name == "enum":
        return _enum_converter(target.labels)
    plain = {"bool": _to_boolean, "bytea": _to_bytea, "float4": _to_real, "float8": _to_double, "jsonb": _to_jsonb}
    return plain.get(name, _to_text)


def _to_text(value: Value) -> str:
    if type(value) is str:
        if "\0" in value:
            raise ConversionError(Problem.NUL_CHARACTER, "the text contains NUL, which PostgreSQL cannot store")
        return value
    if isinstance(value, InvalidText):
        raise ConversionError(Problem.INVALID_UTF8, "the text is not valid UTF-8")
    if isinstance(value, bytes):
        raise wrong_type(value, "text")
    return repr(value)  # A column with numeric affinity turns text such as the JSON document `12` into a number.


def _string_converter(length: int, *, padded: bool) -> Converter:
    def convert(value: Value) -> str:
        text = _to_text(value)
        if len(text) > length:
            raise ConversionError(Problem.TOO_LONG, f"the text is longer than {length} characters")
        return text.ljust(length) if padded else text

    return convert


def _enum_converter(labels: frozenset[str]) -> Converter:
    def convert(value: Value) -> str:
        text = _to_text(value)
        if text not in labels:
            raise ConversionError(Problem.NOT_IN_ENUM, "the value is not a label of the enum")
        return text

    return convert


def _to_jsonb(value: Value) -> str:
    text = _to_text(value)
    if "\\u0000" in text and "\\u0000" in text.replace("\\\\", ""):
        raise ConversionError(Problem.NUL_CHARACTER, "the JSON contains \\u0000, which jsonb cannot store")
    return text


def _to_boolean(value: Value) -> str:
    if value == 1:
        return "t"
    if value == 0:
        return "f"
    raise ConversionError(Problem.WRONG_TYPE, "a boolean must be the number 0 or 1")


def _to_bytea(value: Value) -> str:
    if isinstance(value, bytes):
        return "\\x" + value.hex()
    if isinstance(value, str):
        return "\\x" + value.encode().hex()
    raise wrong_type(value, "bytes")


def _integer_converter(bits: int) -> Converter:
    lowest, highest = -(1 << bits - 1), (1 << bits - 1) - 1

    def convert(value: Value) -> str:
        number = value if type(value) is int else _whole_number(value)
        if lowest <= number <= highest:
            return f"{number}"
        raise ConversionError(Problem.OUT_OF_RANGE, f"the number does not fit in {bits} bits")

    return convert


def _whole_number(value: Value) -> int:
    if isinstance(value, float):
        if not value.is_integer():
            raise ConversionError(Problem.LOST_PRECISION, "the number is not an integer")
        return int(value)
    if isinstance(value, str) and _INTEGER.fullmatch(value):
        return int(value)
    raise wrong_type(value, "an integer")


def _decimal(value: Value) -> Decimal:
    """Return the number that `value` stands for. A double stands for its shortest decimal form."""
    if isinstance(value, bytes) or (isinstance(value, str) and not _NUMBER.fullmatch(value)):
        raise wrong_type(value, "a number")
    return Decimal(str(value))


def _numeric_converter(modifier: int) -> Converter:
    precision = (modifier - _VARHDRSZ) >> 16
    scale = (((modifier - _VARHDRSZ) & 0x7FF) ^ 0x400) - 0x400  # 11 bits with a sign

    def convert(value: Value) -> str:
        number = _decimal(value)
        if not number.is_finite():
            raise ConversionError(Problem.OUT_OF_RANGE, "the number is infinite")
        if not number:
            number = Decimal(0)  # PostgreSQL has no negative zero.
        if modifier < 0:
            return f"{number:f}"
        if number and number.adjusted() >= precision - scale:
            raise ConversionError(Problem.OUT_OF_RANGE, f"the number does not fit in numeric({precision},{scale})")
        text = f"{number:.{max(scale, 0)}f}"
        if Decimal(text) != number or (scale < 0 and int(number) % 10**-scale):
            raise ConversionError(Problem.LOST_PRECISION, f"numeric({precision},{scale}) would round the number")
        return text

    return convert


def _to_double(value: Value) -> str:
    if isinstance(value, float):
        return repr(value)
    exact = _decimal(value)
    number = float(exact)
    if exact not in (Decimal(number), Decimal(repr(number))):
        raise ConversionError(Problem.LOST_PRECISION, "a double would round the number")
    return repr(number)


def _to_real(value: Value) -> str:
    number = float(_to_double(value))
    try:
        (single,) = struct.unpack("<f", struct.pack("<f", number))
    except OverflowError:
        raise ConversionError(Problem.OUT_OF_RANGE, "the number does not fit in a real") from None
    if math.isinf(number) or single == number:
        return repr(number)
    # PostgreSQL prints the shortest digits that identify the real, so 0.1 survives although it is not exact.
    candidates = (float(f"{single:.{digits}g}") for digits in range(1, 10))
    if number != next(each for each in candidates if math.isclose(each, single, rel_tol=2**-24)):
        raise ConversionError(Problem.LOST_PRECISION, "a real would round the number")
    return repr(number)
