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
_LENGTH_IN_DIGEST = re.compile(rf"{DIGEST_MARK}(\d+):")

# A leading zero or plus sign is part of the value, as in a postal code or a phone number.
_NUMBER = re.compile(r"-?(0|[1-9]\d{0,400})(\.\d{1,400})?([eE][-+]?\d{1,3})?")
_BOOLEANS = {"true": ("1", "t", "y", "yes", "on"), "false": ("0", "f", "n", "no", "off")}
# The ratios between common units, in both directions: cents, minutes, kibibytes and so on.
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
_JULIAN_DAYS = (2_000_000, 3_000_000)  # about the years 760 to 3500
_MAX_ZONE_OFFSET = timedelta(hours=14)
_ZONE_OFFSET_STEP = timedelta(minutes=15)
_MAX_INTEGER_DIGITS = 400

_TYPE_MODIFIER = re.compile(r"\(.*\)")
_INTEGER_FITTING_UUID = re.compile(r"\d{1,38}")
_ARRAY_DECORATION = re.compile(r"[{}\r\n]")
_SINGLE_ELEMENT_ARRAY = re.compile(r'\{([^,"]*|"[^"]*")\}')
_SEPARATED_DIGITS = re.compile(r"\d[/.:,] ?\d")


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
    if new_type == "text":
        return True
    if _TYPE_MODIFIER.sub("", old_type) != _TYPE_MODIFIER.sub("", new_type):
        return False
    old_limits = _limits(old_type)
    new_limits = _limits(new_type)
    if len(old_limits) != len(new_limits):
        return not new_limits
    return all(old <= new for old, new in zip(old_limits, new_limits, strict=True))


def _limits(type_name: str) -> list[int]:
    """Return [10, 2] for `numeric(10,2)`."""
    return [int(number) for number in re.findall(r"\d+", type_name)]


def judge(old: str | None, new: str | None, old_type: str = "", new_type: str = "") -> Conversion:
    if old is None or new is None:
        is_blank = not old or old.strip() in ("", "null") or (old_type, old) == ("boolean", "false")
        return Conversion.EQUAL if is_blank else Conversion.NARROWED
    if old_digest := _LENGTH_IN_DIGEST.search(old):
        new_digest = _LENGTH_IN_DIGEST.search(new)
        new_length = int(new_digest[1]) if new_digest else len(new)
        shorter = new_length < int(old_digest[1])
        decoded = new_type in ("jsonb", "bytea") or old_type == "bytea"
        return Conversion.NARROWED if shorter and not decoded else Conversion.MAPPED
    if old_type.endswith("[]") and new_type.endswith("[]"):
        pairs = zip_longest(_elements(old), _elements(new))
        conversions = (judge(*pair, old_type.removesuffix("[]"), new_type.removesuffix("[]")) for pair in pairs)
        return max(conversions, key=_SEVERITY.index)

    old = _plain(old, old_type)
    new = _plain(new, new_type)
    if old == new or old.lower() in _BOOLEANS.get(new, ()) or new in _BOOLEANS.get(old, ()):
        return Conversion.EQUAL
    if old.lower() == new:
        return Conversion.MAPPED if new_type.startswith(_TEXT_TYPES) else Conversion.EQUAL
    if new_type == "uuid" and _INTEGER_FITTING_UUID.fullmatch(old) and new.replace("-", "") == f"{int(old):032x}":
        return Conversion.EQUAL
    are_bit_strings = old_type.startswith("bit") and new_type.startswith("bit")
    if are_bit_strings or (old_type, new_type) == ("inet", "cidr"):
        return Conversion.MAPPED if new.startswith(old) else Conversion.NARROWED
    if old.startswith(("{", "[")) or old[:1] == new[:1] == "(":  # an array, a JSON document or a composite value
        has_lost_words = _count_words(new) < _count_words(old)
        return Conversion.NARROWED if has_lost_words and new_type != "bytea" else Conversion.MAPPED
    return _judge_scalars(old, new, old_type, new_type)


def _count_words(text: str) -> int:
    return len(re.findall(r"\w+", text))


def _letters_and_digits(text: str) -> str:
    return re.sub(r"[\W_]", "", text.lower())


def _elements(array: str) -> list[str | None]:
    (items,) = csv.reader([_ARRAY_DECORATION.sub("", array)], escapechar="\\")
    return [None if item == "NULL" else item for item in items] or [None]


def _judge_scalars(old: str, new: str, old_type: str, new_type: str) -> Conversion:
    if _NUMBER.fullmatch(old) and new in _BOOLEANS:
        return Conversion.NARROWED if Decimal(old) not in (0, 1) else Conversion.MAPPED
    if old_type.startswith("interval") and new_type.startswith("interval"):
        return Conversion.NARROWED
    if _NUMBER.fullmatch(old) and _NUMBER.fullmatch(new):
        return _judge_numbers(old, new, old_type, new_type)
    if (new_times := _times(new)) and (old_times := _times(old)):
        shift = min(abs(old_time - new_time) for old_time in old_times for new_time in new_times)
        return _judge_time_shift(shift, old_type, new_type)
    if old_type.startswith("time") and new_type.startswith("time") and not new.startswith(old):
        return Conversion.NARROWED
    if new in old and (old_type, new_type) != ("bytea", "text"):
        return Conversion.NARROWED
    is_contained = _letters_and_digits(old) in _letters_and_digits(new)
    is_scalar = _SCALAR_TYPE.match(new_type) and not new_type.endswith("[]") and old_type != "boolean"
    if old_type == "bytea" and new_type.startswith(_TEXT_TYPES):
        return Conversion.MAPPED
    if old_type == "bytea" and new_type == "uuid":
        is_contained = old[2:] == new.replace("-", "")
    if new_type == "boolean" and old_type.startswith(("date", "time")):
        return Conversion.NARROWED
    return Conversion.UNRELATED if is_scalar and not is_contained else Conversion.MAPPED


def _judge_time_shift(shift: timedelta, old_type: str, new_type: str) -> Conversion:
    if not shift:
        return Conversion.EQUAL
    had_zone = " with time zone" in old_type
    has_zone = " with time zone" in new_type
    is_zone_offset = shift <= _MAX_ZONE_OFFSET and not shift % _ZONE_OFFSET_STEP
    if had_zone != has_zone and new_type != "date" and is_zone_offset:
        return Conversion.MAPPED
    return Conversion.NARROWED if shift < timedelta(days=1) else Conversion.UNRELATED


def _plain(text: str, kind: str) -> str:
    """Remove the notation of the type."""
    text = text.strip()
    if kind == "inet":
        return text.removesuffix("/128" if ":" in text else "/32")
    if kind.startswith("interval") and (match := _INTERVAL.fullmatch(text)):
        days, hours, minutes, seconds = map(Decimal, match.groups("0"))
        return str(days * 86400 + hours * 3600 + minutes * 60 + seconds)
    if kind == "money":
        return text.replace("$", "").replace(",", "")
    if kind.endswith("[]") and _SINGLE_ELEMENT_ARRAY.fullmatch(text):
        return text[1:-1].strip('"')
    if text.startswith(("{", "[", '"')):
        with contextlib.suppress(ValueError, ArithmeticError, RecursionError):
            value = json.loads(text, parse_float=_json_number)
            return value if isinstance(value, str) else json.dumps(value, sort_keys=True, ensure_ascii=False)
    return text


def _json_number(text: str) -> int | str:
    number = Decimal(text)
    return int(number) if number.adjusted() < _MAX_INTEGER_DIGITS and number == number.to_integral() else str(number)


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
        day = Fraction(text)
        first_day, last_day = _JULIAN_DAYS
        if first_day < day < last_day:
            times.append(timedelta(milliseconds=round((day - _JULIAN_EPOCH) * 86_400_000)))
    with contextlib.suppress(ValueError):
        parsed = datetime.fromisoformat(text)
        times.append(parsed.replace(tzinfo=parsed.tzinfo or UTC) - _EPOCH)
    if not times and _SEPARATED_DIGITS.search(text):
        for pattern in _TIME_FORMATS:
            if all(pattern.count(sign) == text.count(sign) for sign in "/.:, "):  # A failed attempt is slow.
                with contextlib.suppress(ValueError):
                    times.append(datetime.strptime(text, pattern).replace(tzinfo=UTC) - _EPOCH)
    return times
