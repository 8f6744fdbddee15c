"""Judge what a change of type did to a value, from its old and its new text. Pure."""

from __future__ import annotations

import contextlib
import csv
import enum
import json
import re
import struct
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import zip_longest

# A long PostgreSQL value is exported as its prefix, this mark, its length, a colon and a hash.
PREFIX_LENGTH = 128
DIGEST_MARK = "\x1f"

# A leading zero or plus sign is part of the value, as in a postal code or a phone number.
_NUMBER = re.compile(r"-?(0|[1-9]\d{0,400})(\.\d{1,400})?([eE][-+]?\d{1,3})?")
_BOOLEANS = {"true": ("1", "t", "y", "yes", "on"), "false": ("0", "f", "n", "no", "off")}
_FACTORS = [Fraction(factor) ** sign for factor in (1, 10, 60, 100, 1000, 1024, 3600, 10**6) for sign in (1, -1)]
_SCALAR_TYPE = re.compile(r"(\w*int|integer|numeric|decimal|real|double|text|character|varchar|uuid|date\w*|time\w*)\b")
_INTEGER_BITS = {"smallint": 15, "integer": 31, "bigint": 63}
_TEXT_TYPES = ("text", "character", "varchar")
_TIME_FORMATS = [
    f"{day} {time}".strip()
    for day in ("%m/%d/%Y", "%d/%m/%Y", "%d.%m.%Y", "%Y/%m/%d", "%b %d, %Y", "%B %d, %Y", "%a, %d %b %Y", "")
    for time in ("", "%H:%M", "%H:%M:%S", "%I:%M %p", "%H:%M:%S GMT")
]
_INTERVAL = re.compile(r"(?:(\d+) days? ?)?(?:(\d+):(\d\d):(\d\d(?:\.\d+)?))?")
_JULIAN_EPOCH = Fraction("2440587.5")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Conversion(enum.IntEnum):
    EQUAL = 0  # the same value in another notation
    MAPPED = 1  # another value; information is lost if different values map to the same one
    NARROWED = 2  # rounded, cut off, or replaced with NULL
    UNRELATED = 3  # lossy, unless the column has repeating categories that each get their own code


_SEVERITY = (Conversion.EQUAL, Conversion.MAPPED, Conversion.UNRELATED, Conversion.NARROWED)


def is_widening(old_type: str, new_type: str) -> bool:
    """Return whether the new type holds every value of the old one."""
    if old_type in _INTEGER_BITS and new_type in _INTEGER_BITS:
        return _INTEGER_BITS[old_type] <= _INTEGER_BITS[new_type]
    old, new = (re.findall(r"\d+", kind) for kind in (old_type, new_type))
    grows = not new or (len(old) == len(new) and all(int(a) <= int(b) for a, b in zip(old, new, strict=True)))
    return new_type == "text" or (grows and re.sub(r"\(.*\)", "", old_type) == re.sub(r"\(.*\)", "", new_type))


def judge(old: str | None, new: str | None, old_type: str = "", new_type: str = "") -> Conversion:
    if old is None or new is None:
        is_blank = not old or old.strip() in ("", "null") or (old_type, old) == ("boolean", "false")
        return Conversion.EQUAL if is_blank else Conversion.NARROWED
    if cut := re.search(rf"{DIGEST_MARK}(\d+):", old):
        kept = re.search(rf"{DIGEST_MARK}(\d+):", new)
        shorter = (int(kept[1]) if kept else len(new)) < int(cut[1])
        decoded = new_type in ("jsonb", "bytea") or old_type == "bytea"
        return Conversion.NARROWED if shorter and not decoded else Conversion.MAPPED
    if old_type.endswith("[]") and new_type.endswith("[]"):
        pairs = zip_longest(_elements(old), _elements(new))
        return max((judge(*pair, old_type[:-2], new_type[:-2]) for pair in pairs), key=_SEVERITY.index)
    old = _plain(old, old_type)
    new = _plain(new, new_type)
    if old == new or old.lower() in _BOOLEANS.get(new, ()) or new in _BOOLEANS.get(old, ()):
        return Conversion.EQUAL
    if old.lower() == new:
        return Conversion.MAPPED if new_type.startswith(_TEXT_TYPES) else Conversion.EQUAL
    if new_type == "uuid" and re.fullmatch(r"\d{1,38}", old) and new.replace("-", "") == f"{int(old):032x}":
        return Conversion.EQUAL
    if (old_type[:3], new_type[:3]) == ("bit", "bit") or (old_type, new_type) == ("inet", "cidr"):
        return Conversion.MAPPED if new.startswith(old) else Conversion.NARROWED
    if old.startswith(("{", "[")) or old[:1] == new[:1] == "(":  # an array, a JSON document or a composite value
        parts = [re.findall(r"\w+", text) for text in (old, new)]
        return Conversion.NARROWED if len(parts[1]) < len(parts[0]) and new_type != "bytea" else Conversion.MAPPED
    return _judge_scalars(old, new, old_type, new_type)


def _elements(array: str) -> list[str | None]:
    (items,) = csv.reader([re.sub(r"[{}\r\n]", "", array)], escapechar="\\")
    return [None if item == "NULL" else item for item in items] or [None]


def _judge_scalars(old: str, new: str, old_type: str, new_type: str) -> Conversion:
    if _NUMBER.fullmatch(old) and new in _BOOLEANS:
        return Conversion.NARROWED if Decimal(old) not in (0, 1) else Conversion.MAPPED
    if old_type.startswith("interval") and new_type.startswith("interval"):
        return Conversion.NARROWED
    if _NUMBER.fullmatch(old) and _NUMBER.fullmatch(new):
        return _judge_numbers(old, new, old_type, new_type)
    if (new_times := _times(new)) and (old_times := _times(old)):
        shift = min(abs(one - other) for one in old_times for other in new_times)
        zones = [" with time zone" in kind for kind in (old_type, new_type)]
        if not shift:
            return Conversion.EQUAL
        is_offset = shift <= timedelta(hours=14) and not shift % timedelta(minutes=15)
        if zones[0] != zones[1] and new_type != "date" and is_offset:
            return Conversion.MAPPED
        return Conversion.NARROWED if shift < timedelta(days=1) else Conversion.UNRELATED
    if old_type[:4] == new_type[:4] == "time" and not new.startswith(old):
        return Conversion.NARROWED
    if new in old and (old_type, new_type) != ("bytea", "text"):
        return Conversion.NARROWED
    is_contained = re.sub(r"[\W_]", "", old.lower()) in re.sub(r"[\W_]", "", new.lower())
    is_scalar = _SCALAR_TYPE.match(new_type) and not new_type.endswith("[]") and old_type != "boolean"
    if old_type == "bytea" and new_type.startswith(_TEXT_TYPES):
        return Conversion.MAPPED
    if old_type == "bytea" and new_type == "uuid":
        is_contained = old[2:] == new.replace("-", "")
    if new_type == "boolean" and old_type.startswith(("date", "time")):
        return Conversion.NARROWED
    return Conversion.UNRELATED if is_scalar and not is_contained else Conversion.MAPPED


def _plain(text: str, kind: str) -> str:
    """Remove the notation of the type."""
    text = text.strip()
    if kind == "inet":
        return text.removesuffix("/128" if ":" in text else "/32")
    if kind.startswith("interval") and (match := _INTERVAL.fullmatch(text)):
        return str(
            sum(Decimal(part) * unit for part, unit in zip(match.groups("0"), (86400, 3600, 60, 1), strict=True))
        )
    if kind == "money":
        return text.replace("$", "").replace(",", "")
    if kind.endswith("[]") and re.fullmatch(r'\{([^,"]*|"[^"]*")\}', text):
        return text[1:-1].strip('"')
    if text.startswith(("{", "[", '"')):
        with contextlib.suppress(ValueError, ArithmeticError, RecursionError):
            value = json.loads(text, parse_float=_json_number)
            return value if isinstance(value, str) else json.dumps(value, sort_keys=True, ensure_ascii=False)
    return text


def _json_number(text: str) -> int | str:
    number = Decimal(text)
    return int(number) if number.adjusted() < 400 and number == number.to_integral() else str(number)


def _judge_numbers(old_text: str, new_text: str, old_type: str, new_type: str) -> Conversion:
    old = Fraction(old_text)
    new = Fraction(new_text)
    if old == new:
        return Conversion.EQUAL
    with contextlib.suppress(OverflowError):
        if old_type == "real" and struct.unpack("f", struct.pack("f", float(old)))[0] == float(new):
            return Conversion.EQUAL  # A double shows more digits of the same single-precision number.
        if old_type == "double precision" and old.denominator > 1 and Fraction(f"{float(old):.15g}") == new:
            return Conversion.EQUAL  # Further digits are binary noise, as in 0.1 + 0.2.
    if any(old * factor == new for factor in _FACTORS):  # another unit
        return Conversion.MAPPED
    if new_type in _INTEGER_BITS and abs(old) >= 2 ** _INTEGER_BITS[new_type] > abs(new):  # clamped or wrapped
        return Conversion.NARROWED
    last_digit = Fraction(10) ** min(int(Decimal(new_text).normalize().as_tuple().exponent), 0)
    rounded = any(abs(old * factor - new) < last_digit for factor in _FACTORS)
    return Conversion.NARROWED if rounded or abs(old - new) < abs(old) / 10**6 else Conversion.MAPPED


def _times(text: str) -> list[timedelta]:
    """Return the instants that the text can mean. A number can be epoch seconds, milliseconds or microseconds."""
    times = []
    if _NUMBER.fullmatch(text):
        for factor in (10**6, 1000, 1):
            with contextlib.suppress(OverflowError):
                times.append(timedelta(microseconds=round(Fraction(text) * factor)))
        if 2 * 10**6 < (day := Fraction(text)) < 3 * 10**6:  # a Julian day
            times.append(timedelta(milliseconds=round((day - _JULIAN_EPOCH) * 86_400_000)))
    with contextlib.suppress(ValueError):
        parsed = datetime.fromisoformat(text)
        times.append(parsed.replace(tzinfo=parsed.tzinfo or UTC) - _EPOCH)
    if not times and re.search(r"\d[/.:,] ?\d", text):
        for pattern in _TIME_FORMATS:
            if all(pattern.count(sign) == text.count(sign) for sign in "/.:, "):  # A failed attempt is slow.
                with contextlib.suppress(ValueError):
                    times.append(datetime.strptime(text, pattern).replace(tzinfo=UTC) - _EPOCH)
    return times
