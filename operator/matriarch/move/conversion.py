"""Convert one SQLite value to the text of a PostgreSQL type. Pure.

SQLite types values, not columns, so every value is examined by itself. A converter returns exactly the text that
PostgreSQL prints for the stored value, which lets the move compare checksums. The exceptions are the types for which
`ColumnType.parsed_by_server` is true, which `stored_values` compares. Converters never receive NULL. They raise
`ConversionError` rather than alter a value, unless the column's rules allow rounding.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable
from decimal import MAX_PREC, ROUND_HALF_UP, Context, Decimal
from functools import partial

import apsw

from matriarch.move import arrays, datetimes, intervals
from matriarch.move.column_type import DATETIME_TYPES, INTEGER_BITS, STRING_TYPES, VARHDRSZ, ColumnType
from matriarch.move.date_survey import has_offset
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, Value, to_decimal, to_text, wrong_type

Converter = Callable[[Value], str]

_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,30}")
_ROUNDING = Context(prec=MAX_PREC, rounding=ROUND_HALF_UP)  # as PostgreSQL rounds a numeric
_ZONED_TYPES = ("timestamptz", "timetz", "tstzrange", "tstzmultirange")
_TRUE = (1, "1", "t", "true", "y", "yes", "on")
_FALSE = (0, "0", "f", "false", "n", "no", "off")
_BOOLEANS: dict[object, str] = dict.fromkeys(_TRUE, "t") | dict.fromkeys(_FALSE, "f")


def converter_for(target: ColumnType) -> Converter:
    convert = _type_converter(target)
    zone = target.rules.zone
    if zone and zone.key != "UTC" and target.name != "timestamptz" and (target.element or target).name in _ZONED_TYPES:
        return lambda value: _require_offsets(convert(value))
    return convert


def _require_offsets(text: str) -> str:
    """PostgreSQL parses these literals itself, and would read a time without an offset as UTC."""
    if any(re.search(r"\d", part) and not has_offset(part) for part in text.split(",")):
        raise ConversionError(Problem.INVALID_VALUE, "--time-zone does not apply to this literal; add the offset to it")
    return text


def _type_converter(target: ColumnType) -> Converter:
    name = target.name
    modifier = target.modifier
    rounding = target.rules.rounding
    if name in INTEGER_BITS:
        return _integer_converter(INTEGER_BITS[name], rounding=rounding)
    if name in DATETIME_TYPES:
        return datetimes.converter_for(target)
    if name in STRING_TYPES and modifier >= 0:
        return _string_converter(modifier - VARHDRSZ, padded=name == "bpchar")
    if name == "numeric":
        return _numeric_converter(modifier, rounding=rounding)
    if name in ("float4", "float8"):
        return partial(_to_real if name == "float4" else _to_double, rounding=rounding)
    if name == "enum":
        return _enum_converter(target.labels)
    if name == "interval":
        return partial(intervals.to_interval, target.rules)
    if target.element is not None:
        return partial(arrays.to_array, target.element, converter_for(target.element))
    plain = {
        "bool": _to_boolean,
        "bytea": _to_bytea,
        "json": _to_json,
        "jsonb": _to_jsonb,
        "money": _to_money,
        "uuid": _to_uuid,
    }
    return plain.get(name, to_text)


def _to_uuid(value: Value) -> str:
    return value.hex() if isinstance(value, bytes) and len(value) == 16 else to_text(value)


def _to_money(value: Value) -> str:
    return f"{to_decimal(value):f}" if isinstance(value, float) else to_text(value)


def _string_converter(length: int, *, padded: bool) -> Converter:
    def convert(value: Value) -> str:
        text = to_text(value)
        if len(text) > length:
            raise ConversionError(Problem.TOO_LONG, f"the text is longer than {length} characters")
        return text.ljust(length) if padded else text

    return convert


def _enum_converter(labels: frozenset[str]) -> Converter:
    def convert(value: Value) -> str:
        text = to_text(value)
        if text not in labels:
            raise ConversionError(Problem.NOT_IN_ENUM, "the value is not a label of the enum")
        return text

    return convert


def _to_json(value: Value) -> str:
    if type(value) is bytes and apsw.jsonb_detect(value):  # Read as text, the binary form of 123 would be 3123.
        raise ConversionError(Problem.WRONG_TYPE, "the blob is SQLite's binary JSONB; convert it with json() first")
    return to_text(value)


def _to_jsonb(value: Value) -> str:
    text = _to_json(value)
    if "\\u0000" in text and "\\u0000" in text.replace("\\\\", ""):
        raise ConversionError(Problem.NUL_CHARACTER, "the JSON contains \\u0000, which jsonb cannot store")
    return text


def _to_boolean(value: Value) -> str:
    if text := _BOOLEANS.get(value.lower() if type(value) is str else value):
        return text
    raise ConversionError(Problem.WRONG_TYPE, "a boolean must be 0, 1, or a word such as 't' or 'false'")


def _to_bytea(value: Value) -> str:
    if isinstance(value, bytes):
        return "\\x" + value.hex()
    if isinstance(value, str):
        return "\\x" + value.encode().hex()
    raise wrong_type(value, "bytes")


def _integer_converter(bits: int, *, rounding: bool) -> Converter:
    lowest = -(1 << bits - 1)
    highest = (1 << bits - 1) - 1

    def convert(value: Value) -> str:
        number = value if type(value) is int else _whole_number(value, rounding=rounding)
        if lowest <= number <= highest:
            return f"{number}"
        raise ConversionError(Problem.OUT_OF_RANGE, f"the number does not fit in {bits} bits")

    return convert


def _whole_number(value: Value, *, rounding: bool) -> int:
    if isinstance(value, float):
        if math.isinf(value):
            raise ConversionError(Problem.OUT_OF_RANGE, "the number is infinite")
        if not (rounding or value.is_integer()):
            raise ConversionError(Problem.LOST_PRECISION, "the number is not an integer")
        return int(_ROUNDING.to_integral_value(Decimal(value)))
    if isinstance(value, str) and _INTEGER.fullmatch(value):
        return int(value)
    raise wrong_type(value, "an integer")


def _numeric_converter(modifier: int, *, rounding: bool) -> Converter:
    precision = (modifier - VARHDRSZ) >> 16
    scale = (((modifier - VARHDRSZ) & 0x7FF) ^ 0x400) - 0x400  # 11 bits with a sign

    def convert(value: Value) -> str:
        number = to_decimal(value)
        if not number.is_finite():
            raise ConversionError(Problem.OUT_OF_RANGE, "the number is infinite")
        if rounding and modifier >= 0:
            number = _ROUNDING.quantize(number, Decimal(1).scaleb(-scale))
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


def _to_double(value: Value, *, rounding: bool) -> str:
    if isinstance(value, float):
        return repr(value)
    exact = to_decimal(value)
    number = float(exact)
    if math.isinf(number):
        raise ConversionError(Problem.OUT_OF_RANGE, "the number does not fit in a double")
    if not rounding and exact not in (Decimal(number), Decimal(repr(number))):
        raise ConversionError(Problem.LOST_PRECISION, "a double would round the number")
    return repr(number)


def _to_real(value: Value, *, rounding: bool) -> str:
    number = float(_to_double(value, rounding=rounding))
    try:
        (single,) = struct.unpack("<f", struct.pack("<f", number))
    except OverflowError:
        raise ConversionError(Problem.OUT_OF_RANGE, "the number does not fit in a real") from None
    if rounding or single == number:
        return repr(single)
    # PostgreSQL prints the shortest digits that identify the real, so 0.1 survives although it is not exact.
    candidates = (float(f"{single:.{digits}g}") for digits in range(1, 10))
    if number != next(candidate for candidate in candidates if math.isclose(candidate, single, rel_tol=2**-24)):
        raise ConversionError(Problem.LOST_PRECISION, "a real would round the number")
    return repr(number)
