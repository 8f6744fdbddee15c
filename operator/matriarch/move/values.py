"""The values that SQLite returns, and the error for one that cannot move."""

from __future__ import annotations

from matriarch.move.findings import Problem

Value = int | float | str | bytes


class InvalidText(bytes):
    """The bytes of a TEXT value that cannot be decoded."""


class ConversionError(Exception):
    """A value cannot be stored unchanged. The message must not contain the value."""

    def __init__(self, problem: Problem, message: str) -> None:
        super().__init__(message)
        self.problem = problem


def wrong_type(value: Value, expected: str) -> ConversionError:
    found = "text" if isinstance(value, str | InvalidText) else "a blob" if isinstance(value, bytes) else "a number"
    return ConversionError(Problem.WRONG_TYPE, f"expected {expected}, found {found}")
