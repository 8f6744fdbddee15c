"""Decide whether PostgreSQL keeps the value that it is sent. Pure.

Many input functions round or truncate without an error, such as those of `money`, `interval(0)` and `name`. The check
therefore compares the text that it sends with the text that PostgreSQL prints for it. A difference counts as a change
unless this module can show that it is only one of spelling.
"""

from __future__ import annotations

import json
import re
import struct
from collections.abc import Callable, Mapping
from datetime import UTC, time
from decimal import Decimal

from matriarch.move import arrays, intervals
from matriarch.move.column_type import ColumnType
from matriarch.move.conversion import converter_for
from matriarch.move.values import ConversionError

# The input functions of these types either keep the whole value or reject it.
_LOSSLESS = frozenset(
    {
        "uuid",
        "inet",
        "cidr",
        "macaddr",
        "macaddr8",
        "xml",
        "jsonpath",
        "pg_lsn",
        "int4range",
        "int8range",
        "numrange",
        "int4multirange",
        "int8multirange",
        "nummultirange",
        "custom:geometry",
        "int2",
        "int4",
        "int8",
        "bool",
        "bytea",
    }
)
_RANGE_BOUNDS = {"tsrange": "timestamp", "tstzrange": "timestamptz", "daterange": "date"}
_UNORDERED = ("tsvector", "box", "custom:hstore")
_MONEY = re.compile(r"[-+($ ]*(\d*|\d{1,3}(,\d{3})+)(\.\d*)?[) ]*")
_TOKEN = re.compile(r"""([-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?)|([^\s,'"()\[\]{}<>])""", re.ASCII)
_RANGE_PUNCTUATION = re.compile(r'[\[\](){},"]')
_BELOW_MICROSECONDS = re.compile(r"\.\d{6}0*[1-9]")
_ONE_DIGIT_HOUR = re.compile(r"\d:")


def find_changed(kind: ColumnType, printed: Mapping[str, str]) -> set[str]:
    """Return the keys of `printed` whose value PostgreSQL altered."""
    if kind.name in _LOSSLESS or kind.name in ("float4", "float8"):  # The converter has proven that floats fit.
        return set()
    # jsonb keeps strings and numbers exactly. It can only lose a repeated key, and the key's quotes with it.
    if kind.name == "jsonb" and _count_quotes("".join(printed)) == _count_quotes("".join(printed.values())):
        return set()
    return {sent for sent, stored in printed.items() if not is_same_value(kind, sent, stored)}


def is_same_value(kind: ColumnType, sent: str | None, stored: str | None) -> bool:
    if sent == stored:
        return True
    if sent is None or stored is None:
        return False
    try:
        return kind.name in _LOSSLESS or _compare(kind, sent, stored)
    except (ValueError, ArithmeticError, RecursionError, ConversionError):
        return False


def _compare(kind: ColumnType, sent: str, stored: str) -> bool:
    if kind.element is not None:
        pairs = zip(arrays.split_literal(sent), arrays.split_literal(stored), strict=True)
        return all(is_same_value(kind.element, *pair) for pair in pairs)
    if kind.name in _READERS:
        return _READERS[kind.name](sent) == _READERS[kind.name](stored)
    if kind.printed_as_converted:
        return converter_for(kind)(sent) == stored
    if bound := _RANGE_BOUNDS.get(kind.name.replace("multi", "")):
        convert = converter_for(ColumnType(bound))
        bounds = [convert(text) for text in _range_bounds(sent)]  # Raises if a bound does not fit.
        return bound == "date" or bounds == _range_bounds(stored)  # PostgreSQL rewrites [a,b] of dates as [a,b+1).
    if kind.name in ("float4", "float8") and stored in ("NaN", "Infinity", "-Infinity"):
        return True  # An overflow is an error, so the source has the same word.
    if kind.name == "tsvector" and set(sent.replace("'", "").split()) == set(stored.replace("'", "").split()):
        return True  # It is a set, so a repeated word adds nothing.
    sent_tokens = _tokens(sent)
    stored_tokens = _tokens(stored)
    if kind.name in _UNORDERED:
        sent_tokens = sorted(sent_tokens, key=str)
        stored_tokens = sorted(stored_tokens, key=str)
    return all(
        sent_token == stored_token or _is_same_real(sent_token, stored_token)
        for sent_token, stored_token in zip(sent_tokens, stored_tokens, strict=True)
    )


def _range_bounds(text: str) -> list[str]:
    parts = map(str.strip, _RANGE_PUNCTUATION.split(text))
    return [part for part in parts if part.lower() not in ("", "empty", "infinity", "-infinity")]


def _tokens(text: str) -> list[Decimal | str]:
    """Return the numbers and other characters of a value, without spaces, quotes and brackets."""
    return [Decimal(number) if number else character for number, character in _TOKEN.findall(text)]


def _is_same_real(sent: Decimal | str, stored: Decimal | str) -> bool:
    """Whether `sent` is a 32-bit float with all its digits, as in embeddings, and `stored` is its short form."""
    if isinstance(sent, str) or isinstance(stored, str):
        return False
    return struct.unpack("f", struct.pack("f", float(stored))) == (float(sent),)


def _count_quotes(text: str) -> int:
    return text.replace("\\\\", "").replace('\\"', "").count('"')


def _read_json(text: str) -> object:
    def unique_keys(pairs: list[tuple[str, object]]) -> dict[str, object]:
        members = dict(pairs)
        if any(members[key] != value for key, value in pairs):
            raise ValueError("a key has two values")
        return members

    return json.loads(text, parse_float=Decimal, parse_int=Decimal, object_pairs_hook=unique_keys)


def _read_money(text: str) -> Decimal:
    if not _MONEY.fullmatch(text):  # PostgreSQL reads 1,50 as 150.
        raise ValueError("not an amount")
    sign = "-" if "-" in text or "(" in text else ""
    digits = re.sub(r"[^\d.]", "", text)
    return Decimal(sign + digits)


def _read_time_with_zone(text: str) -> time:
    if ":" not in text:  # PostgreSQL reads 1230 as 12:30, but it could be seconds.
        raise ValueError("a bare number")
    if _BELOW_MICROSECONDS.search(text):
        raise ValueError("more digits than Python reads")
    iso_text = text.removesuffix("UTC").replace(" ", "")
    if _ONE_DIGIT_HOUR.match(iso_text):
        iso_text = "0" + iso_text
    value = time.fromisoformat(iso_text)
    return value.replace(tzinfo=value.tzinfo or UTC)


def _read_bits(text: str) -> str:
    if text[:1] in "xX":  # hexadecimal
        return "".join(f"{int(digit, 16):04b}" for digit in text[1:])
    return text.lstrip("bB")


_READERS: dict[str, Callable[[str], object]] = {
    "jsonb": _read_json,
    "money": _read_money,
    "interval": intervals.length_in_seconds,
    "timetz": _read_time_with_zone,
    "bit": _read_bits,
    "varbit": _read_bits,
    "name": str,
    "char": str,
}
