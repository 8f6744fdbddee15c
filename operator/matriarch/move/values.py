"""The values that SQLite returns, and the error for one that cannot move."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from decimal import Decimal

from matriarch.decide.epoch_units import NUMBER
from matriarch.move.findings import Problem

Value = int | float | str | bytes


@dataclass(frozen=True, slots=True)
class LargeValue:
    """A text or blob that stays in the file until it is needed. Text is read as UTF-8."""

    is_text: bool
    pieces: Callable[[], Iterator[bytes]]


class InvalidText(bytes):
    """The bytes of a TEXT value that cannot be decoded."""


class ConversionError(Exception):
    """A value cannot be stored unchanged. The message must not contain the value."""

    def __init__(self, problem: Problem, message: str) -> None:
        super().__init__(message)
        self.problem = problem


def wrong_type(value: Value, expected: str) -> ConversionError:
    if isinstance(value, str | InvalidText):
        actual = "text"
    elif isinstance(value, bytes):
        actual = "a blob"
    else:
        actual = "a number"
    return ConversionError(Problem.WRONG_TYPE, f"expected {expected}, found {actual}")


def invalid_utf8() -> ConversionError:
    return ConversionError(Problem.INVALID_UTF8, "the text is not valid UTF-8")


def to_text(value: Value) -> str:
    if type(value) is str:
        if "\0" in value:
            raise ConversionError(Problem.NUL_CHARACTER, "the text contains NUL, which PostgreSQL cannot store")
        return value
    if isinstance(value, InvalidText):
        raise invalid_utf8()
    if isinstance(value, bytes):
        try:
            return to_text(value.decode())
        except (UnicodeDecodeError, ConversionError):
            raise wrong_type(value, "text") from None
    return repr(value)  # A column with numeric affinity turns text such as the JSON document `12` into a number.


def to_decimal(value: Value) -> Decimal:
    """Return the number that `value` stands for. A double stands for its shortest decimal form."""
    if isinstance(value, bytes) or (isinstance(value, str) and not NUMBER.fullmatch(value)):
        raise wrong_type(value, "a number")
    return Decimal(str(value))
